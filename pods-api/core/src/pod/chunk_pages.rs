//! The encoded pods of a chunk, one after the other, for lists and initial syncs.
//!
//! They are in pages, which sockets send without a copy. New pages cost more than a copy into a socket, and
//! so does applying a mask, so the bytes must outlast changes. A reader encodes only the pods that have
//! changed, and writes them into a mapping of their own. When the old states waste too much memory, it copies
//! all pods together again. So the pages take up to 1.5 times the size of the pods. Pods that are too few for
//! pages are in the allocator's memory, and are copied together after each change.
//!
//! All versions of a chunk share one cache, so an old snapshot keeps no pages here. No reader waits for
//! another.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use crate::sizing::cache_budget::CacheBudget;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use pods_api_net::pages::{MIN_SEALED_BYTES, concat_in_pages, seal};
use pods_api_wire::Mask;

use super::idle::IdleCountdown;
use super::record::Record;

/// So many initial syncs get copies before the next one writes pages. Unlike a list, a sync is rarely
/// repeated.
const COPIED_SYNCS: u32 = 2;

/// What the pages contain for each pod.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PageLayout {
    /// An element of ListPodsResponse.
    List,
    /// The ADDED message of a v1alpha1 watch.
    Added,
    /// The message of the documented watch.
    Documented,
}

/// The pages of one chunk, for one layout and one mask.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    /// Workers replace it, and the control thread evicts it.
    last: ArcSwapOption<PagedPods>,
    /// The initial syncs since the last eviction. Relaxed, because it only decides what is cheaper.
    syncs: AtomicU32,
    pub(super) idle: IdleCountdown,
}

/// One version of a chunk in pages.
#[derive(Debug)]
pub(super) struct PagedPods {
    pods: Vec<PagedPod>,
    /// The memory that was mapped for changed pods since all were written.
    added_bytes: usize,
    /// The length of all pods at that time.
    first_bytes: usize,
}

#[derive(Debug, Clone)]
struct PagedPod {
    /// Identifies the pod's state. No other record can get this address while the reference exists.
    record: Weak<Record>,
    mapping: Bytes,
    range: Range<usize>,
}

/// The bytes of one pod: a head, which can be empty, and the rest.
type PodParts<'a> = [&'a [u8]; 2];

impl PageLayout {
    /// Returns the bytes of each pod. With a mask, they are written into `buffer`. `None` if the budget may
    /// have no room for that copy.
    fn encode<'a>(
        self,
        records: &[&'a Arc<Record>],
        mask: &Mask,
        buffer: &'a mut Vec<u8>,
    ) -> Option<Vec<PodParts<'a>>> {
        if mask.is_all() {
            return Some(records.iter().map(|record| self.whole(record)).collect());
        }

        let _room = CacheBudget::of_process().take(records.iter().map(|record| record.held_bytes()).sum())?;
        let mut ranges = Vec::with_capacity(records.len());
        for record in records {
            let start = buffer.len();
            match self {
                Self::List => record.append_list_element(mask, buffer),
                Self::Added => record.append_added_message(mask, buffer),
                Self::Documented => record.append_get_message(mask, buffer),
            }
            ranges.push(start..buffer.len());
        }
        Some(ranges.into_iter().map(|range| [&[], &buffer[range]]).collect())
    }

    fn whole(self, record: &Record) -> PodParts<'_> {
        match self {
            Self::List => [&[], record.list_element()],
            Self::Added => [record.added_head_bytes(), record.pod_bytes()],
            Self::Documented => [&[], record.get_message_bytes()],
        }
    }
}

impl PageCache {
    /// Returns the pages of these records, and writes those that are missing. `None` if the budget has no
    /// room for them. Each call of one cache must have the same `layout` and `mask`.
    pub(super) fn get(
        &self,
        records: &[Arc<Record>],
        layout: PageLayout,
        mask: &Mask,
    ) -> Option<Arc<PagedPods>> {
        self.idle.record_use();
        let last = self.last.load_full();
        if last.as_ref().is_some_and(|last| last.has_exactly(records)) {
            return last;
        }
        let pages = PagedPods::new(records, layout, mask, last.as_deref()).map(Arc::new);
        // Without room, this frees the outdated pages for the next reader.
        self.last.store(pages.clone());
        pages
    }

    /// Counts an initial sync. Returns whether syncs are frequent enough for pages.
    pub(super) fn count_sync(&self) -> bool {
        self.idle.record_use();
        self.syncs.fetch_add(1, Ordering::Relaxed) >= COPIED_SYNCS
    }

