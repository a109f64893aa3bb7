//! Some neighbouring pods, and their part of the encoded ListPodsResponse.
//!
//! After a change of one pod, only its chunk of the list is encoded again. Published chunks are immutable:
//! the store's thread changes a copy.
//!
//! Smaller chunks would make it slow to collect and send a list. Larger ones would take long to encode after
//! each change. If two readers list a new chunk at the same time, both encode it, and neither waits.

use std::sync::Arc;

use bytes::Bytes;
use pods_api_base::net::pages::{MIN_SEALED_BYTES, concat_in_pages};
use pods_api_base::util::cache_budget::CacheBudget;

use super::chunk_pages::{PageCache, PageLayout, PagedPods};
use super::id::UidPrefix;
use super::idle::IdleCountdown;
use super::list::{ListBuilder, encode};
use super::mask_cache::MaskCache;
use super::record::Record;

/// The maximum number of pods in a chunk. A change copies this many `Arc`s.
pub(super) const MAX_PODS: usize = 64;

/// The maximum size of a chunk in bytes, unless a single pod is larger. After a change, a list with a mask
/// reads this much.
pub(super) const MAX_BYTES: usize = 256 * 1024;

/// Pods in UID order, each UID once.
#[derive(Debug, Clone, Default)]
pub(super) struct Chunk {
    records: Vec<Arc<Record>>,
    /// The prefix of each record's UID, for searches.
    prefixes: Vec<UidPrefix>,
    /// The length of all pods in a ListPodsResponse.
    bytes: usize,
    /// The encoded pods for each mask. Every change clears the cache.
    bodies: MaskCache<Bytes>,
    /// The whole pods in each [`PageLayout`], unless the chunk is too small for pages.
    pages: Arc<[PageCache; 3]>,
}

impl Chunk {
    pub(super) fn records(&self) -> &[Arc<Record>] {
        &self.records
    }

    pub(super) fn get(&self, uid: &str) -> Option<&Arc<Record>> {
        self.position(uid).ok().map(|index| &self.records[index])
    }

    /// Adds the pods of this chunk to a list. They come from a cache if the budget has room, in parts that a
    /// socket can send without a copy.
    pub(super) fn add_to(&self, list: &mut ListBuilder<'_>) {
        // Whole pods have a cache of memory pages that outlasts changes, unless the chunk is too small for
        // that.
        if list.mask.is_all() && self.bytes >= MIN_SEALED_BYTES {
            match self.pages[PageLayout::List as usize].get(&self.records, PageLayout::List) {
                Some(pages) => list.add_cached(pages.parts()),
                None => list.add_records(&self.records),
            }
            return;
        }

        // Any other answer is encoded as a whole, and cached until the chunk changes.
        if let Some(body) = self.bodies.get(list.mask) {
            return list.add_cached([body]);
        }
        let body = encode(&self.records, list.mask);
        let Some(room) = CacheBudget::of_process().take(body.len()) else {
            return list.add_without_room(&self.records, body);
        };
        let body = room.fill(concat_in_pages(&[body]));
        self.bodies.insert(list.mask, body.clone());
        list.add_cached([body]);
    }

    /// Whether whole pods of this chunk have been listed recently.
    pub(super) fn list_use(&self) -> &IdleCountdown {
        &self.pages[PageLayout::List as usize].idle
    }

    /// The messages of an initial sync in pages. `None` if copies into the socket cost less, or the budget
    /// has no room.
    pub(super) fn sync_pages(&self, layout: PageLayout) -> Option<Arc<PagedPods>> {
        let cache = &self.pages[layout as usize];
        if self.bytes < MIN_SEALED_BYTES {
            return None;
        }
        let are_syncs_frequent = cache.count_sync();
        if !are_syncs_frequent {
            return None;
        }
        cache.get(&self.records, layout)
    }

    /// Evicts idle caches. `is_listed` is whether clients have got the bodies from the snapshot since the
    /// last sweep.
    pub(super) fn sweep(&self, is_listed: bool) {
        if is_listed {
            self.bodies.idle.record_use();
            self.list_use().record_use();
        }
        self.bodies.sweep();
        for cache in self.pages.iter() {
            cache.sweep();
        }
    }

    /// Inserts a record. Returns the previous record with the same UID.
    pub(super) fn insert(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
        // The cached encodings of the chunk are outdated.
        self.bodies = MaskCache::default();
        self.bytes += record.list_element().len();
        match self.position(record.uid().as_str()) {
            Ok(index) => {
                let old = std::mem::replace(&mut self.records[index], record);
                self.bytes -= old.list_element().len();
                Some(old)
            }
            Err(index) => {
                // `prefixes` has the start of each record's UID, at the same index.
                self.prefixes.insert(index, UidPrefix::of(record.uid().as_str()));
                self.records.insert(index, record);
                None
            }
        }
    }

    pub(super) fn remove(&mut self, uid: &str) -> Option<Arc<Record>> {
        let index = self.position(uid).ok()?;
        let old = self.records.remove(index);
        self.prefixes.remove(index);
        self.bodies = MaskCache::default();
        self.bytes -= old.list_element().len();
        Some(old)
    }

    /// Splits the chunk until all parts are within the limits. Returns the other parts, in any order.
    pub(super) fn split_all(&mut self) -> Vec<Self> {
        let mut parts = Vec::new();
        while let Some(mut upper) = self.split() {
            parts.extend(upper.split_all());
            parts.push(upper);
        }
        parts
    }

    /// Splits off the upper half if the chunk exceeds its limits. The halves have about the same number of
    /// bytes, because pods can differ very much in size.
    fn split(&mut self) -> Option<Self> {
        let is_within_limits = self.records.len() <= MAX_PODS && self.bytes <= MAX_BYTES;
        if is_within_limits || self.records.len() < 2 {
            return None;
        }

        // Each half gets at least one pod.
        let mut middle = 0;
        let mut lower_bytes = 0;
        for record in self.records.iter().take(self.records.len() - 1) {
            middle += 1;
            lower_bytes += record.list_element().len();
            if lower_bytes >= self.bytes / 2 {
                break;
            }
        }

        let upper = Self {
            records: self.records.split_off(middle),
            prefixes: self.prefixes.split_off(middle),
            bytes: self.bytes - lower_bytes,
            ..Self::default()
        };
        self.bytes = lower_bytes;
        self.bodies = MaskCache::default();
        Some(upper)
    }

    /// Whether this chunk and `next` should be joined. Together they are far below the limits, so that they
    /// are not split again soon.
    pub(super) fn fits_with(&self, next: &Self) -> bool {
        self.records.len() + next.records.len() <= MAX_PODS / 2 && self.bytes + next.bytes <= MAX_BYTES / 2
    }

    /// Appends the pods of the next chunk.
    pub(super) fn append(&mut self, next: &Self) {
        self.records.extend_from_slice(&next.records);
        self.prefixes.extend_from_slice(&next.prefixes);
        self.bytes += next.bytes;
        self.bodies = MaskCache::default();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The index of the UID, or the index at which to insert it.
    fn position(&self, uid: &str) -> Result<usize, usize> {
        let prefix = UidPrefix::of(uid);
        let start = self.prefixes.partition_point(|other| *other < prefix);
        let equal = self.prefixes[start..].partition_point(|other| *other == prefix);
        let found =
            self.records[start..start + equal].binary_search_by(|record| record.uid().as_str().cmp(uid));
        found.map(|index| start + index).map_err(|index| start + index)
    }
}
