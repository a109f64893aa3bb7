//! Tests of the running source with a kubelet on a UNIX socket.

mod fake;
mod faults;
mod pods;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use pods_api_core::pod::ApiServerActivity;
use pods_api_core::sizing::memory::{ListLimit, MIB, MemoryLimit};
use pods_api_wire::pod_to_json;
use serde_json::Value;
use tempfile::TempDir;

use super::{SourceHandle, UpstreamConfig, UpstreamHints, UpstreamLink, UpstreamReport, spawn};
use crate::testing::StoredPods;
use fake::FakeKubelet;

/// The time limit for conditions that a test waits for. Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A source, its kubelet, and the pods in the store.
struct Fixture {
    kubelet: FakeKubelet,
    hints: UpstreamHints,
    api_server: Arc<ApiServerActivity>,
    store: Arc<Mutex<StoredPods>>,
    /// The test changes it, and the source reads it.
    memory: Arc<Mutex<MemoryLimit>>,
    source: SourceHandle<UpstreamReport>,
    _directory: TempDir,
}

impl Fixture {
    /// Calls `prepare`, then starts the source.
    fn start(prepare: impl FnOnce(&mut FakeKubelet)) -> Self {
        Self::listing_every(Duration::from_millis(5), prepare)
    }

    fn listing_every(interval: Duration, prepare: impl FnOnce(&mut FakeKubelet)) -> Self {
        let directory = TempDir::new().unwrap();
        let mut kubelet = FakeKubelet::new(&directory.path().join("pods-api.sock"));
        prepare(&mut kubelet);
        let memory = Arc::new(Mutex::new(MemoryLimit { bytes: 768 * MIB, setting: "the limit" }));
        let current_memory = memory.clone();
        let config = UpstreamConfig {
            list_limit: ListLimit::following(move || *current_memory.lock().unwrap()),
            first_delay: Duration::from_millis(2),
            max_delay: Duration::from_millis(4),
            min_list_interval: interval,
            max_list_interval: 4 * interval,
            ..UpstreamConfig::new(kubelet.socket.clone())
        };
        let store = Arc::new(Mutex::new(StoredPods::default()));
        let sink = {
            let store = Arc::clone(&store);
            move |update| store.lock().unwrap().apply(update)
        };
        let hints = UpstreamHints::default();
        let api_server = config.api_server_activity.clone();
        let source = spawn(config, hints.clone(), sink).unwrap();
        Self { kubelet, hints, api_server, store, memory, source, _directory: directory }
    }

    fn store(&self) -> MutexGuard<'_, StoredPods> {
        self.store.lock().unwrap()
    }

    /// Returns a pod in the store as JSON.
    fn pod(&self, uid: &str) -> Value {
        pod_to_json(&self.store().pods[uid].pod).unwrap()
    }

    fn report(&self) -> Arc<UpstreamReport> {
        self.source.status.load_full()
    }

    fn is_connected(&self) -> bool {
        matches!(self.report().link, UpstreamLink::Connected(_))
    }

    /// Waits until `holds` returns `true`. Panics at the deadline, with a message that contains `what`.
    #[track_caller]
    fn eventually(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self) {
            assert!(Instant::now() < deadline, "waited in vain for {what}; {:?}", self.report());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the source is connected and the store has exactly these pods. `uids` must be sorted.
    #[track_caller]
    fn eventually_has(&self, uids: &[&str]) {
        self.eventually(&format!("the pods {uids:?} in the store"), |fixture| {
            fixture.is_connected() && fixture.store().pods.keys().eq(uids)
        });
    }

    /// Waits until the source reports a problem that contains `text`.
    #[track_caller]
    fn eventually_problem(&self, text: &str) {
        self.eventually(&format!("a problem with {text:?}"), |fixture| {
            fixture.report().problem.as_ref().is_some_and(|problem| problem.contains(text))
        });
    }

    /// Waits for a list that starts after this call.
    #[track_caller]
    fn wait_for_list(&self) {
        let requested = self.kubelet.state().lists;
        let listed = self.report().lists;
        self.eventually("a new list", |fixture| {
            fixture.kubelet.state().lists > requested + 1 && fixture.report().lists > listed + 1
        });
    }
}
