//! The last pods that the API server or the kubelet has dropped.
//!
//! One of the two can be so far behind that it reports a pod for the first time after the other one has dropped it.

use std::collections::VecDeque;

use crate::pod::id::PodUid;
use crate::pod::update::SourceId;
use crate::util::supported_node;

/// As many pods as a node runs at once. If a source is even further behind, a pod returns until that source drops it.
const MAX_PODS: usize = supported_node::PODS;

/// Each pod with the source that dropped it, oldest first.
#[derive(Debug, Default)]
pub(super) struct DroppedPods(VecDeque<(PodUid, SourceId)>);

impl DroppedPods {
    pub(super) fn insert(&mut self, uid: PodUid, source: SourceId) {
        if self.0.len() == MAX_PODS {
            self.0.pop_front();
        }
        self.0.push_back((uid, source));
    }

    /// Forgets a pod. Returns the source that dropped it.
    pub(super) fn take(&mut self, uid: &PodUid) -> Option<SourceId> {
        let index = self.0.iter().position(|(dropped, _)| dropped == uid)?;
        self.0.remove(index).map(|(_, source)| source)
    }
}
