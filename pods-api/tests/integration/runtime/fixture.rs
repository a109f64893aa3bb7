//! A store that follows a fake container runtime.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_core::pod::{
    ArcCell, ByteMeter, ChangeKind, EventSink, PodChange, PodStore, RuntimeHint, Snapshot, SourceId,
    SourcePod, StoreConfig, StoreThread, Update,
};
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_sources::cri::{RuntimeConfig, RuntimeReport, RuntimeSource};
use prost::Message as _;
use tempfile::TempDir;

use super::fake::{FakeRuntime, FakeState};
use crate::harness::{TIMEOUT, eventually};
use crate::support::runtime::describe;

/// The timeout for the tests in which a call must time out. On a slow machine, any other call can exceed it,
/// too. The source then repeats that call, and the test must allow for this.
pub(crate) const SHORT_CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// An interval of lists with which only events and hints can find a change.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);
/// An interval of lists with which a list finds each change at once.
pub(crate) const OFTEN: Duration = Duration::from_millis(30);

/// Records each event of the store: the UID of the pod, and a text that describes its status.
#[derive(Clone, Default)]
struct EventRecorder(Arc<Mutex<Vec<(String, String)>>>);

impl EventSink for EventRecorder {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let text = |change: &Arc<PodChange>| {
            let uid = change.record().uid().to_string();
            match change.kind() {
                ChangeKind::Deleted => (uid, "deleted".to_owned()),
                _ => (uid, describe(&change.record().pod())),
            }
        };
        self.0.lock().unwrap().extend(changes.iter().map(text));
    }
}

/// A pod with one container `a`.
pub(crate) fn pod(uid: &str) -> v1::Pod {
    let mut pod = v1::Pod::default();
    let metadata = pod.metadata.get_or_insert_default();
    metadata.name = Some(uid.to_owned());
    metadata.namespace = Some("default".to_owned());
    metadata.uid = Some(uid.to_owned());
    let container =
        v1::Container { name: Some("a".to_owned()), image: Some("a:1".to_owned()), ..Default::default() };
    pod.spec.get_or_insert_default().containers.push(container);
    pod
}

/// The fake runtime, the store, and the source that connects them.
pub(crate) struct Fixture {
    state: Arc<Mutex<FakeState>>,
    pub(crate) store: PodStore,
    source: Option<RuntimeSource>,
    runtime: Option<FakeRuntime>,
    events: EventRecorder,
    thread: Option<StoreThread>,
    directory: TempDir,
}

impl Fixture {
    /// Starts a fake containerd 1.6 with native events. `prepare` adds its pods.
    pub(crate) fn new(prepare: impl FnOnce(&mut FakeState)) -> Self {
        let mut state = FakeState::default();
        (state.name, state.version) = ("containerd".to_owned(), "1.6.20".to_owned());
        state.has_native_events = true;
        prepare(&mut state);
        let state = Arc::new(Mutex::new(state));
        let directory = tempfile::tempdir().unwrap();
        let events = EventRecorder::default();
        let config =
            StoreConfig { required: vec![SourceId::Cri, SourceId::ApiServer], ..StoreConfig::default() };
        let snapshot = Arc::new(ArcCell::default());
        let (store, thread) =
            PodStore::spawn(&config, snapshot, ByteMeter::default(), events.clone()).unwrap();
        let runtime = Some(FakeRuntime::start(&directory.path().join("cri.sock"), &state));
        Self { state, store, source: None, runtime, events, thread: Some(thread), directory }
    }

    /// Starts the runtime with the pod `p` and its container `a0`, and the source. Waits until the store has
    /// the container.
    pub(crate) fn with_one_running(list_interval: Duration) -> Self {
        let fixture = Self::new(|state| state.add_pod("p", "a0")).start(list_interval);
        fixture.set_pods(&[pod("p")]);
        fixture.wait_for("p", "Running a:running(a0) r0 ready");
        fixture
    }

    /// Starts the source. `list_interval` applies with and without events, so that the test knows how a
    /// change was found.
    pub(crate) fn start(self, list_interval: Duration) -> Self {
        self.start_with(|config| {
            config.list_interval = list_interval;
            config.list_interval_with_events = list_interval;
            config.second_list = list_interval;
        })
    }

    /// Starts the source with frequent lists and [`SHORT_CALL_TIMEOUT`].
    pub(crate) fn start_with_short_timeout(self) -> Self {
        self.start_with(|config| {
            config.list_interval = OFTEN;
            config.list_interval_with_events = OFTEN;
            config.call_timeout = SHORT_CALL_TIMEOUT;
        })
    }

