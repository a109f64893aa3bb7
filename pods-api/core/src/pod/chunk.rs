//! Some neighbouring pods, and their part of each list and each initial sync.
//!
//! Published chunks are immutable: the store's thread changes a copy, which shares their caches.
//!
//! Smaller chunks would make it slow to collect and send a list. Larger ones would take long to copy after
//! each change. If two readers list a new chunk at the same time, both encode it, and neither waits.

use std::sync::Arc;

use pods_api_wire::Mask;

use super::chunk_pages::{PageCache, PageLayout, PagedPods};
use super::id::UidPrefix;
use super::idle::IdleCountdown;
use super::list::ListBuilder;
use super::mask_cache::MaskCache;
use super::record::Record;

/// The maximum number of pods in a chunk. A change copies this many `Arc`s.
pub(super) const MAX_PODS: usize = 64;

/// The maximum size of a chunk in bytes, unless a single pod is larger. The first list with a mask reads
/// this much in one step.
pub(super) const MAX_BYTES: usize = 256 * 1024;

/// Pods in UID order, each UID once.
#[derive(Debug, Clone, Default)]
pub(super) struct Chunk {
    records: Vec<Arc<Record>>,
    /// The prefix of each record's UID, for searches.
    prefixes: Vec<UidPrefix>,
    /// The length of all pods in a ListPodsResponse.
    bytes: usize,
    /// The encoded pods in each [`PageLayout`].
    caches: Arc<[LayoutCaches; 3]>,
}

/// The encoded pods of a chunk in one layout.
#[derive(Debug, Default)]
struct LayoutCaches {
    whole: PageCache,
    masked: MaskCache<Arc<PageCache>>,
}

impl LayoutCaches {
    /// Calls `read` with the cache for a mask.
    fn with<T>(&self, mask: &Mask, read: impl FnOnce(&PageCache) -> T) -> T {
        if mask.is_all() {
            return read(&self.whole);
        }
        if let Some(cache) = self.masked.get(mask) {
            return read(&cache);
        }
        let cache = Arc::<PageCache>::default();
        self.masked.insert(mask, cache.clone());
        read(&cache)
    }

    /// Evicts idle caches. With `is_used`, none of them counts as idle.
    fn sweep(&self, is_used: bool) {
        let sweep = |cache: &PageCache| {
            if is_used {
                cache.idle.record_use();
            }
            cache.sweep();
        };
        sweep(&self.whole);
        self.masked.for_each(|cache| sweep(cache));

        if is_used {
            self.masked.idle.record_use();
        }
        self.masked.sweep();
    }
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
        let mask = list.mask;
        let caches = &self.caches[PageLayout::List as usize];
        match caches.with(mask, |cache| cache.get(&self.records, PageLayout::List, mask)) {
            Some(pages) => list.add_cached(pages.parts()),
            None => list.add_uncached(&self.records),
        }
    }

    /// Whether whole pods of this chunk have been listed recently.
    pub(super) fn list_use(&self) -> &IdleCountdown {
        &self.caches[PageLayout::List as usize].whole.idle
    }

    /// The messages of an initial sync in pages. `None` if such syncs are too rare for that, or the budget
    /// has no room.
    pub(super) fn sync_pages(&self, layout: PageLayout, mask: &Mask) -> Option<Arc<PagedPods>> {
        self.caches[layout as usize].with(mask, |cache| {
            let are_syncs_frequent = cache.count_sync();
            if are_syncs_frequent { cache.get(&self.records, layout, mask) } else { None }
        })
    }

    /// Evicts idle caches. `is_listed` is whether clients have got a list from the snapshot's own cache since
    /// the last sweep.
    pub(super) fn sweep(&self, is_listed: bool) {
        let [list, added, documented] = &*self.caches;
        list.sweep(is_listed);
        added.sweep(false);
        documented.sweep(false);
    }

    /// Inserts a record. Returns the previous record with the same UID.
    pub(super) fn insert(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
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
