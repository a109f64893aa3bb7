//! Applies full lists of the runtime: finds the pods that have to be read, and those that are gone.

use std::time::{Duration, Instant};

use pods_api_core::pod::PodUid;
use pods_api_core::pod::status::RuntimePod;

use super::{ChangedPart, ChangedPod, InitialReads, PodTracker};
use crate::cri::client::{ListedPod, Listing};

/// Each list refreshes at most one in this many pods, so that the reads are spread over time.
pub(super) const REFRESH_SHARE: usize = 10;

impl PodTracker {
    /// Applies a full list: enqueues reads of the pods that have changed, and returns the pods that are gone.
    ///
    /// Some changes, such as those of images and limits, do not appear in lists. So every pod is also read
    /// about once per `refresh`, if there are at least [`REFRESH_SHARE`] lists in half that time.
    pub(in crate::cri) fn apply_list(&mut self, list: &Listing, refresh: Duration) -> Vec<ChangedPod> {
        self.enqueue_listed_pods(list, refresh);
        match &mut self.initial_reads {
            InitialReads::NotListed => {
                self.initial_reads = InitialReads::Pending(list.pods.keys().cloned().collect());
            }
            // A pod that has been removed is not read any more.
            InitialReads::Pending(uids) => uids.retain(|uid| list.pods.contains_key(uid)),
            InitialReads::Done => {}
        }

        let removed = self.remove_missing_pods(list);
        // Facts about a container without a pod stay only if the list may be too old to have the container.
        self.facts.retain(|id, facts| self.owners.contains_key(id) || facts.known_since >= list.requested_at);
        self.last_list = Some(list.requested_at);
        self.drop_visible_changes();
        removed
    }

    /// Enqueues a read of each pod of a full list that has changed or has never been read. The first list of
    /// a new connection causes a read of every pod.
    ///
    /// A list does not show changes of images and limits. So this also enqueues a few unchanged pods that
    /// have not been read for half of the interval `refresh`.
    fn enqueue_listed_pods(&mut self, list: &Listing, refresh: Duration) {
        let reads_all = std::mem::take(&mut self.is_starting_over);
        let mut due_for_refresh = Vec::new();
        for (uid, listed) in &list.pods {
            let tracked = self.pods.entry(uid.clone()).or_default();
            let has_changed = tracked.apply_list(uid, listed, list.requested_at, &mut self.owners);
            let last_read = tracked.requested_at();
            if reads_all || has_changed || last_read.is_none() {
                tracked.enqueue(uid, ChangedPart::Anything, &mut self.queue);
            } else if let Some(read_at) = last_read
                && list.requested_at.duration_since(read_at) >= refresh / 2
            {
                due_for_refresh.push((read_at, uid));
            }
        }

        // Refresh the pods with the oldest reads. Later lists refresh the others.
        due_for_refresh.sort_unstable();
        let max_refreshes = list.pods.len().div_ceil(REFRESH_SHARE);
        for (_, uid) in due_for_refresh.into_iter().take(max_refreshes) {
            self.request_read(uid, ChangedPart::Settings);
        }
    }

    /// Calls [`Self::apply_absence`] for each pod that the list lacks, unless the IDs of the pod are newer
    /// than the list. Returns the pods whose absence the store has to learn.
    fn remove_missing_pods(&mut self, list: &Listing) -> Vec<ChangedPod> {
        let missing_pods = self.pods.iter().filter(|(uid, tracked)| {
            !list.pods.contains_key(*uid) && !tracked.plan.is_newer_than(list.requested_at)
        });
        let missing_uids: Vec<_> = missing_pods.map(|(uid, _)| uid.clone()).collect();

        let mut removed = Vec::new();
        for uid in missing_uids {
            if let Some(absent) = self.apply_absence(&uid, list.requested_at) {
                // The pod has a state, which is empty. `None` would mean that its reads have failed.
                removed.push((uid, Some(absent)));
            }
        }
        removed
    }

    /// Handles a tracked pod that is missing in the full list which was requested at `requested_at`.
    ///
    /// Such a pod leaves the tracker in two steps, each in a call for another list:
    ///
    /// 1. The first list without the pod replaces its state by an absent one, which has no sandboxes and no
    ///    containers. The call returns that state, for the store.
    /// 2. A later list without the pod makes the tracker forget it. The call returns `None`.
    ///
    /// Suppose that a read of the pod began before the first list, and ends after it. The time in the absent
    /// state shows that the result of this read is older, so the result cannot bring the pod back.
    fn apply_absence(&mut self, uid: &PodUid, requested_at: Instant) -> Option<RuntimePod> {
        let tracked = self.pods.get_mut(uid)?;
        let was_absent_before = tracked.pod.as_ref().is_some_and(RuntimePod::is_absent);

        // In both steps, forget the IDs of the pod's containers and sandboxes.
        tracked.apply_list(uid, &ListedPod::default(), requested_at, &mut self.owners);

        // Step 1. It is repeated if the store has asked for the pod's state again.
        if !was_absent_before || tracked.needs_report {
            let absent = RuntimePod::absent(requested_at);
            tracked.needs_report = false;
            tracked.pod = Some(absent.clone());
            return Some(absent);
        }

        // Step 2. While a read of the pod is in progress, this is left to a later list.
        if !self.queue.is_reading(uid) {
            self.pods.remove(uid);
        }
        None
    }
}
