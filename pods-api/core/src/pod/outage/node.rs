//! What the Node says about its kubelet, and when that is worth a request.
//!
//! The node controller marks only the pods that were ready, and a mark can outlast its cause. So only the
//! Node shows whether the kubelet is cut off. The server may get its Node but not watch it, so the source
//! `apiserver` polls it, for as long as the [`OutageReport`](super::OutageReport) asks for that.
//!
//! It gets the Node about every ten seconds while the API server shows a sign that the kubelet is cut off:
//! the node controller has marked a pod as not ready, or no pod of the node is ready.

use std::collections::BTreeMap;

use crate::pod::PodUid;

/// The Node's condition `Ready`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NodeReadiness {
    /// The last request has failed, the Node lacks the condition, or the probes are turned off.
    #[default]
    Unread,
    /// `True` or `False`, which only the kubelet writes.
    Reported,
    /// `Unknown`: the node controller does not hear from the kubelet.
    Unknown,
}

/// The condition `Ready` of an unfinished pod in the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WrittenReadiness {
    Ready,
    /// The kubelet has written `False`, or nothing yet.
    Unready,
    /// The node controller has written `False`.
    Marked,
}

#[derive(Debug, Default)]
pub(super) struct NodeEvidence {
    pub(super) readiness: NodeReadiness,
    pods: BTreeMap<PodUid, WrittenReadiness>,
    /// How many of `pods` have each readiness, by its number.
    counts: [usize; 3],
}

impl NodeEvidence {
    /// Records the readiness of a pod. `None` if the pod says nothing about the kubelet.
    pub(super) fn set_pod(&mut self, uid: &PodUid, readiness: Option<WrittenReadiness>) {
        let before = match readiness {
            Some(readiness) => self.pods.insert(uid.clone(), readiness),
            None => self.pods.remove(uid),
        };
        if let Some(before) = before {
            self.counts[before as usize] -= 1;
        }
        if let Some(readiness) = readiness {
            self.counts[readiness as usize] += 1;
        }
    }

    /// Whether the kubelet may have been cut off, or may have come back.
    ///
    /// If the node was `Ready`, the node controller marks all its ready pods. So a healthy node with a pod in
    /// a crash loop needs no requests. If the node was `NotReady` already, no pod gets a mark, and only the
    /// read of the Node at each renewal of the watch shows the change.
    pub(super) fn may_change(&self) -> bool {
        let has = |readiness: WrittenReadiness| self.counts[readiness as usize] > 0;
        let has_only_unready_pods = has(WrittenReadiness::Unready) && !has(WrittenReadiness::Ready);
        self.readiness == NodeReadiness::Unknown || has(WrittenReadiness::Marked) || has_only_unready_pods
    }
}

#[cfg(test)]
mod tests {
    use super::WrittenReadiness::{Marked, Ready, Unready};
    use super::*;

    #[test]
    fn unready_pod_beside_a_ready_one_needs_no_request() {
        let mut node = NodeEvidence::default();
        node.set_pod(&"crashes".into(), Some(Unready));
        for (other, is_polled) in
            [(Some(Ready), false), (Some(Marked), true), (Some(Ready), false), (None, true)]
        {
            node.set_pod(&"other".into(), other);
            assert_eq!(node.may_change(), is_polled, "{other:?}");
        }
    }
}
