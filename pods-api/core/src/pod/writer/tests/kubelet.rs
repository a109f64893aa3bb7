//! Tests with pods that both the API server and the kubelet report, at different times.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use prost::Message as _;

use super::super::*;
use crate::pod::status::testing::link;
use crate::pod::testing::PodSketch;

const API_SERVER: SourceId = SourceId::ApiServer;
const KUBELET: SourceId = SourceId::Upstream;

/// The events so far, as `KIND UID PHASE`.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

impl EventSink for Events {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let text = |change: &Arc<PodChange>| {
            let pod = v1::Pod::decode(change.record().pod_bytes()).unwrap();
            let phase = pod.status.unwrap_or_default().phase.unwrap_or_default();
            format!("{} {} {phase}", change.kind().as_str(), change.record().uid())
        };
        self.0.lock().unwrap().extend(changes.iter().map(text));
    }
}

struct Store {
    writer: StoreWriter<Events>,
    events: Events,
    now: Now,
}

impl Store {
    fn new() -> Self {
        let events = Events::default();
        let config = StoreConfig { required: vec![API_SERVER], ..StoreConfig::default() };
        let writer = StoreWriter::new(Arc::default(), ByteMeter::default(), &config, events.clone());
        Self { writer, events, now: Now { instant: Instant::now(), unix_seconds: 1_000 } }
    }

    /// Applies updates one after the other; returns the events.
    fn apply(&mut self, updates: impl IntoIterator<Item = Update>) -> Vec<String> {
        for update in updates {
            self.now.instant += Duration::from_millis(1);
            self.writer.apply([update], self.now);
        }
        std::mem::take(&mut self.events.0.lock().unwrap())
    }

    fn uids(&self) -> BTreeSet<String> {
        self.writer.table.iter().map(|pod| pod.uid().to_string()).collect()
    }
}

/// A pod with a status that the kubelet itself has determined.
fn pod(uid: &str, phase: &str) -> SourcePod {
    let sketch = PodSketch::new(uid).source_pod();
    let mut pod = v1::Pod::decode(&*sketch.pod).unwrap();
    let start_time = Some(Time { seconds: Some(7), nanos: None });
    pod.status = Some(v1::PodStatus { phase: Some(phase.to_owned()), start_time, ..Default::default() });
    SourcePod { pod: pod.encode_to_vec().into(), ..sketch }
}

/// The source reports a new or changed pod.
fn lists(source: SourceId, uid: &str, phase: &str) -> Update {
    Update::Changes { source, pods: vec![pod(uid, phase)], gone: vec![] }
}

/// The source no longer has a pod.
fn drops(source: SourceId, uid: &str) -> Update {
    Update::Changes { source, pods: vec![], gone: vec![uid.into()] }
}

#[test]
fn status_comes_from_the_kubelet_and_not_from_its_echo() {
    let mut store = Store::new();
    let events =
        store.apply([Update::Connected(API_SERVER), Update::Connected(KUBELET), lists(API_SERVER, "a", "1")]);
    assert_eq!(events, ["ADDED a 1"]);
    assert_eq!(store.apply([lists(KUBELET, "a", "1"), lists(KUBELET, "a", "2")]), ["MODIFIED a 2"]);
    assert_eq!(store.apply([lists(KUBELET, "a", "3"), lists(API_SERVER, "a", "2")]), ["MODIFIED a 3"]);
    assert_eq!(store.apply([lists(API_SERVER, "a", "3")]), [] as [&str; 0]);
}

#[test]
fn status_of_a_disconnected_kubelet_stays_until_the_api_server_has_a_newer_one() {
    let mut store = Store::new();
    store.apply([
        Update::Connected(API_SERVER),
        Update::Connected(KUBELET),
        lists(KUBELET, "a", "2"),
        lists(API_SERVER, "a", "1"),
    ]);
    assert_eq!(store.apply([Update::Disconnected(KUBELET)]), [] as [&str; 0]);
    // A new label is no newer status.
    let mut labelled = pod("a", "1");
    labelled.pod = pods_api_wire::PodEdit::new(&labelled.pod).annotation("k", "v").finish().unwrap();
    let update = Update::Changes { source: API_SERVER, pods: vec![labelled], gone: vec![] };
    assert_eq!(store.apply([update]), ["MODIFIED a 2"]);
    assert_eq!(store.apply([lists(API_SERVER, "a", "lost")]), ["MODIFIED a lost"]);
    // The kubelet is connected again, with the same status.
    assert_eq!(store.apply([Update::Connected(KUBELET)]), ["MODIFIED a 2"]);
}

