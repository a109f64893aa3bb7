//! The last pods that the API server or the kubelet has dropped.
//!
//! One of the two can be so far behind that it reports a pod for the first time after the other one has
//! dropped it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use crate::pod::id::PodUid;
use crate::pod::update::SourceId;

/// At least this many pods are remembered. It is the default number of finished pods that a cluster keeps,
/// which can all be on one node and be deleted at once. If a source is even further behind, a pod returns
/// until that source drops it.
const MIN_PODS: usize = 12_500;

/// The source that dropped each pod. The keys are hashes of the UIDs, which need a fifth of the memory.
#[derive(Debug, Default)]
pub(super) struct DroppedPods {
    hasher: RandomState,
    /// Replaces `older` when it has [`MIN_PODS`].
    newer: HashMap<u64, SourceId>,
    older: HashMap<u64, SourceId>,
}

impl DroppedPods {
    pub(super) fn insert(&mut self, uid: &PodUid, source: SourceId) {
        if self.newer.len() == MIN_PODS {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(self.hasher.hash_one(uid), source);
    }

    /// Forgets a pod. Returns the source that dropped it.
    pub(super) fn take(&mut self, uid: &PodUid) -> Option<SourceId> {
        let key = self.hasher.hash_one(uid);
        let newer = self.newer.remove(&key);
        let older = self.older.remove(&key);
        newer.or(older)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_pods_are_remembered_and_memory_is_bounded() {
        let uid = |number: usize| PodUid::from(&*number.to_string());
        let mut dropped = DroppedPods::default();
        let count = 2 * MIN_PODS + 1;
        for number in 0..count {
            dropped.insert(&uid(number), SourceId::ApiServer);
        }

        assert_eq!(dropped.take(&uid(0)), None);
        for number in count - MIN_PODS..count {
            assert_eq!(dropped.take(&uid(number)), Some(SourceId::ApiServer), "{number}");
            assert_eq!(dropped.take(&uid(number)), None, "{number}");
        }
    }
}
