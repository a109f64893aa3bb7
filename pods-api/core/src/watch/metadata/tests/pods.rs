//! Watches that ask for the namespace of each pod. The tests play the task that makes the reads.

use pods_api_wire::format_rfc3339;

use super::*;
use crate::apiserver::testing::encoded;
use crate::objects::ReadStart;
use crate::objects::pod_namespaces::{Answer, Evidence, Read, SavedVerdicts};
use crate::pod::SourcePod;

const CURRENT: &str = "Namespace Current kube-system1";

impl Server {
    pub(super) fn watch_pods(&self, options: &WatchOptions) -> MetadataWatcher {
        let request = MetadataRequest {
            kinds: vec![Namespace],
            has_pod_namespaces: true,
            ..MetadataRequest::default()
        };
        self.hub.subscribe_to_metadata(options, request, Waker::noop()).unwrap()
    }

    pub(super) fn send(&mut self, update: Update) {
        self.writer.apply([update], self.now);
    }

    pub(super) fn list_pods(&mut self, pods: Vec<SourcePod>) {
        self.send(Update::Set { source: SourceId::ApiServer, pods });
    }

    pub(super) fn add(&mut self, pod: SourcePod) {
        self.send(Update::Changes { source: SourceId::ApiServer, pods: vec![pod], gone: Vec::new() });
    }

    fn delete(&mut self, uid: &str) {
        self.send(Update::Changes { source: SourceId::ApiServer, pods: Vec::new(), gone: vec![uid.into()] });
    }