#[test]
fn pod_that_the_kubelet_has_not_looked_at_keeps_its_status() {
    let mut store = Store::new();
    store.apply([Update::Connected(API_SERVER), Update::Connected(KUBELET), lists(KUBELET, "a", "1")]);
    let pending = PodSketch::new("a").generation(1).source_pod();
    let update = Update::Changes { source: KUBELET, pods: vec![pending], gone: vec![] };
    assert_eq!(store.apply([update]), ["MODIFIED a 1"]);
}

#[test]
fn kubelet_makes_the_server_ready_if_the_api_server_cannot_be_reached() {
    let all = || Update::Set { source: KUBELET, pods: vec![pod("a", "1")] };
    let mut store = Store::new();
    store.apply([all(), Update::Connected(KUBELET)]);
    assert!(!store.writer.readiness.is_ready(), "the API server may answer any moment");
    store.apply([Update::Disconnected(API_SERVER)]);
    assert!(store.writer.readiness.is_ready());
    let mut store = Store::new();
    store.apply([Update::Disconnected(API_SERVER), all()]);
    assert!(!store.writer.readiness.is_ready());
    store.apply([Update::Connected(KUBELET)]);
    assert!(store.writer.readiness.is_ready());
    // The API server returns with the same pods.
    assert_eq!(store.uids(), BTreeSet::from(["a".to_owned()]));
    let same = Update::Set { source: API_SERVER, pods: vec![pod("a", "1")] };
    assert_eq!(store.apply([same, Update::Connected(API_SERVER)]), [] as [&str; 0]);
}

#[test]
fn api_server_decides_which_of_its_pods_exist() {
    let mut store = Store::new();
    store.apply([Update::Connected(API_SERVER), lists(API_SERVER, "a", "1"), lists(KUBELET, "a", "1")]);
    assert_eq!(store.apply([drops(KUBELET, "a")]), [] as [&str; 0]);
    store.apply([lists(KUBELET, "a", "1")]);
    assert_eq!(store.apply([drops(API_SERVER, "a")]), ["DELETED a 1"]);
    assert_eq!(store.apply([lists(KUBELET, "a", "2"), drops(KUBELET, "a")]), [] as [&str; 0]);
}

#[test]
fn kubelet_does_not_bring_back_a_pod_that_both_have_dropped() {
    for (first, second) in [(API_SERVER, KUBELET), (KUBELET, API_SERVER)] {
        for connection in [Update::Connected, Update::Disconnected] {
            let mut store = Store::new();
            store.apply([lists(API_SERVER, "a", "1"), lists(KUBELET, "a", "1"), connection(API_SERVER)]);
            assert_eq!(store.apply([drops(first, "a"), drops(second, "a")]), ["DELETED a 1"]);
            let late = || [lists(KUBELET, "a", "2"), drops(KUBELET, "a")];
            assert_eq!(store.apply(late().into_iter().chain(late())), [] as [&str; 0]);
            assert_eq!(store.apply([lists(API_SERVER, "a", "restored")]), ["ADDED a restored"]);
        }
    }
}

#[test]
fn kubelet_decides_while_the_api_server_is_away() {
    let mut store = Store::new();
    store.apply([Update::Connected(API_SERVER), lists(API_SERVER, "a", "1"), lists(KUBELET, "a", "1")]);
    store.apply([lists(API_SERVER, "unknown to the kubelet", "1"), Update::Disconnected(API_SERVER)]);
    assert_eq!(store.apply([lists(KUBELET, "b", "1"), drops(KUBELET, "a")]), ["ADDED b 1", "DELETED a 1"]);
    assert_eq!(store.uids(), BTreeSet::from(["b".to_owned(), "unknown to the kubelet".to_owned()]));
    // After an outage, the API server reports the changes that the store has missed.
    let missed = [Update::Connected(API_SERVER), lists(API_SERVER, "b", "1"), drops(API_SERVER, "a")];
    assert_eq!(store.apply(missed), [] as [&str; 0]);
}

#[test]
fn kubelets_list_is_newer_than_saved_pods() {
    let saved = || Update::Saved { pods: vec![pod("listed", "1"), pod("gone", "1")] };
    let list =
        || [Update::Set { source: KUBELET, pods: vec![pod("listed", "2")] }, Update::Connected(KUBELET)];
    let mut store = Store::new();
    assert_eq!(store.apply([saved()]), ["ADDED gone 1", "ADDED listed 1"]);
    assert_eq!(store.apply(list()), ["MODIFIED listed 2", "DELETED gone 1"]);
    let mut store = Store::new();
    store.apply(list());
    assert_eq!(store.apply([saved()]), [] as [&str; 0]);
    // The API server is connected again. Pods that it does not report have not changed since they were saved.
    store.apply([Update::Connected(API_SERVER)]);
    assert_eq!(store.uids(), BTreeSet::from(["listed".to_owned()]));
}

