//! Watches of metadata with a real store and real caches, to which the tests give the events of the API server.

mod model;
mod pods;
mod reads;

use std::task::Waker;

use pods_api_net::transport::WorkBudget;
use pods_api_proto::podsapi::v1::MetadataEvent;
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::advance;

use super::*;
use crate::access::{PeerKey, Resource, Shares};
use crate::apiserver::{Event, ResourceVersion};
use crate::objects::pod_namespaces::Decider;
use crate::objects::{ClusterObject, FollowProblem, ObjectsByName, decode};
use crate::pod::testing::PodSketch;
use crate::pod::{
    ArcCell, ByteMeter, ClusterEpoch, ClusterFacts, Now, PodFeed, Selector, SourceId, StoreConfig,
    StoreWriter, Update,
};
use crate::watch::{EndReason, Hub, Publisher, QueuedWatch as _, WatchOptions};
use ObjectKind::{Namespace, Node};

const TOMBSTONES: Duration = Duration::from_secs(60);

struct Server {
    hub: Hub,
    writer: StoreWriter<Publisher>,
    snapshots: Arc<ArcCell<Snapshot>>,
    objects: Arc<ClusterObjects>,
    decider: Decider,
    /// The decider's reader of the store's log.
    logged: LogReader<PodUid>,
    /// The epoch of the open watch of pods.
    watched: Option<ClusterEpoch>,
    now: Now,
    version: u64,
}

impl Server {
    fn new() -> Self {
        Self::with_state(None)
    }

    fn with_state(directory: Option<&std::path::Path>) -> Self {
        let snapshots = Arc::<ArcCell<Snapshot>>::default();
        let (hub, publisher) = Hub::new(snapshots.clone(), ByteMeter::default(), usize::MAX);
        let config =
            StoreConfig { tombstones_kept_for: TOMBSTONES, required: Vec::new(), ..StoreConfig::default() };
        let writer = StoreWriter::new(snapshots.clone(), ByteMeter::default(), &config, publisher);
        let objects = Arc::new(ClusterObjects::new(directory));
        hub.metadata().set_source(objects.clone(), "n1".into());
        Self {
            logged: hub.metadata().pods.reader(),
            hub,
            writer,
            snapshots,
            objects,
            decider: Decider::default(),
            watched: Some(ClusterEpoch::default()),
            now: Now::read(),
            version: 0,
        }
    }

    /// Has the pod `web` in `shop`, and the namespaces `kube-system`, `shop` and `bank`.
    fn with_namespaces() -> Self {
        let mut server = Self::new();
        server.put_pod("web", "shop", "web");
        server.objects.get(Namespace).start(&"n1".into());
        server.list(Namespace, &["kube-system", "shop", "bank"].map(|name| object(name, "1", "red")));
        server
    }

    fn put_pod(&mut self, uid: &str, namespace: &str, app: &str) {
        let pods = vec![PodSketch::new(uid).namespace(namespace).label("app", app).source_pod()];
        self.writer.apply([Update::Changes { source: SourceId::Manifest, pods, gone: Vec::new() }], self.now);
    }

    fn remove_pod(&mut self, uid: &str) {
        let gone = vec![uid.into()];
        self.writer.apply([Update::Changes { source: SourceId::Manifest, pods: Vec::new(), gone }], self.now);
    }

    fn expire_tombstones(&mut self) {
        self.now.instant += TOMBSTONES;
        self.writer.apply([], self.now);
    }

    fn with_next_version(&mut self, object: &Value) -> Arc<ClusterObject> {
        self.version += 1;
        let mut object = object.clone();
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        decode(object.to_string().as_bytes(), &ObjectsByName::new()).unwrap()
    }

    fn apply(&self, kind: ObjectKind, event: Event<Arc<ClusterObject>>) {
        self.objects.get(kind).apply(event, &self.snapshots.load());
    }

    fn list(&mut self, kind: ObjectKind, objects: &[Value]) {
        let objects = objects.iter().map(|object| self.with_next_version(object)).collect();
        self.apply(kind, Event::Listed(objects, ResourceVersion(self.version)));
        self.apply(kind, Event::Watching);
    }

    fn change(&mut self, kind: ObjectKind, object: &Value) {
        let object = self.with_next_version(object);
        self.apply(kind, Event::Changed(object));
    }

