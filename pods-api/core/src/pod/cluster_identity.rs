//! Decides whether the node has joined another cluster. No I/O.
//!
//! After `kubeadm reset`, the same address can lead to another cluster, where resource versions, namespaces
//! and tokens of the former one mean nothing. Kubernetes has no ID of a cluster, and each part of the server
//! can read other signs of it. So each keeps a [`ClusterIdentity`], and all follow its one rule: the cluster
//! may be another one if a sign that was known has changed.
//!
//! | Who | Reads | In another cluster |
//! |---|---|---|
//! | `sources/apiserver` | The CA and the Node, on each connection | Lists the pods, and tells all others through [`ClusterFacts`](super::ClusterFacts) |
//! | `objects` | The Node or `kube-system`, in each list and before a watch resumes | Lists again, and forgets the deleted objects |
//! | `objects/pod_namespaces` | `kube-system`, with each read | Drops the answer |
//! | `kubernetes/tokens` | The Node, also that of the last run | Replaces the keys and the accepted tokens |
//!
//! So the server follows the node into its next cluster by itself. When the new cluster answers, the server
//! replaces the Node, the namespaces and the keys that verify tokens. Between the end of its watch at the
//! former cluster and that answer, clients get the old Node and namespaces with the state `OUTDATED`.

use std::mem::discriminant;

use super::{NamespaceUid, NodeUid};

/// Numbers the clusters that a [`ClusterIdentity`] has found, from 0. A new CA or a new Node object begins a
/// new epoch, although the cluster may be the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterEpoch(pub u64);

/// A value that is different in each cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterSign {
    /// The checksum of the CA certificates.
    Authorities(u32),
    /// The UID of the own Node. `None` if the cluster lacks it.
    Node(Option<NodeUid>),
    /// The UID of a namespace that lasts, which is `kube-system`. `None` if the cluster lacks it.
    Namespace(Option<NamespaceUid>),
}

/// Which cluster a sign is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterMatch {
    Same,
    Other,
    /// No sign of its kind is known.
    Unknown,
}

/// What is known of one cluster.
#[derive(Debug, Default)]
pub struct ClusterIdentity {
    epoch: ClusterEpoch,
    /// The last sign of each kind.
    signs: Vec<ClusterSign>,
}

impl ClusterIdentity {
    /// A cluster of which only this sign is known.
    pub fn of(sign: ClusterSign) -> Self {
        Self { signs: vec![sign], ..Self::default() }
    }

    /// The cluster that another identity has found in this epoch, without any sign.
    pub(crate) fn in_epoch(epoch: ClusterEpoch) -> Self {
        Self { epoch, ..Self::default() }
    }

    pub fn epoch(&self) -> ClusterEpoch {
        self.epoch
    }

    pub fn compare(&self, sign: &ClusterSign) -> ClusterMatch {
        match self.signs.iter().find(|known| discriminant(*known) == discriminant(sign)) {
            Some(known) if known == sign => ClusterMatch::Same,
            Some(_) => ClusterMatch::Other,
            None => ClusterMatch::Unknown,
        }
    }

    /// Records the signs of one connection or list. If they may be those of another cluster, begins the next
    /// epoch and returns `true`.
    pub fn observe(&mut self, signs: impl IntoIterator<Item = ClusterSign>) -> bool {
        let mut is_other = false;
        for sign in signs {
            is_other |= self.compare(&sign) == ClusterMatch::Other;
            self.learn(sign);
        }
        self.epoch.0 += u64::from(is_other);
        is_other
    }

    /// Records a sign that is certainly of this cluster, such as one from an event of an open watch.
    pub fn learn(&mut self, sign: ClusterSign) {
        self.signs.retain(|known| discriminant(known) != discriminant(&sign));
        self.signs.push(sign);
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterSign::{Authorities, Node};
    use super::*;

    fn node(uid: &str) -> ClusterSign {
        Node(Some(uid.into()))
    }

    #[test]
    fn only_a_change_of_a_known_sign_begins_an_epoch() {
        let mut cluster = ClusterIdentity::default();
        for (signs, epoch) in [
            (vec![Authorities(1)], 0),
            (vec![Authorities(1), node("a")], 0),
            // A connection on which the Node cannot be read.
            (vec![Authorities(1)], 0),
            (vec![Authorities(2), node("b")], 1),
            (vec![Authorities(3)], 2),
            (vec![Authorities(3), Node(None)], 3),
            (vec![Authorities(3), Node(None)], 3),
            (vec![Authorities(3), node("b")], 4),
        ] {
            let is_next = cluster.epoch() != ClusterEpoch(epoch);
            assert_eq!(cluster.observe(signs.clone()), is_next, "{signs:?}");
            assert_eq!(cluster.epoch(), ClusterEpoch(epoch), "{signs:?}");
        }
    }

    #[test]
    fn learned_sign_replaces_that_of_its_kind_in_the_same_epoch() {
        let mut cluster = ClusterIdentity::of(node("a"));
        cluster.learn(node("b"));
        assert_eq!(
            [node("a"), node("b"), Authorities(1)].map(|sign| cluster.compare(&sign)),
            [ClusterMatch::Other, ClusterMatch::Same, ClusterMatch::Unknown]
        );
        assert_eq!(cluster.epoch(), ClusterEpoch::default());
    }
}
