//! The running source on a paused clock, against the fake API server.

mod expected;
mod faults;
mod identity;
mod node_name;
mod node_readiness;
mod reset;
mod saved;
mod script;
mod state;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pods_api_core::apiserver::testing::{SECOND, client, connect_with, fake_api_server};
use pods_api_core::pod::{ArcCell, ClusterFacts, NodeName};
use pods_api_fake_apiserver::{Cluster, Disruption, FakeApiServer, NODE, Object};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{ApiServerConfig, ApiServerReport, follow};
use crate::testing::StoredPods;

/// A source, its API server, and the pods in the store.
struct Fixture {
    server: FakeApiServer,
    /// The token in the source's credentials.
    token: Arc<Mutex<&'static str>>,
    store: Arc<Mutex<StoredPods>>,
    status: Arc<ArcCell<ApiServerReport>>,
    facts: watch::Receiver<ClusterFacts>,
    _source: JoinSet<()>,
}

fn config() -> ApiServerConfig {
    ApiServerConfig::new(NodeName::from(NODE))
}

impl Fixture {
    /// Calls `prepare`, then starts the source.
    fn start(prepare: impl FnOnce(&mut Cluster)) -> Self {
        Self::with_config(config(), prepare)
    }

    fn with_config(config: ApiServerConfig, prepare: impl FnOnce(&mut Cluster)) -> Self {
        let (server, token, store) = (fake_api_server(), Arc::new(Mutex::new("own")), Arc::default());
        server.change(prepare);
        let (fake, current_token, sink): (_, _, Arc<Mutex<StoredPods>>) =
            (server.clone(), token.clone(), Arc::clone(&store));
        let (connect, facts) =
            (connect_with(move || client(&fake, &current_token.lock().unwrap())), config.facts.subscribe());
        let (status, source) = follow(config, connect, move |update| sink.lock().unwrap().apply(update));
        Self { server, token, store, status, facts, _source: JoinSet::from_iter([source]) }
    }

    fn store(&self) -> MutexGuard<'_, StoredPods> {
        self.store.lock().unwrap()
    }

    /// Returns the name of the pod with this UID in the store.
    fn name_of(&self, uid: &str) -> Option<String> {
        self.store().pods.get(uid).map(|pod| pod.name.to_string())
    }

    fn report(&self) -> Arc<ApiServerReport> {
        self.status.load_full()
    }

    /// Waits until `holds` returns `true`. Panics after ten minutes, with a message that contains `what`.
    async fn eventually(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let start = Instant::now();
        while !holds(self) {
            assert!(start.elapsed() < 600 * SECOND, "waited in vain for {what}; {:?}", self.report());
            sleep(Duration::from_millis(1) + start.elapsed() / 8).await;
        }
    }

    /// Waits until the source is connected and the store has the pods of the API server.
    async fn eventually_equal(&self) {
        let expected = expected::pods(&self.server.cluster());
        self.eventually("the pods of the API server in the store", |fixture| {
            let store = fixture.store();
            let pods = store.pods.iter().map(|(uid, pod)| (uid, &pod.pod));
            fixture.report().is_connected && store.has_set && pods.eq(&expected)
        })
        .await;
    }

    /// Waits until the source reports a problem that contains `text`.
    async fn eventually_problem(&self, text: &str) {
        self.eventually(&format!("a problem with {text:?}"), |fixture| {
            fixture.report().problem.as_ref().is_some_and(|problem| problem.contains(text))
        })
        .await;
    }
}
