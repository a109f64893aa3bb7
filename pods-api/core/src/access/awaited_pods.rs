//! The pods in which root waits until the server has received them, because an entry may apply to them. No
//! I/O.
//!
//! Root must not wait for a pod that cannot arrive. That is so for all pods of the cluster while the server
//! has neither credentials nor a kubelet to ask, except for those that it has saved.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;

use crate::pod::{PodChange, PodUid, Snapshot};

/// By default, these are all pods that the API server can have. The threads that serve clients read them.
#[derive(Debug, Default)]
pub struct AwaitedPods {
    /// The server's own pod. There, `doctor` must work when no list succeeds. In a node that runs in a pod,
    /// every process seems to be in that pod, which never arrives.
    own: OnceLock<PodUid>,
    /// `Some` while no other pods than these can arrive. It is set at the start, and the store's thread
    /// clears it.
    only: ArcSwapOption<HashSet<PodUid>>,
}

impl AwaitedPods {
    pub fn set_own(&self, pod: PodUid) {
        self.own.get_or_init(|| pod);
    }

    /// Records that no source can deliver the pods of the cluster, so that only the saved ones can arrive.
    pub fn limit_to(&self, saved: HashSet<PodUid>) {
        self.only.store(Some(Arc::new(saved)));
    }

    /// Ends that limit if a publication shows that a source delivers after all, as when the node has joined a
    /// cluster. Returns whether it has ended now.
    pub fn end_limit_if_delivered(&self, pods: &Snapshot, changes: &[Arc<PodChange>]) -> bool {
        let only = self.only.load();
        let Some(saved) = &*only else { return false };

        let has_api_server_listed = pods.origins.epoch().is_some();
        let mut changed = changes.iter().map(|change| change.record());
        let is_delivered =
            has_api_server_listed || changed.any(|pod| !saved.contains(pod.uid()) && !pod.is_static());
        if is_delivered {
            self.only.store(None);
        }
        is_delivered
    }

    pub(super) fn contains(&self, uid: &PodUid) -> bool {
        // The API server gives each pod a UUID. Only the kubelet makes such a hash, for a static pod.
        let is_static = uid.as_str().len() == 32 && uid.as_str().bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_static || self.own.get() == Some(uid) {
            return false;
        }
        self.only.load().as_ref().is_none_or(|saved| saved.contains(uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    #[test]
    fn limit_ends_with_the_first_pod_that_was_not_saved() {
        let awaited = AwaitedPods::default();
        awaited.limit_to(HashSet::from(["saved".into()]));
        let add = |uid: &str| {
            let change = PodChange::added(record_of(&PodSketch::new(uid).source_pod(), 1), 0);
            awaited.end_limit_if_delivered(&Snapshot::default(), &[Arc::new(change)])
        };

        assert!(!add("saved"));
        assert!(awaited.contains(&"saved".into()) && !awaited.contains(&"new".into()));
        assert!(add("from-kubelet"));
        assert!(awaited.contains(&"new".into()));
        assert!(!add("next"), "it ends only once");
    }
}
