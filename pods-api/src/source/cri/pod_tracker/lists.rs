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
        self.facts.retain(|id, facts| self.owners.contains_key(id) || facts.known_since >= list.requested_at);
        self.last_list = Some(list.requested_at);
        self.drop_visible_changes();
        removed
    }

    fn enqueue_listed_pods(&mut self, list: &Listing, refresh: Duration) {
        let requested_at = list.requested_at;
        let (mut unchanged, reads_all) = (Vec::new(), std::mem::take(&mut self.is_starting_over));
        for (uid, listed) in &list.pods {
            let tracked = self.pods.entry(uid.clone()).or_default();
            let has_changed = tracked.apply_list(uid, listed, requested_at, &mut self.owners);
            match tracked.requested_at().filter(|_| !has_changed && !reads_all) {
                Some(read) if requested_at.duration_since(read) >= refresh / 2 => unchanged.push((read, uid)),
                Some(_) => {}
                None => tracked.enqueue(uid, ChangedPart::Anything, &mut self.queue),
            }
        }
        unchanged.sort_unstable();
        for (_, uid) in unchanged.into_iter().take(list.pods.len().div_ceil(REFRESH_SHARE)) {
            self.request_read(uid, ChangedPart::Settings);
        }
    }

    fn remove_missing_pods(&mut self, list: &Listing) -> Vec<ChangedPod> {
        let missing = self.pods.iter().filter(|(uid, tracked)| {
            !list.pods.contains_key(*uid) && !tracked.plan.is_newer_than(list.requested_at)
        });
        let missing: Vec<_> = missing.map(|(uid, _)| uid.clone()).collect();
        missing.into_iter().filter_map(|uid| self.remove(uid, list.requested_at)).collect()
    }

    /// Removes a pod that is not in a list.
    ///
    /// A read that is in progress may have started before that list. The pod therefore stays, without containers,
    /// until a later list, so that the result of such a read is recognized as older.
    fn remove(&mut self, uid: PodUid, requested_at: Instant) -> Option<ChangedPod> {
        let tracked = self.pods.get_mut(&uid)?;
        tracked.apply_list(&uid, &ListedPod::default(), requested_at, &mut self.owners);
        if tracked.pod.as_ref().is_some_and(RuntimePod::is_absent) && !tracked.needs_report {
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