    fn delete_namespace(&mut self, object: &Value) {
        let object = self.with_next_version(object);
        self.apply(Namespace, Event::Deleted(object));
    }

    fn watch(&self, kinds: &[ObjectKind]) -> MetadataWatcher {
        self.watch_with(kinds, &WatchOptions::default())
    }

    fn watch_with(&self, kinds: &[ObjectKind], options: &WatchOptions) -> MetadataWatcher {
        let request = MetadataRequest { kinds: kinds.into(), ..MetadataRequest::default() };
        self.hub.subscribe_to_metadata(options, request, Waker::noop()).unwrap()
    }

    /// Opens a watch of namespaces, and reads its initial sync.
    fn synced_watch(&self, options: &WatchOptions) -> MetadataWatcher {
        let mut watch = self.watch_with(&[Namespace], options);
        assert_eq!(events(&mut watch).last().unwrap(), "Synced");
        watch
    }
}

/// Its UID is its name and `instance`.
fn object(name: &str, instance: &str, team: &str) -> Value {
    json!({"metadata": {"name": name, "uid": format!("{name}{instance}"), "labels": {"team": team}}})
}

fn describe(event: &MetadataEvent) -> String {
    match (&event.object, &event.status) {
        _ if event.r#type() == Type::PodForgotten => format!("forget {}", event.pod_uids.join(" ")),
        (object, _) if event.r#type() == Type::PodNamespace => {
            format!("{} in {}", event.pod_uids.join(" "), object.as_ref().map_or("?", |object| &object.uid))
        }
        (Some(object), _) if event.r#type() == Type::Removed => format!("-{}", object.uid),
        (Some(object), _) => format!("{} {}", object.uid, object.labels["team"]),
        (_, Some(status)) => {
            format!("{:?} {:?} {}", event.kind(), status.state(), status.cluster_uid).trim().into()
        }
        _ => format!("{:?}", event.r#type()),
    }
}

/// Gives the watch as many turns as it needs.
fn fill(watch: &mut MetadataWatcher) {
    while !watch.fill(&mut WorkBudget::default()) {}
}

fn messages(watch: &mut MetadataWatcher) -> Vec<Arc<MetadataEvent>> {
    fill(watch);
    std::iter::from_fn(|| watch.next_event().unwrap()).collect()
}

fn events(watch: &mut MetadataWatcher) -> Vec<String> {
    messages(watch).iter().map(|event| describe(event)).collect()
}

#[test]
fn namespace_is_sent_when_the_server_has_it_and_one_of_its_pods() {
    let mut server = Server::with_namespaces();
    let mut watch = server.watch(&[Namespace]);
    assert_eq!(events(&mut watch), ["shop1 red", "Namespace Current kube-system1", "Synced"]);

    server.change(Namespace, &object("bank", "1", "blue"));
    server.put_pod("db", "shop", "db");
    server.put_pod("early", "new", "web");
    assert_eq!(events(&mut watch), [""; 0], "no namespace is invented");
    server.change(Namespace, &object("new", "1", "red"));
    server.put_pod("teller", "bank", "web");
    assert_eq!(events(&mut watch), ["bank1 blue", "new1 red"]);
}

#[test]
fn each_change_of_a_sent_field_is_one_event_and_a_heartbeat_is_none() {
    let mut server = Server::new();
    let mut watch = server.watch(&[Node]);
    let mut node = object("n1", "", "red");
    server.list(Node, &[node.clone()]);
    assert_eq!(events(&mut watch), ["n1 red", "Node Current", "Synced"]);

    node["status"] = json!({"conditions": [{"lastHeartbeatTime": "2026-01-01T00:00:00Z"}]});
    node["metadata"]["managedFields"] = json!([{"manager": "kubelet"}]);
    server.change(Node, &node);
    assert_eq!(events(&mut watch), [""; 0]);
    node["metadata"]["annotations"] = json!({"a": "b"});
    for node in [node, object("n1", "", "blue"), object("n1", "", "red")] {
        server.change(Node, &node);
    }
    assert_eq!(events(&mut watch), ["n1 red", "n1 blue", "n1 red"]);
}

