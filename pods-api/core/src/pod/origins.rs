//! Which pods are known to be of the cluster that the API server belongs to. The store's thread changes this.
//!
//! A node can join another cluster while the server runs, or between two runs. The store then still has pods
//! of the former cluster: deleted ones, saved ones, and those whose containers run. What the new API server
//! says about a namespace does not apply to them. So a pod counts only if the first list of the cluster has
//! it, or if it comes later.

use std::collections::HashSet;

use imbl::OrdSet;

use super::cluster_identity::ClusterEpoch;
use super::id::PodUid;
use super::update::SourcePod;

/// The origin of the pods of one snapshot.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodOrigins {
    epoch: ClusterEpoch,
    /// Whether the API server has listed the pods in this epoch.
    has_list: bool,
    /// The pods that were there before that list, and that the API server has not reported since.
    unlisted: OrdSet<PodUid>,
}

impl PodOrigins {
    /// The epoch of the pods. `None` until its first list.
    pub(crate) fn epoch(&self) -> Option<ClusterEpoch> {
        self.has_list.then_some(self.epoch)
    }

    /// Whether a pod is of the cluster of [`PodOrigins::epoch`].
    pub(crate) fn is_of_cluster(&self, pod: &PodUid) -> bool {
        self.has_list && !self.unlisted.contains(pod)
    }

    pub(super) fn new(epoch: ClusterEpoch) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// Records the first list of the epoch. `earlier` are all pods that the store knew before it.
    pub(super) fn record_first_list(&mut self, listed: &[SourcePod], earlier: impl Iterator<Item = PodUid>) {
        let listed: HashSet<_> = listed.iter().map(|pod| &pod.uid).collect();
        self.unlisted = earlier.filter(|pod| !listed.contains(pod)).collect();
        self.has_list = true;
    }

    pub(super) fn is_unlisted(&self, pod: &PodUid) -> bool {
        self.unlisted.contains(pod)
    }

    /// Forgets that the first list lacked a pod, because the API server has reported it or the store has
    /// forgotten it.
    pub(super) fn remove(&mut self, pod: &PodUid) {
        self.unlisted.remove(pod);
    }
}