    /// Evicts the pages if the cache has become idle, or the budget is exceeded.
    pub(super) fn sweep(&self) {
        if self.idle.count_sweep() == Some(0) || CacheBudget::of_process().is_exceeded() {
            self.syncs.store(0, Ordering::Relaxed);
            self.last.store(None);
        }
    }
}

impl PagedPods {
    /// Returns the pages for `records`, and encodes only those that `last` lacks. `None` if the budget has no
    /// room.
    fn new(records: &[Arc<Record>], layout: PageLayout, mask: &Mask, last: Option<&Self>) -> Option<Self> {
        // For each record, its pages if it has any.
        let kept: Vec<_> = records.iter().map(|record| last?.find(record)).collect();
        let changed: Vec<_> =
            records.iter().zip(&kept).filter(|(_, kept)| kept.is_none()).map(|(record, _)| record).collect();
        let mut buffer = Vec::new();
        let encoded = layout.encode(&changed, mask, &mut buffer)?;

        let changed_bytes = length_of(&encoded);
        let kept_bytes: usize = kept.iter().flatten().map(|pod| pod.range.len()).sum();
        let used_bytes = changed_bytes + kept_bytes;
        if let Some(last) = last
            && let Some(added_bytes) = last.added_bytes_after(changed_bytes, used_bytes)
        {
            let written = write(&changed, &encoded, seal)?;
            let pods = merge(&kept, written, PagedPod::clone);
            return Some(Self { pods, added_bytes, first_bytes: last.first_bytes });
        }

        let parts = merge(&kept, encoded, |pod| [&[], &pod.mapping[pod.range.clone()]]);
        let pods = write(&records.iter().collect::<Vec<_>>(), &parts, concat_in_pages)?;
        Some(Self { pods, added_bytes: 0, first_bytes: used_bytes })
    }

    /// Whether these are the pages of exactly these records.
    fn has_exactly(&self, records: &[Arc<Record>]) -> bool {
        self.pods.iter().map(|pod| pod.record.as_ptr()).eq(records.iter().map(Arc::as_ptr))
    }

    fn find(&self, record: &Arc<Record>) -> Option<&PagedPod> {
        self.pods.iter().find(|pod| pod.record.as_ptr() == Arc::as_ptr(record))
    }

    /// Returns `added_bytes` after one more mapping with `changed_bytes`. All pods then have `used_bytes`.
    ///
    /// The old states of changed pods stay in memory. Returns `None` if more than a third of the memory would
    /// be unused for that reason, or if the pods are in no pages yet.
    fn added_bytes_after(&self, changed_bytes: usize, used_bytes: usize) -> Option<usize> {
        if self.first_bytes < MIN_SEALED_BYTES {
            return None;
        }
        let added_bytes = self.added_bytes + changed_bytes.next_multiple_of(rustix::param::page_size());
        let is_wasteful = self.first_bytes + added_bytes > used_bytes + used_bytes / 2;
        if is_wasteful { None } else { Some(added_bytes) }
    }

    /// Returns the bytes of the pod with this index, and of the pods that follow it in memory within
    /// `max_bytes`. Also returns the number of these pods.
    pub(super) fn run(&self, index: usize, max_bytes: usize) -> Option<(Bytes, usize)> {
        let start = self.pods.get(index)?.range.start;
        let mut runs = self.pods[index..]
            .chunk_by(|pod, next| pod.precedes(next) && next.range.end - start <= max_bytes);
        runs.next().map(|run| (bytes_of(run), run.len()))
    }

    /// The bytes of all pods, in as few parts as possible.
    pub(super) fn parts(&self) -> impl Iterator<Item = Bytes> {
        self.pods.chunk_by(PagedPod::precedes).map(bytes_of)
    }
}

impl PagedPod {
    fn precedes(&self, next: &Self) -> bool {
        self.mapping.as_ptr() == next.mapping.as_ptr() && self.range.end == next.range.start
    }
}

/// The bytes of one or more pods, of which each precedes the next.
fn bytes_of(run: &[PagedPod]) -> Bytes {
    run[0].mapping.slice(run[0].range.start..run[run.len() - 1].range.end)
}

