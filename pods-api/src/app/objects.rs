//! Runs the cache of the Node and the namespaces, in tasks of the control thread.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::clients::DRAIN_TIMEOUT;
use super::kubernetes::TcpAddresses;
use super::node::LocalNode;
use crate::apiserver::HealthMonitor;
use crate::objects::ClusterObjects;
use crate::pod::ClusterFacts;

/// The cache, and its tasks once they have started. Dropping this ends them.
pub(super) struct ObjectTasks {
    objects: Arc<ClusterObjects>,
    /// `None` if neither a source nor the proxy uses the API server.
    api_server: Option<Arc<HealthMonitor>>,
    facts: watch::Receiver<ClusterFacts>,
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
            follower: JoinSet::new(),
            saver: JoinSet::new(),
            stop_saving: CancellationToken::new(),
        }
    }

    /// Starts the tasks. Call this when the state directory belongs to this server, so that they read what
    /// the server before it has saved last.
    pub(super) fn start(&mut self) {
        let Some(api_server) = self.api_server.clone() else { return };
        let objects = self.objects.clone();
        let facts = self.facts.clone();
        self.follower.spawn(async move { objects.follow(&api_server, facts).await });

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
