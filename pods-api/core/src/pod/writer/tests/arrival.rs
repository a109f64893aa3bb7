//! A static pod reaches the store in four ways: its manifest, the kubelet's list, its mirror in the API
//! server, and its sandbox in the container runtime. Clients see one pod, whatever comes first.

use std::sync::Mutex;

use pods_api_wire::PodEdit;

use super::super::*;
use crate::pod::status::testing::view;
use crate::pod::testing::PodSketch;
use crate::pod::{IdentityRank, KubeletIdentity};

/// The events so far, as `KIND UID`.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

impl EventSink for Events {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let text = |change: &Arc<PodChange>| format!("{} {}", change.kind().as_str(), change.record().uid());
        self.0.lock().unwrap().extend(changes.iter().map(text));
    }
}

fn static_pod(sketch: &PodSketch, is_uid_provisional: bool) -> SourcePod {
    let sketch = sketch.source_pod();
    let pod = PodEdit::new(&sketch.pod).annotation("kubernetes.io/config.source", "file").finish().unwrap();
    SourcePod { pod, is_uid_provisional, ..sketch }
}

fn manifest() -> Update {
    Update::Set {
        source: SourceId::Manifest,
        pods: vec![static_pod(&PodSketch::new("provisional").name("etcd-node"), true)],
    }
}

fn mirror() -> Update {
    let sketch = PodSketch::new("kubelet").name("etcd-node").ip("10.0.0.9");
    Update::Set { source: SourceId::ApiServer, pods: vec![static_pod(&sketch, false)] }
}

fn listed() -> Update {
    let sketch = PodSketch::new("kubelet").name("etcd-node").ip("10.0.0.9");
    Update::Set { source: SourceId::Upstream, pods: vec![static_pod(&sketch, false)] }
}

/// The source has no pods any more.
fn empty(source: SourceId) -> Update {
    Update::Set { source, pods: vec![] }
}

fn sandbox(has_ready_sandbox: bool) -> Update {
    let identity = KubeletIdentity {
        uid: "kubelet".into(),
        namespace: "default".into(),
        name: "etcd-node".into(),
        labels: Default::default(),
        annotations: Default::default(),
        rank: IdentityRank { has_ready_sandbox, created_at: 1 },
    };
    Update::Live {
        pods: vec![("kubelet".into(), view().identified("s", has_ready_sandbox, Some(identity)).live())],
    }
}

struct Fixture {
    writer: StoreWriter<Events>,
    events: Events,
    now: Now,
}

impl Fixture {
    fn new() -> Self {
        let events = Events::default();
        let config = StoreConfig { static_uid_wait: Duration::from_secs(5), ..StoreConfig::default() };
        let writer = StoreWriter::new(Arc::default(), ByteMeter::default(), &config, events.clone());
        Self { writer, events, now: Now::read() }
    }

    /// Applies updates one by one. Returns the events that add or delete a pod.
    fn apply(&mut self, updates: impl IntoIterator<Item = Update>) -> Vec<String> {
        for update in updates {
            self.writer.apply([update], self.now);
        }
        let events = std::mem::take(&mut *self.events.0.lock().unwrap());
        events.into_iter().filter(|event| !event.starts_with("MODIFIED")).collect()
    }
}

/// Every order of the numbers below `count`.
fn orders(count: usize) -> Vec<Vec<usize>> {
    let Some(last) = count.checked_sub(1) else { return vec![vec![]] };
    let insert = |order: &Vec<usize>, at| [&order[..at], &[last], &order[at..]].concat();
    orders(last).iter().flat_map(|order| (0..count).map(|at| insert(order, at)).collect::<Vec<_>>()).collect()
}