fn length_of(pods: &[PodParts<'_>]) -> usize {
    pods.as_flattened().iter().map(|part| part.len()).sum()
}

/// Converts the kept pods, and puts the `changed` ones into the gaps between them.
fn merge<'a, T>(
    kept: &[Option<&'a PagedPod>],
    changed: Vec<T>,
    convert: impl Fn(&'a PagedPod) -> T,
) -> Vec<T> {
    let mut changed = changed.into_iter();
    let pods = kept.iter().map(|kept| match kept {
        Some(pod) => convert(pod),
        None => changed.next().expect("each pod is either kept or changed"),
    });
    pods.collect()
}

/// Copies the pods together with `join`. `None` if the budget has no room for that.
fn write<'a>(
    records: &[&Arc<Record>],
    parts: &[PodParts<'a>],
    join: fn(&[&'a [u8]]) -> Bytes,
) -> Option<Vec<PagedPod>> {
    // The usual size of a page. rustix's `page_size` crashes under valgrind, which counts our instructions.
    let mapped_bytes = length_of(parts).next_multiple_of(4096);
    let room = CacheBudget::of_process().take(mapped_bytes + records.len() * size_of::<PagedPod>())?;
    let mapping = room.fill(join(parts.as_flattened()));

    let mut pods = Vec::with_capacity(records.len());
    let mut start = 0;
    for (record, [head, body]) in records.iter().zip(parts) {
        let end = start + head.len() + body.len();
        pods.push(PagedPod { record: Arc::downgrade(record), mapping: mapping.clone(), range: start..end });
        start = end;
    }
    Some(pods)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    fn record(number: usize) -> Arc<Record> {
        record_of(&PodSketch::new(&number.to_string()).padding(6_000).source_pod(), 1)
    }

    #[test]
    fn change_writes_only_the_changed_pod() {
        let (cache, mut records) = (PageCache::default(), (0..30).map(record).collect::<Vec<_>>());
        let before = cache.get(&records, PageLayout::List, &Mask::All).unwrap();
        records[7] = record(30);
        let after = cache.get(&records, PageLayout::List, &Mask::All).unwrap();
        assert!(
            (0..30)
                .filter(|index| before.run(*index, 0).unwrap().0.as_ptr()
                    != after.run(*index, 0).unwrap().0.as_ptr())
                .eq([7])
        );
        assert_eq!(after.parts().count(), 3);
        let pods = |(index, max_bytes)| after.run(index, max_bytes).map_or(0, |(_, pods)| pods);
        assert_eq!([(0, 0), (0, 20_000), (2, 1 << 20), (7, 1 << 20), (30, 0)].map(pods), [1, 3, 5, 1, 0]);
    }

    #[test]
    fn change_encodes_only_the_changed_pod_with_a_mask() {
        let mask = Mask::parse("metadata.uid").unwrap();
        let (cache, mut records) = (PageCache::default(), (0..30).map(record).collect::<Vec<_>>());
        cache.get(&records, PageLayout::List, &mask).unwrap();
        records[7] = record(30);

        // With another mask, the pods that are encoded again stand out.
        let after = cache.get(&records, PageLayout::List, &Mask::parse("metadata").unwrap()).unwrap();
        let is_encoded_again = |index: &usize| {
            after.run(*index, 0).unwrap().0 != crate::pod::list::encode(&records[*index..=*index], &mask)
        };
        assert!((0..30).filter(is_encoded_again).eq([7]));
        assert_eq!(after.parts().count(), 1, "a few bytes are copied together");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn pages_have_the_pods_of_any_version_in_bounded_memory(
            versions in prop::collection::vec(prop::sample::subsequence((0..16).collect::<Vec<usize>>(), 9..16), 20),
            mask in prop::sample::select(vec!["*", "metadata,spec", "metadata.name"]),
        ) {
            let mask = Mask::parse(mask).unwrap();
            let (cache, all) = (PageCache::default(), (0..16).map(record).collect::<Vec<_>>());
            for version in versions {
                let records: Vec<_> = version.iter().map(|index| all[*index].clone()).collect();
                let pages = cache.get(&records, PageLayout::List, &mask).unwrap();
                let expected = crate::pod::list::encode(&records, &mask);
                prop_assert!(pages.parts().collect::<Vec<_>>().concat() == expected);
                let mappings: HashMap<_, _> = pages.pods.iter().map(|pod| (pod.mapping.as_ptr(), pod.mapping.len())).collect();
                prop_assert!(mappings.values().sum::<usize>() <= expected.len() * 8 / 5);
            }
        }
    }
}