    /// Starts the source with another configuration. By default, no call times out.
    pub(crate) fn start_with(mut self, configure: impl FnOnce(&mut RuntimeConfig)) -> Self {
        let sockets = vec![self.socket("cri.sock")];
        let mut config = RuntimeConfig { call_timeout: NEVER, ..RuntimeConfig::new(sockets) };
        configure(&mut config);
        let updates = self.store.updates();
        self.source = Some(RuntimeSource::spawn(config, move |update| drop(updates.send(update))).unwrap());
        self
    }

    /// Replaces the pods that the store has from the API server.
    pub(crate) fn set_pods(&self, pods: &[v1::Pod]) {
        let source_pod = |pod: &v1::Pod| {
            let metadata = pod.metadata.as_ref().unwrap();
            SourcePod {
                uid: metadata.uid().into(),
                namespace: metadata.namespace().into(),
                name: metadata.name().into(),
                is_uid_provisional: false,
                pod: pod.encode_to_vec().into(),
            }
        };
        let pods = pods.iter().map(source_pod).collect();
        self.store.updates().send(Update::Set { source: SourceId::ApiServer, pods }).unwrap();
    }

    pub(crate) fn wait_ready(&self) {
        eventually("readiness", TIMEOUT, || self.store.readiness().is_ready().then_some(()));
    }

    /// The served pod.
    pub(crate) fn served_pod(&self, uid: &str) -> Option<v1::Pod> {
        Some(v1::Pod::decode(self.store.load().get(uid)?.pod()).unwrap())
    }

    /// The status of the served pod, or `none` without a pod.
    pub(crate) fn served_status(&self, uid: &str) -> String {
        self.store.load().get(uid).map_or_else(|| "none".to_owned(), |record| describe(&record.pod()))
    }

    /// Waits until a pod has this status, and the last event shows it, too.
    #[track_caller]
    pub(crate) fn wait_for(&self, uid: &str, expected: &str) {
        let start = std::time::Instant::now();
        let event = if expected == "none" { "deleted" } else { expected };
        let is_reported = || self.history(uid).last().is_none_or(|last| last == event);
        while self.served_status(uid) != expected || !is_reported() {
            let status = self.served_status(uid);
            assert!(start.elapsed() < TIMEOUT, "{uid} is {status}, must become {expected}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Waits until the source receives the runtime's events.
    pub(crate) fn wait_for_events(&self) {
        eventually("the event stream", TIMEOUT, || {
            // The source also counts a stream as open if the runtime is slow to answer the subscription.
            let is_open = match self.report().events.as_str() {
                "containerd" => self.with_state(|state| state.has_native_subscriber()),
                "cri" => self.with_state(|state| state.has_cri_subscriber()),
                _ => false,
            };
            is_open.then_some(())
        });
    }

    /// The report of the source.
    pub(crate) fn report(&self) -> RuntimeReport {
        self.source.as_ref().unwrap().status.report()
    }

    /// Sends a hint to the source.
    pub(crate) fn send_hint(&self, hint: RuntimeHint) {
        self.source.as_ref().unwrap().hints.send(hint);
    }

    /// The events of a pod so far.
    pub(crate) fn history(&self, uid: &str) -> Vec<String> {
        let events = self.events.0.lock().unwrap();
        events.iter().filter(|(of, _)| of == uid).map(|(_, text)| text.clone()).collect()
    }

    /// Reads or changes the state of the fake runtime.
    pub(crate) fn with_state<T>(&self, change: impl FnOnce(&mut FakeState) -> T) -> T {
        change(&mut self.state.lock().unwrap())
    }

    /// The number of calls of this method so far.
    pub(crate) fn calls(&self, call: &str) -> u64 {
        self.with_state(|state| state.calls.get(call).copied().unwrap_or_default())
    }

    /// The path of a socket in the directory of the test. The fake runtime listens on `cri.sock`.
    pub(crate) fn socket(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Stops the runtime without closing its streams properly.
    pub(crate) fn kill_runtime(&mut self) {
        self.runtime = None;
    }

    pub(crate) fn start_runtime(&mut self) {
        self.runtime = Some(FakeRuntime::start(&self.socket("cri.sock"), &self.state));
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.source = None;
        self.thread.take().unwrap().stop().unwrap();
    }
}
