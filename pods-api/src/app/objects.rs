//! Runs the cache of the Node and the namespaces, in tasks of the control thread. Reports its problems.

use std::sync::Arc;

use pods_api_core::apiserver::HealthMonitor;
use pods_api_core::objects::pod_namespaces::PodSources;
use pods_api_core::objects::{ClusterObjects, ObjectKind};
use pods_api_core::pod::{ArcCell, ClusterFacts, NodeName};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_core::watch::MetadataHub;
use pods_api_process::supervisor::supervised;
use pods_api_proto::podsapi::v1::kind_status::State;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::clients::DRAIN_TIMEOUT;
use super::kubernetes::TcpAddresses;
use super::memory::list_limit;
use super::node::LocalNode;
use super::pipeline::Pipeline;

/// The cache, and its tasks once they have started. Dropping this ends them.
pub(super) struct ObjectTasks {
    objects: Arc<ClusterObjects>,
    /// `None` if neither a source nor the proxy uses the API server.
    api_server: Option<Arc<HealthMonitor>>,
    facts: watch::Receiver<ClusterFacts>,
    /// The name of the own Node, and the checksum of the source's CA certificates. `None` if the API server is
    /// no source, so that only the proxy uses the cache.
    source: Option<(NodeName, Arc<ArcCell<u32>>)>,
    follower: JoinSet<()>,
    saver: JoinSet<()>,
    stop_saving: CancellationToken,
}

impl ObjectTasks {
    pub(super) fn new(node: &LocalNode, addresses: &TcpAddresses) -> Self {
        // The proxy and the cache share their health checks.
        let api_server = match &addresses.proxy {
            Some(proxy) => Some(proxy.api_server.clone()),
            None => node.api_server.clone().map(|access| access.monitor()),
        };
        Self {
            objects: node.objects.clone(),
            api_server,
            facts: node.facts.subscribe(),
            source: node.api_server.as_ref().map(|access| (node.name.clone(), access.authorities.clone())),
            follower: JoinSet::new(),
            saver: JoinSet::new(),
            stop_saving: CancellationToken::new(),
        }
    }

    /// Starts the tasks. Call this before the first client is accepted, but only when the state directory
    /// belongs to this server, so that they find what the server before it has saved last.
    pub(super) fn start(&mut self, pipeline: &Pipeline) {
        let Some(api_server) = self.api_server.clone() else { return };
        let objects = self.objects.clone();
        let facts = self.facts.clone();
        let pods = pipeline.store.snapshots();
        let store = pipeline.store.clone();
        let limit = list_limit(pipeline.memory.clone()).of_namespaces(move || store.load().held_bytes());

        self.follower.spawn(pipeline.lists.follow(objects.clone()));
        if let Some((node, authorities)) = self.source.clone() {
            let sources = PodSources {
                pods: pods.clone(),
                facts: facts.clone(),
                api_server: api_server.clone(),
                authorities,
                limit: limit.clone(),
            };
            let hub = pipeline.hub.clone();
            hub.metadata().set_source(objects.clone(), node);
            self.follower.spawn(async move {
                let hub = hub.metadata();
                tokio::join!(
                    hub.relay(),
                    supervised("namespaces of pods", hub.decide_pod_namespaces(sources))
                );
            });
        }
        self.follower.spawn(async move { objects.follow(&api_server, facts, &pods, limit).await });

        let objects = self.objects.clone();
        let stop = self.stop_saving.clone().cancelled_owned();
        self.saver.spawn(async move { objects.keep_saved(stop).await });
    }

    /// Saves the objects a last time. A disk that hangs delays this only for a while.
    pub(super) async fn finish_saving(&mut self) {
        self.stop_saving.cancel();
        let _ = timeout(DRAIN_TIMEOUT, self.saver.join_next()).await;
        self.saver.shutdown().await;
    }
}

/// Returns the check `metadata`, if a client wants namespaces or the Node. It is degraded while the server
/// cannot get a kind that is wanted.
pub(super) fn check(hub: &MetadataHub) -> Option<ReadinessCheck> {
    let mut state = CheckState::Ok;
    let mut lines = Vec::new();
    for (kind, status) in hub.wanted() {
        let subject = match kind {
            ObjectKind::Node => "the Node is",
            ObjectKind::Namespace => "the namespaces are",
        };
        let reason = &status.reason;
        lines.push(match status.state() {
            State::Current => format!("{subject} current"),
            State::Outdated => format!("{subject} possibly outdated: {reason}"),
            _ => format!("{subject} not known: {reason}"),
        });
        if status.state() != State::Current {
            state = CheckState::Degraded;
        }
    }
    if let Some(problem) = hub.read_problem() {
        lines.push(format!("the namespaces of new pods are not known yet: {problem}"));
        state = CheckState::Degraded;
    }
    if lines.is_empty() {
        return None;
    }
    Some(ReadinessCheck { name: "metadata".to_owned(), state, detail: lines.join("\n    ") })
}
