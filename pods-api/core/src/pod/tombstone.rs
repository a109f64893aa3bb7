//! Pods that have left, which Lookup and new caches still find for a while.
//!
//! A log shipper looks up a pod's metadata after the pod is gone. Tombstones expire after the time in the
//! store's configuration. Beyond [`MAX_TOMBSTONES`] or 32 MiB, the oldest are dropped earlier. Only
//! the store's thread changes them, and they are never saved. But a saved pod that has gone while no server ran
//! gets one, if the cluster is still the same.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imbl::OrdMap;

use super::id::{Namespace, PodName, PodUid, Revision};
use super::index::Index;
use super::record::Record;

/// The maximum number of tombstones.
pub(crate) const MAX_TOMBSTONES: usize = 4096;
const _: () = assert!(MAX_TOMBSTONES >= 2 * crate::sizing::supported_node::PODS);

/// The most bytes that the records of all tombstones may hold.
const MAX_BYTES: usize = 32 << 20;

/// A pod that has left.
#[derive(Debug, Clone)]
pub struct Tombstone {
    /// Its last state.
    pub record: Arc<Record>,
    /// The revision of its DELETED event.
    pub deleted: Revision,
    /// When it left, on the monotonic clock.
    pub left: Instant,
}

/// Tombstones by UID, name and address.
#[derive(Debug, Clone, Default)]
pub struct Tombstones {
    by_uid: OrdMap<PodUid, Tombstone>,
    pub(super) index: Index,
    /// The pods by the revisions of their DELETED events, which is the order in which they left.
    by_revision: OrdMap<Revision, PodUid>,
    held_bytes: usize,
}

