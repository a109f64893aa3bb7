//! Applies full lists of the runtime: finds the pods that have to be read, and those that are gone.

use std::time::{Duration, Instant};

use super::{ChangedPart, ChangedPod, InitialReads, PodTracker};
use crate::pod::PodUid;
use crate::pod::status::RuntimePod;
use crate::source::cri::client::{ListedPod, Listing};

/// Each list refreshes at most one in this many pods, so that the reads are spread over time.
pub(super) const REFRESH_SHARE: usize = 10;

impl PodTracker {
    /// Applies a full list: enqueues reads of the pods that have changed, and returns the pods that are gone.
    ///
    /// Some changes, such as those of images and limits, do not appear in lists. So every pod is also read about once
    /// per `refresh`, if there are at least [`REFRESH_SHARE`] lists in half that time.
    pub(in crate::source::cri) fn apply_list(
        &mut self,
        list: &Listing,
        refresh: Duration,
    ) -> Vec<ChangedPod> {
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

    /// Enqueues reads of the pods that are new or have changed, and of some that are due for a refresh.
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

    /// Removes the pods that the list lacks, unless their IDs are newer than the list. Returns those whose
    /// absence the store has to learn.
    fn remove_missing_pods(&mut self, list: &Listing) -> Vec<ChangedPod> {
        let missing_pods = self.pods.iter().filter(|(uid, tracked)| {
            !list.pods.contains_key(*uid) && !tracked.plan.is_newer_than(list.requested_at)
        });
        let missing_uids: Vec<_> = missing_pods.map(|(uid, _)| uid.clone()).collect();

        let mut removed = Vec::new();
        for uid in missing_uids {
            if let Some(absent) = self.remove(uid, list.requested_at) {
                removed.push(absent);
            }
        }
        removed
    }

    /// Removes a pod that is not in a list. Returns it as absent, unless the store knows that already.
    ///
    /// A read that is in progress may have started before that list. The pod therefore stays, without containers,
    /// until a later list, so that the result of such a read is recognized as older.
    fn remove(&mut self, uid: PodUid, requested_at: Instant) -> Option<ChangedPod> {
        let tracked = self.pods.get_mut(&uid)?;
        tracked.apply_list(&uid, &ListedPod::default(), requested_at, &mut self.owners);

        let was_absent = tracked.pod.as_ref().is_some_and(RuntimePod::is_absent);
        if was_absent && !tracked.needs_report {
            if !self.queue.is_reading(&uid) {
                self.pods.remove(&uid);
            }
            return None;
        }

        let absent = RuntimePod::absent(requested_at);
        tracked.needs_report = false;
        tracked.pod = Some(absent.clone());
        Some((uid, Some(absent)))
    }
}
