//! What the source of the API server knows about the cluster, besides the pods.

use imbl::OrdSet;
use tokio::sync::watch;

use super::{ClusterEpoch, ClusterIdentity, ClusterMatch, ClusterSign, Namespace, NodeUid};

/// The Node, the namespaces, and the state of the source. The thread `apiserver` sends this on a watch
/// channel, and the thread `http` reads it.
#[derive(Debug, Default)]
pub struct ClusterFacts {
    /// `None` until the source has read the Node. After `kubeadm reset`, it changes with the cluster.
    pub node_uid: Option<NodeUid>,
    /// The cluster of the source's last connection.
    pub cluster: ClusterIdentity,
    /// The namespaces in which the API server has pods of this node, mirrors included. `None` before the
    /// first list.
    pub namespaces: Option<OrdSet<Namespace>>,
    pub feed: PodFeed,
    /// The source has sent all changes of pods up to this resource version. 0 before the first list. Its
    /// changes wake no reader.
    pub pods_version: u64,
    /// How many attempts to watch have ended.
    pub attempts: u64,
    /// Whether the pods are still those that an earlier process has saved.
    pub has_only_saved_pods: bool,
}

impl ClusterFacts {
    /// The epoch of the watch of pods, if it is open at the cluster that has this checksum of CA
    /// certificates.
    pub(crate) fn watched_epoch(&self, authorities: u32) -> Option<ClusterEpoch> {
        let is_same = self.cluster.compare(&ClusterSign::Authorities(authorities)) == ClusterMatch::Same;
        (self.feed.is_watching() && is_same).then_some(self.cluster.epoch())
    }

    /// Waits until the source has read a Node that `known` lacks, and returns its UID. It is cancel safe.
    pub async fn other_node(facts: &mut watch::Receiver<Self>, known: &ClusterIdentity) -> NodeUid {
        let is_new =
            |uid: &NodeUid| known.compare(&ClusterSign::Node(Some(uid.clone()))) != ClusterMatch::Same;
        let changed = facts.wait_for(|facts| facts.node_uid.as_ref().is_some_and(is_new));
        let new = changed.await.ok().and_then(|facts| facts.node_uid.clone());
        let Some(new) = new else { return std::future::pending().await };
        new
    }
}

/// Whether the source gets the changes of pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodFeed {
    #[default]
    Current,
    /// The watch is open, but the API server has lost etcd. So no pod can change.
    Stalled,
    /// The first watch, or the one after a regular end, is not open yet.
    Connecting,
    /// The API server is unreachable or overloaded, or fails.
    Failed,
    /// The last attempt has failed for a reason that agents do not have, such as a missing ClusterRole.
    Rejected,
}

impl PodFeed {
    pub fn is_watching(self) -> bool {
        matches!(self, Self::Current | Self::Stalled)
    }
}