#[test]
fn static_pod_is_added_and_deleted_once_in_any_order_of_arrival() {
    let arrivals: [fn() -> Update; 4] = [manifest, listed, mirror, || sandbox(true)];
    for order in orders(arrivals.len()) {
        let mut fixture = Fixture::new();
        let updates = order.iter().map(|index| arrivals[*index]());
        assert_eq!(fixture.apply(updates), ["ADDED kubelet"], "{order:?}");
        // The manifest is removed. The pod stays until its containers have stopped, and neither the kubelet's
        // list nor the mirror brings it back.
        assert_eq!(fixture.apply([empty(SourceId::Manifest)]), [] as [&str; 0], "{order:?}");
        assert_eq!(fixture.apply([sandbox(false)]), ["DELETED kubelet"], "{order:?}");
        let later = [mirror(), listed(), empty(SourceId::Upstream), empty(SourceId::ApiServer)];
        assert_eq!(fixture.apply(later), [] as [&str; 0], "{order:?}");
    }
}

#[test]
fn static_pod_leaves_once_in_any_order_of_its_disappearance() {
    let gone = [SourceId::Manifest, SourceId::Upstream, SourceId::ApiServer];
    for order in orders(gone.len()) {
        let mut fixture = Fixture::new();
        fixture.apply([manifest(), listed(), mirror(), sandbox(true), sandbox(false)]);
        let updates = order.iter().map(|index| empty(gone[*index]));
        assert_eq!(fixture.apply(updates), ["DELETED kubelet"], "{order:?}");
    }
}

#[test]
fn manifest_that_the_kubelet_does_not_list_is_not_published() {
    let mut fixture = Fixture::new();
    fixture.apply([empty(SourceId::Upstream), Update::Connected(SourceId::Upstream), manifest()]);
    fixture.now.instant += Duration::from_secs(5);
    assert_eq!(fixture.apply([empty(SourceId::ApiServer)]), [] as [&str; 0]);
    assert!(fixture.writer.readiness.is_ready(), "the other pods do not wait for it");
    // The pod is not published after the kubelet has stopped either. The kubelet may read the manifest when
    // it returns.
    fixture.apply([Update::Disconnected(SourceId::Upstream)]);
    fixture.now.instant += Duration::from_secs(60);
    assert_eq!(fixture.apply([empty(SourceId::ApiServer)]), [] as [&str; 0]);
    assert_eq!(fixture.apply([listed()]), ["ADDED kubelet"]);
}

#[test]
fn deleted_mirror_does_not_delete_the_static_pod() {
    let mut fixture = Fixture::new();
    fixture.apply([manifest(), mirror(), sandbox(true)]);
    let gone = Update::Changes { source: SourceId::ApiServer, pods: vec![], gone: vec!["kubelet".into()] };
    assert_eq!(fixture.apply([gone, mirror()]), [] as [&str; 0]);
}

#[test]
fn static_pod_that_is_created_again_does_not_get_its_old_status() {
    let mut fixture = Fixture::new();
    fixture.apply([manifest(), mirror(), sandbox(true)]);
    let removed = Update::Set { source: SourceId::Manifest, pods: vec![] };
    // The API server is away, so the old mirror remains.
    assert_eq!(fixture.apply([removed, sandbox(false)]), ["DELETED kubelet"]);
    assert_eq!(fixture.apply([manifest(), sandbox(false)]), ["ADDED kubelet"]);
    let address_of =
        |fixture: &Fixture| fixture.writer.published.load_full().get("kubelet").unwrap().pod_ips().len();
    assert_eq!(address_of(&fixture), 0, "the address is that of the deleted pod");
    fixture.apply([Update::Set { source: SourceId::ApiServer, pods: vec![] }, mirror()]);
    assert_eq!(address_of(&fixture), 1);
}

#[test]
fn mirror_provides_the_status_before_the_container_runtime_is_read() {
    let mut fixture = Fixture::new();
    fixture.apply([manifest(), mirror()]);
    let pods = fixture.writer.published.load_full();
    assert_eq!(pods.get("kubelet").unwrap().pod_ips().len(), 1, "only the mirror has an address");
}