/// A static pod, whose UID can return.
fn static_pod(phase: &str, start: i64, runs: bool) -> SourcePod {
    let sketch = pod("s", phase);
    let mut pod = v1::Pod::decode(&*sketch.pod).unwrap();
    let annotations = &mut pod.metadata.as_mut().unwrap().annotations;
    annotations.insert("kubernetes.io/config.source".to_owned(), "file".to_owned());
    let status = pod.status.as_mut().unwrap();
    status.start_time = Some(Time { seconds: Some(start), nanos: None });
    let state = v1::ContainerState { running: runs.then(Default::default), ..Default::default() };
    status.container_statuses = vec![v1::ContainerStatus { state: Some(state), ..Default::default() }];
    SourcePod { pod: pod.encode_to_vec().into(), ..sketch }
}

#[test]
fn late_status_of_a_deleted_static_pod_does_not_count_after_it_is_created_again() {
    let listed = |pod| Update::Changes { source: KUBELET, pods: vec![pod], gone: vec![] };
    let manifest = || Update::Set { source: SourceId::Manifest, pods: vec![static_pod("Pending", 0, false)] };
    let mut store = Store::new();
    store.apply([Update::Connected(KUBELET), listed(static_pod("Running", 7, true)), manifest()]);
    let removed = Update::Set { source: SourceId::Manifest, pods: vec![] };
    assert_eq!(store.apply([removed]), ["DELETED s Running"]);
    // The kubelet reports the end later, and the manifest returns before the kubelet has dropped the pod.
    assert_eq!(store.apply([listed(static_pod("Failed", 7, false)), manifest()]), ["ADDED s Pending"]);
    for (next, phase) in [(static_pod("new", 9, false), "new"), (static_pod("Running", 9, true), "Running")] {
        assert_eq!(store.apply([listed(next)]), [format!("MODIFIED s {phase}")]);
    }
}

/// The runtime has the static pod, but cannot read it. So the pod counts as running, and keeps the reported
/// status.
fn unreadable() -> Update {
    Update::Live { pods: vec![("s".into(), link(Arc::default()).wrap(None))] }
}

#[test]
fn mirror_does_not_take_a_static_pod_back_to_an_older_status() {
    let lists = |source, phase| Update::Changes {
        source,
        pods: vec![static_pod(phase, 7, phase == "Running")],
        gone: vec![],
    };
    let mut store = Store::new();
    store.apply([
        Update::Connected(API_SERVER),
        Update::Connected(KUBELET),
        Update::Set { source: SourceId::Manifest, pods: vec![static_pod("Pending", 0, false)] },
        lists(API_SERVER, "Pending"),
        lists(KUBELET, "Running"),
        unreadable(),
    ]);
    // The manifest is removed. The kubelet no longer lists the pod, whose containers still run.
    let removed = Update::Set { source: SourceId::Manifest, pods: vec![] };
    assert_eq!(store.apply([removed]), ["MODIFIED s Running"], "with a deletion timestamp");
    assert_eq!(store.apply([drops(KUBELET, "s"), lists(API_SERVER, "Pending, later")]), [] as [&str; 0]);
    assert_eq!(store.apply([unreadable()]), [] as [&str; 0]);
}

#[test]
fn mirror_provides_the_status_of_a_static_pod_that_the_kubelet_has_not_looked_at() {
    let looked_at = static_pod("Running", 7, true);
    let status = b"\x0a\x07Pending";
    let listed = pods_api_wire::PodEdit::new(&looked_at.pod).status(status).finish().unwrap();
    let listed = SourcePod { pod: listed, ..looked_at.clone() };
    let mut store = Store::new();
    store.apply([
        Update::Connected(KUBELET),
        Update::Set { source: SourceId::Manifest, pods: vec![listed.clone()] },
        Update::Changes { source: KUBELET, pods: vec![listed], gone: vec![] },
    ]);
    let mirror = Update::Changes { source: API_SERVER, pods: vec![looked_at], gone: vec![] };
    assert_eq!(store.apply([mirror]), ["MODIFIED s Running"]);
}

#[test]
fn static_pod_does_not_change_if_a_restarted_kubelet_lists_no_pods_at_first() {
    let lists = |source| Update::Set { source, pods: vec![static_pod("Running", 7, true)] };
    let mut store = Store::new();
    store.apply([
        Update::Set { source: SourceId::Manifest, pods: vec![static_pod("Pending", 0, false)] },
        lists(API_SERVER),
        Update::Connected(API_SERVER),
        lists(KUBELET),
        Update::Connected(KUBELET),
    ]);
    let restart = [
        Update::Disconnected(KUBELET),
        Update::Set { source: KUBELET, pods: vec![] },
        Update::Connected(KUBELET),
        lists(KUBELET),
    ];
    assert_eq!(store.apply(restart), [] as [&str; 0]);
}

