use std::sync::Mutex;
use std::time::Instant;

use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;

use super::*;
use crate::pod::testing::PodSketch;
use crate::pod::{ArcCell, ByteMeter, ChangeKind, EventSink, Snapshot, SourceId, StoreConfig, Update};
use crate::pod::{PodChange, StoreWriter};

/// The state of a pod with a sandbox. Derives no status.
#[derive(Debug)]
struct WithSandbox(&'static str);

impl LiveStatus for WithSandbox {
    fn status(&self, _: &LiveInputs<'_>) -> Option<Bytes> {
        None
    }

    fn is_running(&self) -> bool {
        true
    }

    fn containers(&self) -> Vec<ContainerRef> {
        vec![ContainerRef { id: self.0.into(), name: None }]
    }
}

/// The phase of a [`FixedStatus`] that was read before the kubelet reported a running container.
const STALE: &str = "stale";

/// Derives a status whose phase is `phase` and the phase that the kubelet reported. Derives none if `phase` is empty.
#[derive(Debug)]
struct FixedStatus {
    phase: &'static str,
    is_running: bool,
}

impl LiveStatus for FixedStatus {
    fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes> {
        let phase = |pod: &[u8]| v1::Pod::decode(pod).unwrap().status.unwrap_or_default().phase().to_owned();
        let base = inputs.base.map(|base| format!(" base={}", phase(&base.pod))).unwrap_or_default();
        let status = v1::PodStatus { phase: Some(format!("{}{base}", self.phase)), ..Default::default() };
        (!self.phase.is_empty()).then(|| status.encode_to_vec().into())
    }

    fn is_running(&self) -> bool {
        self.is_running
    }

    fn has_missed_start(&self, _: &ReportedStatus) -> bool {
        self.phase == STALE
    }
}

#[derive(Clone, Default)]
struct EventRecorder(Arc<Mutex<Vec<String>>>);

impl EventSink for EventRecorder {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let text = |change: &Arc<PodChange>| {
            let pod = v1::Pod::decode(&*change.record().pod()).unwrap();
            let deletion = pod.metadata.and_then(|metadata| metadata.deletion_timestamp);
            let deletion = deletion.map_or(String::new(), |time| format!(" deletion={}", time.seconds()));
            let phase = pod.status.unwrap_or_default().phase.unwrap_or_default();
            match change.kind() {
                ChangeKind::Deleted => format!("deleted {}", change.record().uid()),
                kind => format!("{kind:?} {} {phase}{deletion}", change.record().uid()).to_lowercase(),
            }
        };
        self.0.lock().unwrap().extend(changes.iter().map(text));
    }
}

struct Fixture {
    writer: StoreWriter<EventRecorder>,
    events: EventRecorder,
    published: Arc<ArcCell<Snapshot>>,
}

impl Fixture {
    fn new() -> Self {
        let (events, published) = (EventRecorder::default(), Arc::new(ArcCell::default()));
        let config = StoreConfig { required: vec![SourceId::Cri], ..StoreConfig::default() };
        let writer = StoreWriter::new(published.clone(), ByteMeter::default(), &config, events.clone());
        Self { writer, events, published }
    }

    fn apply(&mut self, update: Update) -> Vec<String> {
        self.writer.apply([update], Now { instant: Instant::now(), unix_seconds: 1_000 });
        std::mem::take(&mut self.events.0.lock().unwrap())
    }

    fn source(&mut self, source: SourceId, uids: &[&str]) -> Vec<String> {
        let pods = uids.iter().map(|uid| PodSketch::new(uid).source_pod()).collect();
        self.apply(Update::Set { source, pods })
    }