#[test]
fn namespace_stays_as_long_as_lookup_finds_one_of_its_pods() {
    for is_deletion_watched in [true, false] {
        let mut server = Server::with_namespaces();
        let mut watch = server.synced_watch(&WatchOptions::default());
        server.remove_pod("web");
        if is_deletion_watched {
            server.delete_namespace(&object("shop", "1", "red"));
        } else {
            server.list(Namespace, &[object("kube-system", "1", "red")]);
        }
        assert_eq!(events(&mut watch), [""; 0]);
        assert_eq!(events(&mut server.watch(&[Namespace]))[0], "shop1 red", "a new watch gets it, too");

        server.expire_tombstones();
        assert_eq!(events(&mut watch), ["-shop1"]);
        server.put_pod("later", "shop", "web");
        assert_eq!(events(&mut watch), [""; 0], "a later pod never gets the labels of the deleted namespace");
    }
}

#[test]
fn new_namespace_replaces_the_deleted_one_with_its_name() {
    let mut server = Server::with_namespaces();
    let mut watch = server.synced_watch(&WatchOptions::default());
    server.remove_pod("web");
    server.delete_namespace(&object("shop", "1", "red"));
    server.change(Namespace, &object("shop", "2", "blue"));
    assert_eq!(events(&mut watch), ["shop2 blue"]);
}

#[test]
fn new_list_sends_only_what_differs() {
    let mut server = Server::with_namespaces();
    server.put_pod("teller", "bank", "web");
    let mut watch = server.synced_watch(&WatchOptions::default());
    let namespaces =
        [object("kube-system", "2", "red"), object("shop", "1", "red"), object("bank", "1", "blue")];
    server.list(Namespace, &namespaces);
    assert_eq!(events(&mut watch), ["bank1 blue", "Namespace Current kube-system2"]);
}

#[test]
fn selector_chooses_the_pods_whose_namespaces_are_sent() {
    let mut server = Server::with_namespaces();
    server.put_pod("teller", "bank", "db");
    let selector = Some(Arc::new(Selector::parse("app=db").unwrap()));
    let mut watch = server.watch_with(&[Namespace], &WatchOptions { selector, ..WatchOptions::default() });
    assert_eq!(events(&mut watch), ["bank1 red", "Namespace Current kube-system1", "Synced"]);
    server.put_pod("web", "shop", "db");
    server.put_pod("teller", "bank", "web");
    assert_eq!(events(&mut watch), ["-bank1", "shop1 red"]);
}

#[tokio::test(start_paused = true)]
async fn one_kind_does_not_hold_up_the_other_and_the_marker_waits_for_ten_seconds() {
    let mut server = Server::new();
    let mut watch = server.watch(&[Namespace, Node]);
    server.list(Node, &[object("n1", "", "red")]);
    assert_eq!(events(&mut watch), ["n1 red", "Node Current"]);
    advance(Duration::from_secs(9)).await;
    assert_eq!(events(&mut watch), [""; 0]);
    advance(Duration::from_secs(1)).await;
    assert_eq!(events(&mut watch), ["Namespace NeverListed", "Synced"]);
}

#[tokio::test(start_paused = true)]
async fn objects_of_a_slow_list_are_current_before_the_watch_is_open() {
    let mut server = Server::new();
    let mut watch = server.watch(&[Node]);
    advance(Duration::from_secs(5)).await;
    let node = server.with_next_version(&object("n1", "", "red"));
    server.apply(Node, Event::Listed(vec![node], ResourceVersion(server.version)));
    assert_eq!(events(&mut watch), ["n1 red", "Node Current", "Synced"]);
}

#[tokio::test(start_paused = true)]
async fn worker_is_woken_when_the_wait_for_the_first_list_is_over() {
    let server = Server::new();
    let request = MetadataRequest { kinds: vec![Node], ..MetadataRequest::default() };
    let waker = std::future::poll_fn(|context| std::task::Poll::Ready(context.waker().clone())).await;
    let mut watch = server.hub.subscribe_to_metadata(&WatchOptions::default(), request, &waker).unwrap();
    let hub = server.hub.clone();
    let _relay = tokio::task::JoinSet::from_iter([async move { hub.metadata().relay().await }]);

    let started = Instant::now();
    let synced = std::future::poll_fn(|_| match events(&mut watch).is_empty() {
        true => std::task::Poll::Pending,
        false => std::task::Poll::Ready(()),
    });
    tokio::time::timeout(Duration::from_secs(60), synced).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 10);
}

