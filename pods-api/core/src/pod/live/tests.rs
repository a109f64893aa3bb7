use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use prost::Message as _;

use super::*;
use crate::pod::status::testing::{StatusBuilder, link, status, view};
use crate::pod::testing::PodSketch;
use crate::pod::{ArcCell, ByteMeter, ChangeKind, EventSink, Snapshot, SourceId, StoreConfig, Update};
use crate::pod::{PodChange, StoreWriter};

/// The state of a pod in the runtime.
#[derive(Clone, Copy)]
enum InRuntime {
    Absent,
    Unreadable,
    /// Its container has this ID, and runs.
    Runs(&'static str),
    /// The container `c0` has exited, and the sandbox is still ready.
    Exited,
    Stopped,
}

use InRuntime::*;

/// Records each event with the state of the pod's container, or with the phase if it has none.
#[derive(Clone, Default)]
struct EventRecorder(Arc<Mutex<Vec<String>>>);

impl EventSink for EventRecorder {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let text = |change: &Arc<PodChange>| {
            let pod = v1::Pod::decode(&*change.record().pod()).unwrap();
            let deletion = pod.metadata.and_then(|metadata| metadata.deletion_timestamp);
            let deletion = deletion.map_or(String::new(), |time| format!(" deletion={}", time.seconds()));
            let status = pod.status.unwrap_or_default();
            let state = status.container_statuses.first().and_then(|it| Some((it, it.state.as_ref()?)));
            let phase = match state {
                Some((_, v1::ContainerState { waiting: Some(waiting), .. })) => waiting.reason(),
                Some((_, v1::ContainerState { terminated: Some(exit), .. })) => exit.reason(),
                Some((entry, _)) => entry.container_id().trim_start_matches("containerd://"),
                None => status.phase(),
            };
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

    fn live(&mut self, pods: &[(&str, InRuntime)]) -> Vec<String> {
        self.apply(Update::Live { pods: statuses(pods) })
    }

    fn live_set(&mut self, pods: &[(&str, InRuntime)]) -> Vec<String> {
        self.apply(Update::LiveSet { pods: statuses(pods), absent: view().live() })
    }
}

fn statuses(pods: &[(&str, InRuntime)]) -> Vec<(PodUid, Arc<RuntimeState>)> {
    let live = |state| match state {
        Absent => view().live(),
        Unreadable => link(Arc::default()).wrap(None),
        Runs(id) => view().ready("s").running("main", id).live(),
        Exited => view().ready("s").exited("main", "c0", 1).live(),
        Stopped => view().stopped("s").exited("main", "c0", 1).live(),
    };
    pods.iter().map(|(uid, state)| (PodUid::from(*uid), live(*state))).collect()
}

/// A source reports this status of the pod `a`.
fn report(source: SourceId, status: StatusBuilder) -> Update {
    let status = v1::PodStatus { start_time: Some(Time { seconds: Some(7), nanos: None }), ..status.build() };
    Update::Set { source, pods: vec![PodSketch::new("a").source_pod().with_status(&status.encode_to_vec())] }
}

#[test]
fn status_is_derived_for_pods_of_any_source_in_any_order() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.source(SourceId::Manifest, &["a", "b"]), ["added a running", "added b running"]);
    assert_eq!(fixture.writer.readiness.waiting_for(), ["cri"]);
    // The state of a pod that no source has is kept, but the pod is not served.
    let events = fixture.live_set(&[("a", Runs("one")), ("c", Runs("orphan"))]);
    assert_eq!(events, ["modified a one", "modified b containercreating"]);
    assert!(fixture.writer.readiness.is_ready());
    assert_eq!(fixture.source(SourceId::Manifest, &["a", "b", "c"]), ["added c orphan"]);
    assert_eq!(fixture.live(&[("a", Runs("two")), ("b", Absent)]), ["modified a two"]);
    // If the runtime cannot read a pod, the pod keeps its status.
    assert_eq!(fixture.live(&[("a", Unreadable)]), [] as [&str; 0]);
    let events = fixture.live_set(&[]);
    assert_eq!(events, ["modified a containerstatusunknown", "modified c containerstatusunknown"]);
}

