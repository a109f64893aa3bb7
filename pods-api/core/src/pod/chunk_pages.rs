//! The whole pods of a chunk in pages, which sockets send without a copy.
//!
//! New pages cost more than a copy into a socket, so they must outlast changes. A reader writes only the pods
//! that have changed, into a mapping of their own. When the old states waste too much memory, it writes all
//! pods again. So the pages take up to 1.5 times the size of the pods. They are freed when they are idle, and
//! the first list after such a pause is copied.
//!
//! All versions of a chunk share one cache, so an old snapshot keeps no pages here. No reader waits for
//! another.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use pods_api_base::net::pages::seal;
use pods_api_base::util::cache_budget::CacheBudget;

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

/// The pages of one chunk in one layout.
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

impl PageLayout {
    fn parts(self, record: &Record) -> [Bytes; 2] {
        match self {
            Self::List => [Bytes::new(), record.get_message().slice_ref(record.list_element())],
            Self::Added => [record.added_head(), record.pod()],
            Self::Documented => [Bytes::new(), record.get_message()],
        }
    }
}

impl PageCache {
    /// Returns the pages of these records, and writes those that are missing. `None` if the budget has no
    /// room for them.
    pub(super) fn get(&self, records: &[Arc<Record>], layout: PageLayout) -> Option<Arc<PagedPods>> {
        self.idle.record_use();
        let updated = match self.last.load_full() {
            Some(last) if last.has_exactly(records) => return Some(last),
            Some(last) => last.updated(records, layout),
            None => None,
        };
        let pages = match updated {
            Some(updated) => Arc::new(updated),
            None => {
                // The outdated pages make room for the new ones.
                self.last.store(None);
                Arc::new(PagedPods::new(records, layout)?)
            }
        };
        self.last.store(Some(pages.clone()));
        Some(pages)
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
    fn new(records: &[Arc<Record>], layout: PageLayout) -> Option<Self> {
        let pods = write(&records.iter().collect::<Vec<_>>(), layout)?;
        Some(Self { first_bytes: pods.last().map_or(0, |pod| pod.range.end), added_bytes: 0, pods })
    }

    /// Whether these are the pages of exactly these records.
    fn has_exactly(&self, records: &[Arc<Record>]) -> bool {
        self.pods.iter().map(|pod| pod.record.as_ptr()).eq(records.iter().map(Arc::as_ptr))
    }

    /// Returns the pages for `records`, which are a newer version of this chunk. Unchanged pods keep their
    /// pages, and the changed ones are written into one new mapping.
    ///
    /// The old states of changed pods stay in memory. Returns `None` if more than a third of the memory could
    /// be unused for that reason, or if the budget has no room. The caller then writes all pods again.
    fn updated(&self, records: &[Arc<Record>], layout: PageLayout) -> Option<Self> {
        let find = |record| self.pods.iter().find(|pod| pod.record.as_ptr() == Arc::as_ptr(record));
        // For each record, its pages if it has any.
        let kept: Vec<_> = records.iter().map(find).collect();
        let changed: Vec<_> =
            records.iter().zip(&kept).filter(|(_, kept)| kept.is_none()).map(|(record, _)| record).collect();

        // Compare the memory that the pods need with all that has been mapped: at the last full write
        // (`first_bytes`), and for changes since.
        let changed_bytes: usize = changed.iter().map(|record| record.held_bytes()).sum();
        let kept_bytes: usize = kept.iter().flatten().map(|pod| pod.range.len()).sum();
        let used_bytes = changed_bytes + kept_bytes;
        let added_bytes = self.added_bytes + changed_bytes.next_multiple_of(rustix::param::page_size());
        let mapped_bytes = self.first_bytes + added_bytes;
        if mapped_bytes > used_bytes + used_bytes / 2 {
            return None;
        }

        // Write the changed pods, and put them between the kept ones, in the order of `records`.
        let mut written = write(&changed, layout)?.into_iter();
        let mut pods = Vec::with_capacity(records.len());
        for kept in kept {
            match kept {
                Some(pod) => pods.push(pod.clone()),
                None => pods.push(written.next()?),
            }
        }
        Some(Self { pods, added_bytes, first_bytes: self.first_bytes })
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

/// Writes pods into one new mapping. `None` if the budget has no room for it.
fn write(records: &[&Arc<Record>], layout: PageLayout) -> Option<Vec<PagedPod>> {
    let parts: Vec<_> = records.iter().map(|record| layout.parts(record)).collect();
    let length: usize = parts.as_flattened().iter().map(Bytes::len).sum();
    // The usual size of a page. rustix's `page_size` crashes under valgrind, which counts our instructions.
    let mapped_bytes = length.next_multiple_of(4096);
    let room = CacheBudget::of_process().take(mapped_bytes + records.len() * size_of::<PagedPod>())?;
    let mapping = room.fill(seal(parts.as_flattened()));

    let mut pods = Vec::with_capacity(records.len());
    let mut start = 0;
    for (record, [head, body]) in records.iter().zip(&parts) {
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
        let before = cache.get(&records, PageLayout::List).unwrap();
        records[7] = record(30);
        let after = cache.get(&records, PageLayout::List).unwrap();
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

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]
        #[test]
        fn pages_have_the_pods_of_any_version_in_bounded_memory(
            versions in prop::collection::vec(prop::sample::subsequence((0..16).collect::<Vec<usize>>(), 9..16), 20),
        ) {
            let (cache, all) = (PageCache::default(), (0..16).map(record).collect::<Vec<_>>());
            for version in versions {
                let records: Vec<_> = version.iter().map(|index| all[*index].clone()).collect();
                let pages = cache.get(&records, PageLayout::List).unwrap();
                let expected = records.iter().map(|record| record.list_element()).collect::<Vec<_>>().concat();
                prop_assert!(pages.parts().collect::<Vec<_>>().concat() == expected);
                let mappings: HashMap<_, _> = pages.pods.iter().map(|pod| (pod.mapping.as_ptr(), pod.mapping.len())).collect();
                prop_assert!(mappings.values().sum::<usize>() <= expected.len() * 8 / 5);
            }
        }
    }
}