/// One event on a node.
#[derive(Debug, Clone, Copy)]
enum Step {
    Create,
    Delete(prop::sample::Index),
    /// A source reports its next change.
    Report(SourceId),
    Disconnect(SourceId),
    Connect(SourceId),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let source = || prop::sample::select(vec![API_SERVER, KUBELET]);
    let step = prop_oneof![
        3 => Just(Step::Create),
        3 => any::<prop::sample::Index>().prop_map(Step::Delete),
        8 => source().prop_map(Step::Report),
        1 => source().prop_map(Step::Disconnect),
        2 => source().prop_map(Step::Connect),
    ];
    prop::collection::vec(step, 1..60)
}

/// A source that is behind the cluster.
#[derive(Default)]
struct LaggingSource {
    is_connected: bool,
    /// Changes that it has not reported yet: a pod, and whether it exists.
    changes: VecDeque<(String, bool)>,
    reported: BTreeSet<String>,
}

impl LaggingSource {
    fn report(&mut self, source: SourceId) -> Option<Update> {
        let (uid, exists) = self.changes.pop_front().filter(|_| self.is_connected)?;
        if exists {
            self.reported.insert(uid.clone())
        } else {
            self.reported.remove(&uid)
        };
        Some(if exists { lists(source, &uid, "Running") } else { drops(source, &uid) })
    }

    /// Reads all pods, and reports the differences and that the source is connected.
    fn connect(&mut self, source: SourceId, pods: &BTreeSet<String>) -> Vec<Update> {
        if std::mem::replace(&mut self.is_connected, true) {
            return Vec::new();
        }
        self.changes.clear();
        let before = std::mem::replace(&mut self.reported, pods.clone());
        let new = pods.difference(&before).map(|uid| pod(uid, "Running")).collect();
        let gone = before.difference(pods).map(|uid| (&**uid).into()).collect();
        vec![Update::Changes { source, pods: new, gone }, Update::Connected(source)]
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// In any order of reports and outages, a pod is added once and deleted once. No outage is an
    /// event, and in the end the pods are those of the cluster.
    #[test]
    fn each_pod_has_one_life(steps in steps()) {
        let mut store = Store::new();
        let mut pods = BTreeSet::new();
        let mut feeds = BTreeMap::from([(API_SERVER, LaggingSource::default()), (KUBELET, LaggingSource::default())]);
        let mut events = Vec::new();
        let mut created = 0;
        for step in steps {
            let change = match step {
                Step::Create => {
                    created += 1;
                    let uid = format!("pod-{created}");
                    pods.insert(uid.clone());
                    Some((uid, true))
                }
                Step::Delete(_) if pods.is_empty() => None,
                Step::Delete(index) => {
                    let uid = index.get(&pods.iter().cloned().collect::<Vec<_>>()).clone();
                    pods.remove(&uid);
                    Some((uid, false))
                }
                Step::Report(source) => {
                    let update = feeds.get_mut(&source).unwrap().report(source);
                    events.extend(store.apply(update));
                    None
                }
                Step::Disconnect(source) => {
                    feeds.get_mut(&source).unwrap().is_connected = false;
                    prop_assert_eq!(store.apply([Update::Disconnected(source)]), Vec::<String>::new());
                    None
                }
                Step::Connect(source) => {
                    let updates = feeds.get_mut(&source).unwrap().connect(source, &pods);
                    events.extend(store.apply(updates));
                    None
                }
            };
            for feed in feeds.values_mut() {
                feed.changes.extend(change.clone());
            }
        }
        for (source, feed) in &mut feeds {
            events.extend(store.apply(feed.connect(*source, &pods)));
            while let Some(update) = feed.report(*source) {
                events.extend(store.apply([update]));
            }
        }
        prop_assert_eq!(store.uids(), pods);
        let mut kinds_by_uid = BTreeMap::<&str, Vec<&str>>::new();
        for event in &events {
            let [kind, uid, _] = event.split(' ').collect::<Vec<_>>()[..] else { panic!("{event}") };
            kinds_by_uid.entry(uid).or_default().push(kind);
        }
        for (uid, kinds) in kinds_by_uid {
            prop_assert!(matches!(kinds[..], ["ADDED"] | ["ADDED", "DELETED"]), "{}: {:?}", uid, kinds);
        }
    }
}