#[test]
fn clients_wait_until_the_runtime_answers_or_is_not_awaited_any_more() {
    let set = |phase| report(SourceId::ApiServer, status(phase));
    let no_answer = || Update::Disconnected(SourceId::Cri);
    for is_answering in [false, true] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.apply(no_answer()), [] as [&str; 0]);
        assert_eq!(fixture.apply(set("newer")), ["added a newer"]);
        assert_eq!(fixture.writer.readiness.waiting_for(), ["cri"], "no other source had a status before");
        if is_answering {
            assert_eq!(fixture.live_set(&[("a", Runs("derived"))]), ["modified a derived"]);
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
    fixture.live_set(&[("a", Runs("c0"))]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted b", "modified a c0 deletion=1030"]);
    assert_eq!(fixture.live(&[("a", Exited)]), ["modified a error deletion=1030"]);
    assert_eq!(fixture.live_set(&[("a", Exited)]), [] as [&str; 0]);
    // The source has the pod again, so the deletion timestamp is removed.
    assert_eq!(fixture.source(SourceId::Manifest, &["a"]), ["modified a error"]);
    fixture.source(SourceId::Manifest, &[]);
    assert_eq!(fixture.live_set(&[("a", Stopped)]), ["deleted a"]);
    assert_eq!(fixture.live_set(&[]), [] as [&str; 0]);
}

#[test]
fn pod_that_was_deleted_before_it_had_containers_returns_while_it_runs() {
    let mut fixture = Fixture::new();
    fixture.source(SourceId::Manifest, &["a", "b"]);
    fixture.live_set(&[]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted a", "deleted b"]);
    assert_eq!(fixture.live(&[("a", Runs("c0"))]), ["added a c0 deletion=1030"]);
    assert_eq!(fixture.live(&[("a", Stopped)]), ["deleted a"]);
    assert_eq!(fixture.live_set(&[("b", Runs("c0"))]), ["added b c0 deletion=1030"]);
    // The runtime has a pod of which no source knows.
    assert_eq!(fixture.live_set(&[("c", Runs("c0"))]), ["deleted b"]);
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
    let events = fixture.live_set(&[("returned", Runs("up")), ("runs", Runs("up"))]);
    assert_eq!(events, ["added runs up deletion=990", "modified returned up"]);
    assert_eq!(fixture.live(&[("runs", Stopped)]), ["deleted runs"]);
}

#[test]
fn static_pod_does_not_return_without_its_manifest() {
    let mut fixture = Fixture::new();
    let mut pod = PodSketch::new("a").source_pod();
    pod.pod = PodEdit::new(&pod.pod).annotation("kubernetes.io/config.source", "file").finish().unwrap();
    fixture.apply(Update::Set { source: SourceId::Manifest, pods: vec![pod] });
    fixture.live_set(&[]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["deleted a"]);
    assert_eq!(fixture.live(&[("a", Runs("c0"))]), [] as [&str; 0]);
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
    fixture.live_set(&[("old", Runs("c0"))]);
    assert_eq!(fixture.apply(set("new")), ["added new containercreating", "modified old c0 deletion=1030"]);
    assert_eq!(fixture.live(&[("old", Stopped)]), ["deleted old"]);
}

#[test]
fn status_is_derived_from_the_one_that_the_kubelet_reported_last() {
    let mut fixture = Fixture::new();
    let set = |source, reason| report(source, status("Pending").waiting("main", "", reason));
    fixture.apply(Update::Connected(SourceId::ApiServer));
    fixture.live_set(&[]);
    // The status in a manifest does not come from the kubelet.
    assert_eq!(fixture.apply(set(SourceId::Manifest, "manifest")), ["added a containercreating"]);
    assert_eq!(fixture.apply(set(SourceId::ApiServer, "api")), ["modified a api"]);
    assert_eq!(fixture.apply(set(SourceId::Upstream, "upstream")), ["modified a upstream"]);
    assert_eq!(fixture.source(SourceId::Upstream, &[]), ["modified a api"]);
    // It stays after the sources have dropped the pod. Its container may have started after the read of the
    // runtime.
    fixture.apply(report(SourceId::ApiServer, status("Running").running("main", "c0")));
    assert_eq!(fixture.source(SourceId::ApiServer, &[]), [] as [&str; 0]);
    assert_eq!(fixture.source(SourceId::Manifest, &[]), ["modified a c0 deletion=1030"]);
    assert_eq!(fixture.live(&[("a", Absent)]), ["deleted a"]);
}

#[test]
fn kubelet_that_has_forgotten_a_container_counts_after_a_wait() {
    let mut fixture = Fixture::new();
    fixture.apply(Update::Connected(SourceId::ApiServer));
    fixture.apply(report(SourceId::ApiServer, status("Failed").terminated("main", "c0", 1, "Error")));
    fixture.live_set(&[]);
    assert_eq!(fixture.writer.next_dispute_end(), None);
    fixture.apply(report(SourceId::ApiServer, status("Pending").waiting("main", "", "ErrImagePull")));
    let due = fixture.writer.next_dispute_end().unwrap();
    for (instant, expected) in
        [(due - Duration::from_millis(1), &[][..]), (due, &["modified a errimagepull"])]
    {
        assert!(fixture.writer.next_due().is_some_and(|next| next <= due));
        fixture.writer.apply([], Now { instant, unix_seconds: 1_000 });
        assert_eq!(*fixture.events.0.lock().unwrap(), expected);
    }
    assert_eq!(fixture.writer.next_due(), None);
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
    let sandbox = |id| Update::Live { pods: vec![("a".into(), view().ready(id).live())] };
    fixture.apply(sandbox("s1"));
    assert_eq!(containers(&fixture, "s"), ["s1 a"]);
    // The status does not have the ID of the sandbox, so there is no event.
    assert_eq!(fixture.apply(sandbox("s2")), [] as [&str; 0]);
    assert_eq!(containers(&fixture, ""), ["c1 a", "s1 a", "s2 a"], "the old one stays known");
    fixture.live(&[("a", Absent)]);
    assert_eq!(fixture.apply(Update::Set { source: SourceId::Manifest, pods: vec![] }), ["deleted a"]);
    assert_eq!(containers(&fixture, "c"), ["c1 a"], "found until the tombstone expires");
}

#[test]
fn status_is_derived_again_after_every_change_except_that_of_labels() {
    let mut fixture = Fixture::new();
    let decisions = Arc::new(AtomicUsize::new(0));
    let live = || link(decisions.clone()).wrap(Some(view().ready("s").build()));
    let mut decisions_after = |update| {
        fixture.apply(update);
        decisions.load(Ordering::Relaxed)
    };
    let runtime = || vec![(PodUid::from("a"), live())];
    let source = |pod: &PodSketch| Update::Set { source: SourceId::ApiServer, pods: vec![pod.source_pod()] };
    decisions_after(Update::Live { pods: runtime() });
    let pod = PodSketch::new("a");
    assert_eq!(decisions_after(source(&pod)), 1);
    let pod = pod.label("new", "label");
    assert_eq!(decisions_after(source(&pod)), 1);
    let pod = pod.generation(2);
    assert_eq!(decisions_after(source(&pod)), 2);
    let pod = pod.on_host_network();
    assert_eq!(decisions_after(source(&pod)), 3);
    assert_eq!(decisions_after(source(&pod.ip("10.0.0.1"))), 4);
    assert_eq!(decisions_after(Update::Live { pods: runtime() }), 5);
    assert_eq!(decisions_after(Update::NodeAddresses(vec![[10, 0, 0, 2].into()])), 6);
    assert_eq!(decisions_after(Update::LiveSet { pods: runtime(), absent: live() }), 7);
}
