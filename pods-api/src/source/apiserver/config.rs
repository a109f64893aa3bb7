//! The configuration of the API server source.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::pod::{ArcCell, ClusterFacts, NodeName, Snapshot, Undecodable};
use crate::state::SavedPods;

/// Which pods the source watches, and how long it waits.
#[derive(Debug, Clone)]
pub(crate) struct ApiServerConfig {
    /// The name of this node's Node object.
    pub node_name: NodeName,
    /// How long the source waits before it connects again after the first failure. Each further failure doubles the
    /// delay.
    pub first_delay: Duration,
    /// The longest delay between two attempts to connect.
    pub max_delay: Duration,
    /// How long the source waits for a response, and then for each further piece of its body. A streaming list must be
    /// complete within this time.
    pub response_timeout: Duration,
    /// How long a watch may be silent before the source opens a new one with a new list.
    ///
    /// The API server sends a bookmark each minute, but after a restart only once a pod of the cluster has changed. The
    /// default leaves time for a late bookmark.
    pub silence_limit: Duration,
    /// How long a watch may be silent before the source asks whether the API server works.
    pub ping_interval: Duration,
    /// How long the source waits for that response. Then it connects again.
    pub ping_timeout: Duration,
    /// The page size of lists from servers without streaming lists.
    pub page_size: u32,
    /// How long to wait for the first list before serving [`ApiServerConfig::saved_pods`].
    pub first_list_timeout: Duration,
    /// The pods that an earlier process saved.
    pub saved_pods: Option<SavedPods>,
    /// The served pods. A spec that they have needs no check.
    pub served: Arc<ArcCell<Snapshot>>,
    /// Where the source records the pods that it skips.
    pub undecodable: Arc<Undecodable>,
    /// Where the source sends what it knows about the cluster.
    pub facts: watch::Sender<ClusterFacts>,
}

impl ApiServerConfig {
    /// Returns the default configuration.
    pub(crate) fn new(node_name: NodeName) -> Self {
        Self {
            node_name,
            first_delay: Duration::from_millis(800),
            max_delay: Duration::from_secs(30),
            response_timeout: Duration::from_secs(30),
            silence_limit: Duration::from_secs(150),
            ping_interval: Duration::from_secs(30),
            ping_timeout: Duration::from_secs(15),
            page_size: 500,
            first_list_timeout: Duration::from_secs(1),
            saved_pods: None,
            served: Arc::default(),
            undecodable: Arc::default(),
            facts: watch::Sender::default(),
        }
    }
}
