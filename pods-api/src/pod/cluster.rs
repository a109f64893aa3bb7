//! What the source of the API server knows about the cluster, besides the pods.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{Namespace, NodeUid};

/// The Node, the namespaces, and the state of the source. The thread `apiserver` sends this on a watch channel, and the thread `http` reads it.
#[derive(Debug, Default)]
pub(crate) struct ClusterFacts {
    /// `None` until the API server has answered.
    pub(crate) identity: Option<ClusterIdentity>,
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

/// What distinguishes a cluster from the one before `kubeadm reset`. Resource versions and tokens belong to one cluster.
///
/// A restart of the API server and a new client certificate change nothing here, so they cause no list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterIdentity {
    /// A checksum of the CA certificates in the credentials.
    pub(crate) authorities: u32,
    /// The UID of the Node. Empty if the cluster lacks the Node, and `None` if this server has never been able to ask.
    pub(crate) node_uid: Option<String>,
}

impl ClusterIdentity {
    /// Whether the two can be different clusters.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let uids = self.node_uid.as_ref().zip(other.node_uid.as_ref());
        self.authorities != other.authorities || uids.is_some_and(|(one, other)| one != other)
    }

    /// Waits until the source has another identity than `known`, and stores it there. Returns whether the cluster can be
    /// another one. It is cancel safe.
    pub(crate) async fn changed(facts: &mut watch::Receiver<ClusterFacts>, known: &mut Option<Self>) -> bool {
        let is_news = |new: &Self| {
            known
                .as_ref()
                .is_none_or(|old| old.contradicts(new) || (old.node_uid.is_none() && new.node_uid.is_some()))
        };
        let changed = facts.wait_for(|facts| facts.identity.as_ref().is_some_and(is_news));
        let new = changed.await.ok().and_then(|facts| facts.identity.clone());
        let Some(new) = new else { return std::future::pending().await };
        known.replace(new.clone()).is_some_and(|old| old.contradicts(&new))
    }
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
