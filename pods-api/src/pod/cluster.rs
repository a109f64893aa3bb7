//! What the source of the API server knows about the cluster, besides the pods.

use std::collections::BTreeSet;

use super::{Namespace, NodeUid};

/// The facts. The thread `apiserver` sends them on a watch channel, and the thread `http` reads them.
#[derive(Debug, Default)]
pub(crate) struct ClusterFacts {
    /// `None` until the source has read the Node.
    pub(crate) node_uid: Option<NodeUid>,
    /// The namespaces in which the API server has pods of this node, mirrors included. `None` before the first list.
    pub(crate) namespaces: Option<BTreeSet<Namespace>>,
    /// Whether the source gets no changes, so that the pods of this server may be stale.
    pub(crate) is_behind: bool,
}