    /// Updates the decider, calls it, and publishes its verdicts.
    pub(super) fn with_decider<T>(&mut self, call: impl FnOnce(&mut Decider, Evidence<'_>) -> T) -> T {
        let pods = take_pods(&mut self.logged, usize::MAX);
        let cached = self.objects.get(Namespace).borrow();
        let snapshot = self.snapshots.load_full();
        let now = self.now.instant.into();
        let evidence = Evidence { cached: &cached, pods: &snapshot, watched: self.watched, now };
        self.decider.update(evidence, pods);
        let result = call(&mut self.decider, evidence);
        if let Some((verdicts, decided)) = self.decider.take_changes() {
            self.objects.pod_namespaces.verdicts.store(Arc::new(verdicts));
            self.hub.metadata().note_verdicts(decided);
        }
        result
    }

    pub(super) fn decide(&mut self) {
        self.with_decider(|_, _| ());
    }

    /// Waits for longer than each pause, and starts a read.
    pub(super) fn start_read(&mut self) -> Option<Read> {
        self.now.instant += Duration::from_millis(300);
        self.with_decider(Decider::start_read)
    }

    /// Returns whether the answer has counted.
    pub(super) fn finish_read(&mut self, read: Read, answer: &Answer) -> bool {
        self.with_decider(|decider, evidence| decider.finish_read(read, answer, evidence).is_ok())
    }

    pub(super) fn begin_list(&mut self) -> ReadStart {
        self.now.instant += Duration::from_millis(1);
        ReadStart::after(&self.snapshots.load(), self.now.instant.into())
    }

    pub(super) fn saved_verdicts(&self) -> SavedVerdicts {
        SavedVerdicts::of(&self.objects.pod_namespaces.verdicts.load())
    }

    /// Has the pod `web`, which a consistent list has put into `shop1`, and a watch that knows this.
    fn with_shop() -> (Self, MetadataWatcher) {
        let mut server = Self::new();
        server.list_pods(vec![pod("web", "shop", 10)]);
        let mut watch = server.watch_pods(&WatchOptions::default());
        server.list_consistently(&[shop(1, "red")]);
        assert_eq!(events(&mut watch), [""; 0], "the sync waits for the verdicts of the list");
        server.decide();
        assert_eq!(events(&mut watch), ["shop1 red", "web in shop1", CURRENT, "Synced"]);
        (server, watch)
    }

    fn list_consistently(&mut self, namespaces: &[Value]) {
        let start = self.begin_list();
        let system = object("kube-system", "1", "red");
        let objects = namespaces.iter().chain([&system]).map(|it| self.with_next_version(it)).collect();
        let list = Event::Listed(objects, ResourceVersion(self.version));
        self.objects.get(Namespace).apply_after(Some(start), list, &self.snapshots.load());
        self.apply(Namespace, Event::Watching);
    }

    /// An answer of the first cluster, with a state that the watch has not brought yet.
    fn answer(&mut self, namespace: &Value) -> Answer {
        Answer { namespace: Some(self.with_next_version(namespace)), cluster: Some("kube-system1".into()) }
    }

    fn read(&mut self, namespace: &Value) {
        let read = self.start_read().unwrap();
        let answer = self.answer(namespace);
        assert!(self.finish_read(read, &answer));
    }

    /// Opens a watch, and returns what it tells about pods.
    fn told(&mut self) -> Vec<String> {
        let mut watch = self.watch_pods(&WatchOptions::default());
        self.decide();
        told(&mut watch)
    }
}

/// A pod of the API server that was created at this second.
pub(super) fn pod(uid: &str, namespace: &str, created: i64) -> SourcePod {
    pod_with(uid, namespace, "creationTimestamp", &format_rfc3339(created).into())
}

fn static_pod(uid: &str) -> SourcePod {
    pod_with(uid, "shop", "annotations", &json!({"kubernetes.io/config.source": "file"}))
}

fn pod_with(uid: &str, namespace: &str, field: &str, value: &Value) -> SourcePod {
    let pod = json!({"metadata": {"name": uid, "namespace": namespace, "uid": uid, "labels": {"app": uid}, field: value}});
    SourcePod::new(uid.into(), namespace.into(), uid.into(), &encoded(&pod))
}

/// The namespace `shop` for this tenant. The first was created at second 10, and the second at 20.
fn shop(tenant: i64, team: &str) -> Value {
    let mut shop = object("shop", &tenant.to_string(), team);
    shop["metadata"]["creationTimestamp"] = format_rfc3339(10 * tenant).into();
    shop
}

pub(super) fn told(watch: &mut MetadataWatcher) -> Vec<String> {
    events(watch).into_iter().filter(|event| event.contains(" in ") || event.starts_with("forget")).collect()
}

#[test]
fn old_pod_keeps_its_namespace_also_in_a_later_watch() {
    let (mut server, mut watch) = Server::with_shop();
    assert!(server.start_read().is_none(), "the list was the read");
    server.change(Namespace, &shop(1, "green"));
    server.delete("web");
    assert_eq!(events(&mut watch), ["shop1 green"]);
    server.delete_namespace(&shop(1, "green"));
    server.change(Namespace, &shop(2, "blue"));
    server.add(pod("new", "shop", 20));
    assert_eq!(events(&mut watch), ["shop2 blue"]);
    server.read(&shop(2, "blue"));
    assert_eq!(events(&mut watch), ["new in shop2"]);

    let later = messages(&mut server.watch_pods(&WatchOptions::default()));
    let old = later.iter().find(|event| event.pod_uids == ["web"]).unwrap();
    assert_eq!(old.object.as_ref().unwrap().labels["team"], "green");
    assert_eq!(server.told(), ["web in shop1", "new in shop2"]);
    assert_eq!(
        events(&mut server.watch(&[Namespace])),
        ["shop2 blue", CURRENT, "Synced"],
        "it has not asked"
    );

    server.expire_tombstones();
    assert_eq!(events(&mut watch), ["forget web"]);
}

#[test]
fn pod_that_comes_during_a_read_waits_for_the_next_one() {
    let (mut server, mut watch) = Server::with_shop();
    server.add(pod("first", "shop", 11));
    let read = server.start_read().unwrap();
    let answer = server.answer(&shop(1, "red"));
    server.add(pod("second", "shop", 20));
    assert!(server.start_read().is_none(), "a name has one read at a time");
    server.finish_read(read, &answer);
    assert_eq!(told(&mut watch), ["first in shop1"]);
    server.read(&shop(2, "blue"));
    assert_eq!(told(&mut watch), ["second in shop2"]);
}

#[test]
fn later_namespace_and_empty_answer_are_final() {
    let (mut server, mut watch) = Server::with_shop();
    server.add(pod("late", "shop", 19));
    server.read(&shop(2, "blue"));
    server.add(pod("orphan", "bank", 19));
    let read = server.start_read().unwrap();
    server.finish_read(read, &Answer { namespace: None, cluster: Some("kube-system1".into()) });
    assert_eq!(told(&mut watch), ["late orphan in ?"]);

    server.list_consistently(&[shop(1, "red"), object("bank", "1", "red")]);
    assert!(server.start_read().is_none());
    assert_eq!(told(&mut watch), [""; 0]);
}

#[test]
fn list_from_a_cache_proves_nothing() {
    let mut server = Server::new();
    server.list_pods(vec![pod("web", "shop", 25)]);
    let mut watch = server.watch_pods(&WatchOptions::default());
    server.list(Namespace, &[object("kube-system", "1", "red"), shop(1, "red")]);
    server.decide();
    assert_eq!(events(&mut watch), ["shop1 red", CURRENT, "Synced"]);
    server.read(&shop(2, "blue"));
    assert_eq!(events(&mut watch), ["shop2 blue", "web in shop2"]);
}

#[test]
fn late_watch_does_not_replace_what_a_read_has_returned() {
    let (mut server, mut watch) = Server::with_shop();
    let late = [shop(1, "green"), shop(1, "green"), shop(2, "white")].map(|it| server.with_next_version(&it));
    server.add(pod("new", "shop", 20));
    let read = server.start_read().unwrap();
    let answer = server.answer(&shop(2, "blue"));
    server.finish_read(read, &answer);
    assert_eq!(events(&mut watch), ["shop2 blue", "new in shop2"]);

    let [changed, deleted, added] = late;
    let read = answer.namespace.unwrap();
    for event in
        [Event::Changed(changed), Event::Deleted(deleted), Event::Changed(added), Event::Changed(read)]
    {
        server.apply(Namespace, event);
        server.decide();
        assert_eq!(events(&mut watch), [""; 0]);
        assert_eq!(events(&mut server.watch_pods(&WatchOptions::default()))[0], "shop2 blue");
    }
    server.change(Namespace, &shop(2, "black"));
    assert_eq!(events(&mut watch), ["shop2 black"]);
}

#[test]
fn list_after_a_restore_of_etcd_replaces_labels_with_a_higher_version() {
    let (mut server, mut watch) = Server::with_shop();
    server.version = 100;
    server.add(pod("new", "shop", 11));
    server.read(&shop(1, "green"));
    events(&mut watch);
    server.version = 5;
    server.list_consistently(&[shop(1, "red")]);
    assert_eq!(events(&mut watch), ["shop1 red"]);
}

#[test]
fn static_pod_follows_the_watch_until_it_is_deleted() {
    let (mut server, mut watch) = Server::with_shop();
    let pods = vec![static_pod("deleted"), static_pod("running")];
    server.send(Update::Set { source: SourceId::Manifest, pods });
    assert!(server.start_read().is_none());
    assert_eq!(told(&mut watch), ["deleted running in shop1"]);

    server.remove_pod("deleted");
    server.delete_namespace(&shop(1, "red"));
    server.decide();
    assert_eq!(told(&mut watch), [""; 0]);
    server.change(Namespace, &shop(2, "blue"));
    server.decide();
    assert_eq!(told(&mut watch), ["running in shop2"]);
}

#[test]
fn saved_pod_that_has_gone_is_a_deleted_pod_with_only_its_saved_verdict() {
    let (first, _) = Server::with_shop();
    let mut server = Server::new();
    let stays = || pod("stays", "shop", 10);
    server.send(Update::Shown(vec![pod("web", "shop", 10), pod("undecided", "shop", 10), stays()]));
    server.list_pods(vec![stays()]);
    let snapshot = server.snapshots.load_full();
    assert_eq!((snapshot.len(), snapshot.tombstones().len()), (1, 2));

    server.decider.restore(first.saved_verdicts());
    server.objects.get(Namespace).start(&"n1".into());
    server.list_consistently(&[shop(1, "red")]);
    assert_eq!(server.told(), ["stays web in shop1"]);
    assert!(server.start_read().is_none());
}

#[test]
fn pod_that_the_first_list_lacks_gets_a_read_once_the_api_server_reports_it() {
    let mut server = Server::new();
    server.send(Update::Set { source: SourceId::Upstream, pods: vec![pod("web", "shop", 10)] });
    let _watch = server.watch_pods(&WatchOptions::default());
    assert!(server.start_read().is_none());
    server.list_pods(Vec::new());
    assert!(server.start_read().is_none());
    server.add(pod("web", "shop", 10));
    assert!(server.start_read().is_some());
}

#[test]
fn pods_of_a_former_cluster_get_no_namespace_of_the_next_one() {
    let (mut server, mut watch) = Server::with_shop();
    server.add(pod("former", "shop", 30));
    let read = server.start_read().unwrap();
    let next = Answer { cluster: Some("kube-system2".into()), ..server.answer(&shop(2, "blue")) };
    assert!(!server.finish_read(read, &next), "the source of pods has not noticed the change yet");

    server.send(Update::OtherCluster(ClusterEpoch(1)));
    server.watched = Some(ClusterEpoch(1));
    server.list_pods(vec![pod("next", "shop", 30)]);
    let read = server.start_read().unwrap();
    assert!(server.finish_read(read, &next));
    assert_eq!(told(&mut watch), ["next in shop2"]);
}

#[test]
fn reads_count_after_a_change_of_the_ca_although_no_pod_has_needed_one_before() {
    let mut server = Server::new();
    server.list_pods(Vec::new());
    let mut watch = server.watch_pods(&WatchOptions::default());
    server.list_consistently(&[shop(1, "red")]);
    server.decide();
    server.watched = None;
    server.add(pod("new", "shop", 10));
    server.read(&shop(1, "red"));
    assert_eq!(told(&mut watch), ["new in shop1"]);
}

#[test]
fn watch_tells_only_of_selected_pods_and_only_while_the_server_may_read_namespaces() {
    let (mut server, _) = Server::with_shop();
    let selector = Some(Arc::new(Selector::parse("app=db").unwrap()));
    let mut watch = server.watch_pods(&WatchOptions { selector, ..WatchOptions::default() });
    assert_eq!(told(&mut watch), [""; 0]);
    for uid in ["db", "other"] {
        server.add(pod(uid, "shop", 11));
    }
    server.read(&shop(1, "red"));
    assert_eq!(told(&mut watch), ["db in shop1"]);

    server.objects.get(Namespace).fail(FollowProblem { reason: "grant it".into(), is_forbidden: true });
    assert!(server.start_read().is_none());
    assert_eq!(events(&mut watch), ["-shop1", "forget db", "Namespace Forbidden"]);
    assert!(!server.objects.pod_namespaces.verdicts.load().has_namespaces());
    server.list_consistently(&[shop(1, "blue")]);
    server.decide();
    assert_eq!(events(&mut watch), ["shop1 blue", "db in shop1", CURRENT]);
}

#[test]
fn deleted_node_stays_for_the_watches_that_ask() {
    let mut server = Server::new();
    let watch = |server: &Server| {
        let request =
            MetadataRequest { kinds: vec![Node], has_deleted_node: true, ..MetadataRequest::default() };
        server.hub.subscribe_to_metadata(&WatchOptions::default(), request, Waker::noop()).unwrap()
    };
    let mut early = watch(&server);
    server.list(Node, &[object("n1", "", "red")]);
    events(&mut early);
    let deleted = server.with_next_version(&object("n1", "", "red"));
    server.apply(Node, Event::Deleted(deleted));
    assert_eq!(events(&mut early), [""; 0]);
    assert_eq!(events(&mut watch(&server)), ["n1 red", "Node Current", "Synced"]);
    assert_eq!(events(&mut server.watch(&[Node])), ["Node Current", "Synced"]);

    server.objects.get(Node).fail(FollowProblem { reason: "grant it".into(), is_forbidden: true });
    assert_eq!(events(&mut early), ["-n1", "Node Forbidden"]);
}

#[test]
fn node_of_a_former_cluster_does_not_stay() {
    let mut server = Server::new();
    let request = MetadataRequest { kinds: vec![Node], has_deleted_node: true, ..MetadataRequest::default() };
    let mut watch =
        server.hub.subscribe_to_metadata(&WatchOptions::default(), request, Waker::noop()).unwrap();
    for is_deleted_first in [false, true] {
        server.list(Node, &[object("n1", "", "red")]);
        events(&mut watch);
        if is_deleted_first {
            let deleted = server.with_next_version(&object("n1", "", "red"));
            server.apply(Node, Event::Deleted(deleted));
        }
        server.list(Node, &[]);
        assert_eq!(events(&mut watch), ["-n1"]);
    }
}
