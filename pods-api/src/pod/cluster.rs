//! What the source of the API server knows about the cluster, besides the pods.

use std::collections::BTreeSet;

use super::{Namespace, NodeUid};

/// The Node, the namespaces, and the state of the source. The thread `apiserver` sends this on a watch channel, and the thread `http` reads it.
#[derive(Debug, Default)]
pub(crate) struct ClusterFacts {
    /// `None` until the source has read the Node.
    pub(crate) node_uid: Option<NodeUid>,
    /// The namespaces in which the API server has pods of this node, mirrors included. `None` before the first list.
    pub(crate) namespaces: Option<BTreeSet<Namespace>>,
    pub(crate) feed: PodFeed,
    /// The source has sent all changes of pods up to this resource version. 0 before the first list. Its changes wake no reader.
    pub(crate) pods_version: u64,
    /// How many attempts to watch have ended.
    pub(crate) attempts: u64,
    /// Whether the pods are still those that an earlier process has saved.
    pub(crate) has_only_saved_pods: bool,
}

/// Whether the source gets the changes of pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PodFeed {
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
    pub(crate) fn is_watching(self) -> bool {
        matches!(self, Self::Current | Self::Stalled)
    }
}