    fn live(&mut self, pods: &[(&str, &'static str, bool)]) -> Vec<String> {
        self.apply(Update::Live { pods: statuses(pods) })
    }

    fn live_set(&mut self, pods: &[(&str, &'static str, bool)]) -> Vec<String> {
        let absent = Arc::new(FixedStatus { phase: "absent", is_running: false });
        self.apply(Update::LiveSet { pods: statuses(pods), absent })
    }
}

/// The states of pods, each given as UID, phase and whether the pod runs.
fn statuses(pods: &[(&str, &'static str, bool)]) -> Vec<(PodUid, Arc<dyn LiveStatus>)> {
    let status = |&(uid, phase, is_running): &(&str, &'static str, bool)| {
        let status: Arc<dyn LiveStatus> = Arc::new(FixedStatus { phase, is_running });
        (PodUid::from(uid), status)
    };
    pods.iter().map(status).collect()
}

#[test]
fn status_is_derived_for_pods_of_any_source_in_any_order() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.source(SourceId::Manifest, &["a", "b"]), ["added a running", "added b running"]);
    assert_eq!(fixture.writer.readiness.waiting_for(), ["cri"]);
    // The state of a pod that no source has is kept, but the pod is not served.
    let events = fixture.live_set(&[("a", "one", true), ("c", "orphan", true)]);
    assert_eq!(events, ["modified a one", "modified b absent"]);
    assert!(fixture.writer.readiness.is_ready());
    assert_eq!(fixture.source(SourceId::Manifest, &["a", "b", "c"]), ["added c orphan"]);
    assert_eq!(fixture.live(&[("a", "two", true), ("b", "absent", false)]), ["modified a two"]);
    // If no status can be derived, the pod has that of the source.
    assert_eq!(fixture.live(&[("a", "", true)]), ["modified a running"]);
    assert_eq!(fixture.live_set(&[]), ["modified a absent", "modified c absent"]);
}

#[test]
fn clients_wait_until_the_runtime_answers_or_is_not_awaited_any_more() {
    let set = |phase: &str| {
        let start_time = Some(Time { seconds: Some(7), nanos: None });
        let status = v1::PodStatus { phase: Some(phase.to_owned()), start_time, ..Default::default() };
        let pod = PodSketch::new("a").source_pod().with_status(&status.encode_to_vec());
        Update::Set { source: SourceId::ApiServer, pods: vec![pod] }
    };
    let no_answer = || Update::Disconnected(SourceId::Cri);
    for is_answering in [false, true] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.apply(no_answer()), [] as [&str; 0]);
        assert_eq!(fixture.apply(set("newer")), ["added a newer"]);
        assert_eq!(fixture.writer.readiness.waiting_for(), ["cri"], "no other source had a status before");
        if is_answering {
            assert_eq!(fixture.live_set(&[("a", "derived", true)]), ["modified a derived base=newer"]);
        } else {
            assert_eq!(fixture.apply(no_answer()), [] as [&str; 0]);
        }
        assert!(fixture.writer.readiness.is_ready());
    }
}

#[test]
fn pod_stays_with_a_deletion_timestamp_while_the_runtime_runs_it() {
    let mut fixture = Fixture::new();
    fixture.source(SourceId::Manifest, &["a", "b"]);
    fixture.live_set(&[("a", "running", true)]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted b", "modified a running deletion=1030"]);
    assert_eq!(fixture.live(&[("a", "ending", true)]), ["modified a ending deletion=1030"]);
    assert_eq!(fixture.live_set(&[("a", "ending", true)]), [] as [&str; 0]);
    // The source has the pod again, so the deletion timestamp is removed.
    assert_eq!(fixture.source(SourceId::Manifest, &["a"]), ["modified a ending"]);
    fixture.source(SourceId::Manifest, &[]);
    assert_eq!(fixture.live_set(&[("a", "ended", false)]), ["deleted a"]);
    assert_eq!(fixture.live_set(&[]), [] as [&str; 0]);
}

#[test]
fn pod_that_was_deleted_before_it_had_containers_returns_while_it_runs() {
    let mut fixture = Fixture::new();
    fixture.source(SourceId::Manifest, &["a", "b"]);
    fixture.live_set(&[]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted a", "deleted b"]);
    assert_eq!(fixture.live(&[("a", "running", true)]), ["added a running deletion=1030"]);
    assert_eq!(fixture.live(&[("a", "ended", false)]), ["deleted a"]);
    assert_eq!(fixture.live_set(&[("b", "running", true)]), ["added b running deletion=1030"]);
    // The runtime has a pod of which no source knows.
    assert_eq!(fixture.live_set(&[("c", "running", true)]), ["deleted b"]);
}

#[test]
fn pod_that_was_terminating_before_a_restart_is_served_while_it_runs() {
    let mut fixture = Fixture::new();
    let saved = ["ended", "returned", "runs"].map(|uid| {
        let pod = PodSketch::new(uid).source_pod();
        SourcePod { pod: PodEdit::new(&pod.pod).deletion_timestamp(990).finish().unwrap(), ..pod }
    });
    fixture.apply(Update::Terminating(saved.to_vec()));
    assert_eq!(fixture.source(SourceId::Manifest, &["returned"]), ["added returned running"]);
    let events = fixture.live_set(&[("returned", "up", true), ("runs", "up", true)]);
    assert_eq!(events, ["added runs up deletion=990", "modified returned up"]);
    assert_eq!(fixture.live(&[("runs", "down", false)]), ["deleted runs"]);
}

#[test]
fn static_pod_does_not_return_without_its_manifest() {
    let mut fixture = Fixture::new();
    let mut pod = PodSketch::new("a").source_pod();
    pod.pod = PodEdit::new(&pod.pod).annotation("kubernetes.io/config.source", "file").finish().unwrap();
    fixture.apply(Update::Set { source: SourceId::Manifest, pods: vec![pod] });
    fixture.live_set(&[]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted a"]);
    assert_eq!(fixture.live(&[("a", "running", true)]), [] as [&str; 0]);
}

#[test]
fn deletion_timestamp_of_the_source_is_kept_and_its_grace_period_counts() {
    let now = Now { instant: Instant::now(), unix_seconds: 1_000 };
    let deletion = |pod: &v1::Pod| {
        let bytes = with_deletion_timestamp(&pod.encode_to_vec().into(), now).unwrap();
        v1::Pod::decode(&*bytes).unwrap().metadata.unwrap().deletion_timestamp.unwrap().seconds()
    };
    let mut pod = v1::Pod { spec: Some(v1::PodSpec::default()), ..Default::default() };
    assert_eq!(deletion(&pod), 1_030);
    pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(5);
    assert_eq!(deletion(&pod), 1_005);
    pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(-5);
    assert_eq!(deletion(&pod), 1_000);
    let time = Time { seconds: Some(7), nanos: None };
    pod.metadata.get_or_insert_default().deletion_timestamp = Some(time);
    assert_eq!(deletion(&pod), 7);
}

#[test]
fn same_name_under_a_new_uid_is_listed_beside_the_old_one_while_it_runs() {
    let mut fixture = Fixture::new();
    let web = |uid: &str| PodSketch::new(uid).name("web-0").source_pod();
    let set = |uid: &str| Update::Set { source: SourceId::Manifest, pods: vec![web(uid)] };
    fixture.apply(set("old"));
    fixture.live_set(&[("old", "running", true)]);
    assert_eq!(fixture.apply(set("new")), ["added new absent", "modified old running deletion=1030"]);
    assert_eq!(fixture.live(&[("old", "ended", false)]), ["deleted old"]);
}

#[test]
fn status_is_derived_from_the_one_that_the_kubelet_reported_last() {
    let mut fixture = Fixture::new();
    let reported = |phase: &str| {
        let sketch = PodSketch::new("a").source_pod();
        let mut pod = v1::Pod::decode(&*sketch.pod).unwrap();
        let start_time = Some(Time { seconds: Some(7), nanos: None });
        pod.status = Some(v1::PodStatus { phase: Some(phase.to_owned()), start_time, ..Default::default() });
        SourcePod { pod: pod.encode_to_vec().into(), ..sketch }
    };
    let set = |source, phase| Update::Set { source, pods: vec![reported(phase)] };
    fixture.apply(Update::Connected(SourceId::ApiServer));
    fixture.apply(set(SourceId::Manifest, "Pending"));
    // The status in a manifest does not come from the kubelet.
    assert_eq!(fixture.live_set(&[("a", "x", true)]), ["modified a x"]);
    assert_eq!(fixture.apply(set(SourceId::ApiServer, "api")), ["modified a x base=api"]);
    assert_eq!(fixture.apply(set(SourceId::Upstream, "upstream")), ["modified a x base=upstream"]);
    assert_eq!(fixture.source(SourceId::Upstream, &[]), ["modified a x base=api"]);
    // It stays after the sources have dropped the pod.
    assert_eq!(fixture.source(SourceId::ApiServer, &[]), [] as [&str; 0]);
    assert_eq!(fixture.live(&[("a", STALE, false)]), ["modified a stale base=api"]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["modified a stale base=api deletion=1030"]);
}

#[test]
fn containers_are_found_by_the_status_and_by_the_runtime() {
    let mut fixture = Fixture::new();
    let containers = |fixture: &Fixture, prefix: &str| {
        let pods = fixture.published.load();
        pods.by_container_prefix(prefix).map(|(id, pod)| format!("{id} {pod}")).collect::<Vec<_>>()
    };
    let set = |sketch: PodSketch| Update::Set { source: SourceId::Manifest, pods: vec![sketch.source_pod()] };
    // The ID comes later than the status.
    fixture.apply(set(PodSketch::new("a").container_id("")));
    assert_eq!(containers(&fixture, ""), [] as [&str; 0]);
    fixture.apply(set(PodSketch::new("a").container_id("containerd://c1")));
    assert_eq!(containers(&fixture, "c"), ["c1 a"]);
    // The status does not have the sandbox, so there is no event.
    let live: Arc<dyn LiveStatus> = Arc::new(WithSandbox("s1"));
    assert_eq!(fixture.apply(Update::Live { pods: vec![("a".into(), live)] }), [] as [&str; 0]);
    assert_eq!(containers(&fixture, "s"), ["s1 a"]);
    let live: Arc<dyn LiveStatus> = Arc::new(WithSandbox("s2"));
    fixture.apply(Update::Live { pods: vec![("a".into(), live)] });
    assert_eq!(containers(&fixture, ""), ["c1 a", "s1 a", "s2 a"], "the old one stays known");
    let gone: Arc<dyn LiveStatus> = Arc::new(FixedStatus { phase: "", is_running: false });
    fixture.apply(Update::Live { pods: vec![("a".into(), gone)] });
    assert_eq!(fixture.apply(Update::Set { source: SourceId::Manifest, pods: vec![] }), ["deleted a"]);
    assert_eq!(containers(&fixture, "c"), ["c1 a"], "found until the tombstone expires");
}

/// Derives a status whose phase is the number of derivations so far.
#[derive(Debug, Default)]
struct CountingStatus(Mutex<u32>);

impl LiveStatus for CountingStatus {
    fn status(&self, _: &LiveInputs<'_>) -> Option<Bytes> {
        let mut count = self.0.lock().unwrap();
        *count += 1;
        Some(v1::PodStatus { phase: Some(count.to_string()), ..Default::default() }.encode_to_vec().into())
    }

    fn is_running(&self) -> bool {
        true
    }
}

#[test]
fn status_is_derived_again_after_every_change_except_that_of_labels() {
    let mut fixture = Fixture::new();
    let live: Arc<dyn LiveStatus> = Arc::new(CountingStatus::default());
    let runtime = || vec![(PodUid::from("a"), live.clone())];
    let source = |pod: &PodSketch| Update::Set { source: SourceId::ApiServer, pods: vec![pod.source_pod()] };
    fixture.apply(Update::Live { pods: runtime() });
    let pod = PodSketch::new("a");
    assert_eq!(fixture.apply(source(&pod)), ["added a 1"]);
    let pod = pod.label("new", "label");
    assert_eq!(fixture.apply(source(&pod)), ["modified a 1"]);
    let pod = pod.generation(2);
    assert_eq!(fixture.apply(source(&pod)), ["modified a 2"]);
    let pod = pod.on_host_network();
    assert_eq!(fixture.apply(source(&pod)), ["modified a 3"]);
    assert_eq!(fixture.apply(source(&pod.ip("10.0.0.1"))), ["modified a 4"]);
    assert_eq!(fixture.apply(Update::Live { pods: runtime() }), ["modified a 5"]);
    assert_eq!(fixture.apply(Update::NodeAddresses(Vec::new())), ["modified a 6"]);
    assert_eq!(fixture.apply(Update::LiveSet { pods: runtime(), absent: live.clone() }), ["modified a 7"]);
}