#[test]
fn objects_stay_in_an_outage_and_go_with_the_permission() {
    let mut server = Server::with_namespaces();
    let mut watch = server.synced_watch(&WatchOptions::default());
    let fail = |reason: &str, is_forbidden| {
        server.objects.get(Namespace).fail(FollowProblem { reason: reason.into(), is_forbidden });
    };
    fail("https://10.0.0.1 rejects /etc/token", false);
    fill(&mut watch);
    let status = watch.next_event().unwrap().unwrap().status.clone().unwrap();
    assert_eq!((status.state(), &*status.cluster_uid), (State::Outdated, "kube-system1"));
    assert!(!status.reason.contains("10.0.0.1"), "a restricted caller gets no details: {status:?}");

    fail("grant it", true);
    assert_eq!(events(&mut watch), ["-shop1", "Namespace Forbidden"]);
    server.list(Namespace, &[object("shop", "1", "blue")]);
    assert_eq!(events(&mut watch), ["shop1 blue", "Namespace Current"]);
}

#[tokio::test(start_paused = true)]
async fn objects_can_be_outdated_while_the_api_server_has_lost_etcd() {
    let server = Server::with_namespaces();
    let mut watch = server.synced_watch(&WatchOptions::default());
    for (feed, expected) in [(PodFeed::Stalled, "Outdated"), (PodFeed::Current, "Current")] {
        let (_, facts) = watch::channel(ClusterFacts { feed, ..ClusterFacts::default() });
        server.objects.get(Namespace).note_stalls(facts).await;
        assert_eq!(events(&mut watch), [format!("Namespace {expected} kube-system1")]);
    }
}

#[test]
fn slow_watch_ends_unless_it_coalesces() {
    let mut server = Server::with_namespaces();
    let [mut ending, mut coalescing] = [false, true].map(|coalesce| {
        server.synced_watch(&WatchOptions { queue_capacity: 4, coalesce, ..WatchOptions::default() })
    });
    for team in 0..6 {
        server.change(Namespace, &object("shop", "1", &team.to_string()));
        fill(&mut ending);
        fill(&mut coalescing);
    }
    assert_eq!(ending.next_event(), Err(EndReason::Lagged));
    assert_eq!(events(&mut coalescing), ["shop1 5"]);
    server.hub.close();
    assert_eq!(coalescing.next_event(), Err(EndReason::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn kind_counts_as_wanted_only_for_a_while_after_its_last_watch() {
    let mut server = Server::with_namespaces();
    assert_eq!(server.hub.metadata().wanted(), [], "the proxy has started the cache");
    let watch = server.watch(&[Namespace]);
    advance(2 * WANTED_FOR).await;
    drop(watch);
    assert_eq!(server.hub.metadata().wanted().len(), 1);
    advance(WANTED_FOR).await;
    assert_eq!(server.hub.metadata().wanted(), []);

    server.put_pod("db", "shop", "db");
    assert_eq!(server.hub.metadata().pods.appended(), 0, "the store logs nothing without a watch");
}

#[test]
fn many_pods_take_several_turns_and_count_as_one_burst() {
    let mut server = Server::with_namespaces();
    let mut watch = server.synced_watch(&WatchOptions { queue_capacity: 4, ..WatchOptions::default() });
    for number in 0..100 {
        server.change(Namespace, &object(&format!("team-{number}"), "", "red"));
        server.put_pod(&number.to_string(), &format!("team-{number}"), "web");
    }
    let mut budget = WorkBudget::default();
    assert!(!watch.fill(&mut budget));
    assert_eq!(events(&mut watch).len(), 100);
}

#[test]
fn watches_that_read_at_once_stay_within_the_share_of_their_caller() {
    let mut server = Server::with_namespaces();
    let shares = Shares::default();
    let options_of =
        |user| WatchOptions { share: shares.of(&PeerKey::User(user)), ..WatchOptions::default() };
    let mut neighbour = server.synced_watch(&options_of(1));
    let mut crowd: Vec<_> = (0..200).map(|_| server.synced_watch(&options_of(2))).collect();
    let share = shares.common_limit(Resource::Bytes).share();

    for number in 0..share / 128 / 100 {
        server.put_pod(&number.to_string(), "shop", "web");
        crowd.retain_mut(|watch| {
            fill(watch);
            watch.next_event().is_ok()
        });
    }
    assert!((1..=100).contains(&crowd.len()), "{} watches", crowd.len());
    assert_eq!(events(&mut neighbour), [""; 0]);
}
