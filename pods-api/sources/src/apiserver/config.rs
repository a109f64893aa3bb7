//! The configuration of the API server source.

use std::sync::Arc;

use pods_api_core::apiserver::ApiUser;
use pods_api_core::pod::{ArcCell, ClusterFacts, NodeName, PodPool, Snapshot, Undecodable};
use pods_api_core::sizing::memory::ListLimit;
use pods_api_core::state::SavedPods;
use tokio::sync::watch;

use super::NodeReadinessLink;

/// Which pods the source watches, and where it reports.
#[derive(Debug, Clone)]
pub struct ApiServerConfig {
    /// The name of this node's Node object.
    pub node_name: NodeName,
    /// As whom the source reads the pods and the Node.
    pub identity: ApiUser,
    /// The pods that an earlier process saved.
    pub saved_pods: Option<SavedPods>,
    /// The served pods. A spec that they have needs no check.
    pub served: Arc<ArcCell<Snapshot>>,
    /// Shares the bytes of listed pods.
    pub pool: Arc<PodPool>,
    /// Where the source records the pods that it skips.
    pub undecodable: Arc<Undecodable>,
    /// A checksum of the CA certificates of the last client.
    pub authorities: Arc<ArcCell<u32>>,
    /// Where the source sends what it knows about the cluster.
    pub facts: watch::Sender<ClusterFacts>,
    /// `None` if the server runs no probes.
    pub node_readiness: Option<NodeReadinessLink>,
    /// The source keeps its pods if a list is larger.
    pub list_limit: ListLimit,
}

impl ApiServerConfig {
    /// Returns the default configuration.
    pub fn new(node_name: NodeName) -> Self {
        Self {
            node_name,
            identity: ApiUser::Own,
            saved_pods: None,
            served: Arc::default(),
            pool: Arc::default(),
            undecodable: Arc::default(),
            authorities: Arc::default(),
            facts: watch::Sender::default(),
            node_readiness: None,
            list_limit: ListLimit::default(),
        }
    }
}
