//! What the Node says about its kubelet, and when that is worth a request.
//!
//! The node controller marks only the pods that were ready, and a mark can outlast its cause. So only the Node shows
//! whether the kubelet is cut off. The server may get its Node but not watch it, so the source `apiserver` polls it, for
//! as long as the [`OutageReport`](super::OutageReport) asks for that.

use std::collections::BTreeSet;

use crate::pod::PodUid;

/// The Node's condition `Ready`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NodeReadiness {
    /// The last request has failed, the Node lacks the condition, or the probes are turned off.
    #[default]
    Unread,
    /// `True` or `False`, which only the kubelet writes.
    Reported,
    /// `Unknown`: the node controller does not hear from the kubelet.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct NodeEvidence {
    pub(super) readiness: NodeReadiness,
    /// The unfinished pods that are not ready in the API server. If the kubelet is cut off, all pods are among them.
    unready_pods: BTreeSet<PodUid>,
}

impl NodeEvidence {
    pub(super) fn set_unready(&mut self, uid: &PodUid, is_unready: bool) {
        if is_unready {
            self.unready_pods.insert(uid.clone());
        } else {
            self.unready_pods.remove(uid);
        }
    }

    /// Whether the kubelet may have been cut off, or may have come back.
    pub(super) fn may_change(&self) -> bool {
        !self.unready_pods.is_empty() || self.readiness == NodeReadiness::Unknown
    }
}