impl Tombstones {
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Their number.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.by_uid.len()
    }

    /// The tombstone of the pod with this UID.
    pub fn get(&self, uid: &str) -> Option<&Tombstone> {
        self.by_uid.get(uid)
    }

    /// All tombstones, in UID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Tombstone> {
        self.by_uid.values()
    }

    /// The tombstones of the pods that were deleted after a revision, the oldest first.
    pub(crate) fn after(&self, revision: Revision) -> impl Iterator<Item = &Tombstone> {
        let later = self.by_revision.range((Bound::Excluded(revision), Bound::Unbounded));
        later.filter_map(|(_, uid)| self.by_uid.get(uid))
    }

    /// Whether a namespace has a tombstone.
    pub(crate) fn has_any_in(&self, namespace: &Namespace) -> bool {
        self.index.in_namespace(namespace).next().is_some()
    }

    /// Whether a pod that was deleted up to this revision still has its tombstone.
    pub(crate) fn has_any_until(&self, revision: Revision) -> bool {
        self.by_revision.get_min().is_some_and(|(oldest, _)| *oldest <= revision)
    }

    /// The tombstones of pods with this name.
    pub fn by_name<'a>(
        &'a self,
        namespace: &Namespace,
        name: &PodName,
    ) -> impl Iterator<Item = &'a Tombstone> {
        self.index.by_name(namespace, name).filter_map(|uid| self.by_uid.get(uid))
    }

    /// The tombstones of pods with this address.
    pub fn by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &Tombstone> {
        self.index.by_ip(ip).filter_map(|uid| self.by_uid.get(uid))
    }

    /// Adds a pod that has just left. Returns the pods that have made room for it.
    pub(super) fn insert(&mut self, tombstone: Tombstone) -> Vec<PodUid> {
        let uid = tombstone.record.uid().clone();
        self.remove(&uid);
        self.held_bytes += tombstone.record.held_bytes();
        self.index.replace(None, &tombstone.record);
        self.by_revision.insert(tombstone.deleted, uid.clone());
        self.by_uid.insert(uid, tombstone);

        let mut evicted = Vec::new();
        while self.len() > MAX_TOMBSTONES || self.held_bytes > MAX_BYTES {
            let Some(oldest) = self.remove_oldest() else { break };
            evicted.push(oldest);
        }
        evicted
    }

    /// Removes the tombstone of a pod that has come back.
    pub(super) fn remove(&mut self, uid: &PodUid) {
        if let Some(old) = self.by_uid.remove(uid) {
            self.held_bytes -= old.record.held_bytes();
            self.index.remove(&old.record);
            self.by_revision.remove(&old.deleted);
        }
    }

    /// Removes the tombstones that are at least `keep` old. Returns their pods.
    pub(super) fn expire(&mut self, now: Instant, keep: Duration) -> Vec<PodUid> {
        let mut expired = Vec::new();
        while self.oldest().is_some_and(|left| now.saturating_duration_since(left) >= keep) {
            expired.extend(self.remove_oldest());
        }
        expired
    }

    /// When the oldest tombstone's pod left.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let (_, uid) = self.by_revision.get_min()?;
        self.by_uid.get(uid).map(|tombstone| tombstone.left)
    }

    fn remove_oldest(&mut self) -> Option<PodUid> {
        let (_, uid) = self.by_revision.get_min().cloned()?;
        self.remove(&uid);
        Some(uid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    fn tombstone(uid: &str, deleted: u64, left: Instant) -> Tombstone {
        let record = record_of(&PodSketch::new(uid).source_pod(), 1);
        Tombstone { record, deleted: Revision(deleted), left }
    }

    #[test]
    fn tombstone_expires_after_its_time_and_not_before() {
        let (start, keep) = (Instant::now(), Duration::from_secs(60));
        let mut tombstones = Tombstones::default();
        tombstones.insert(tombstone("a", 1, start));
        tombstones.insert(tombstone("b", 2, start + Duration::from_secs(30)));
        assert_eq!(tombstones.expire(start + Duration::from_secs(59), keep), []);
        assert_eq!(tombstones.expire(start + keep, keep), ["a".into()]);
        assert!(tombstones.get("a").is_none() && tombstones.get("b").is_some());
        assert_eq!(tombstones.expire(start + Duration::from_secs(90), keep), ["b".into()]);
        assert_eq!((tombstones.len(), tombstones.held_bytes()), (0, 0));
    }

    #[test]
    fn pod_that_leaves_twice_is_kept_from_the_second_time() {
        let (start, keep) = (Instant::now(), Duration::from_secs(60));
        let mut tombstones = Tombstones::default();
        tombstones.insert(tombstone("a", 1, start));
        tombstones.remove(&"a".into());
        tombstones.insert(tombstone("a", 5, start + Duration::from_secs(50)));
        tombstones.expire(start + Duration::from_secs(100), keep);
        assert_eq!(tombstones.get("a").map(|tombstone| tombstone.deleted), Some(Revision(5)));
    }

    #[test]
    fn large_pod_evicts_as_many_old_ones_as_it_needs() {
        let mut tombstones = Tombstones::default();
        let mut insert = |uid, deleted, mebibytes: usize| {
            let record = record_of(&PodSketch::new(uid).padding(mebibytes << 20).source_pod(), 1);
            tombstones.insert(Tombstone { record, deleted: Revision(deleted), left: Instant::now() })
        };
        for (uid, deleted) in [("c", 1), ("b", 2), ("a", 3)] {
            assert_eq!(insert(uid, deleted, 10), []);
        }
        assert_eq!(insert("d", 4, 15), ["c".into(), "b".into()]);
        assert!(tombstones.held_bytes() <= MAX_BYTES);
    }

    #[test]
    fn number_of_tombstones_is_bounded() {
        let start = Instant::now();
        let mut tombstones = Tombstones::default();
        for number in 0..=MAX_TOMBSTONES as u64 {
            tombstones.insert(tombstone(&number.to_string(), number, start));
        }
        assert_eq!(tombstones.len(), MAX_TOMBSTONES);
        assert!(tombstones.get("0").is_none() && tombstones.get("1").is_some());
    }
}
