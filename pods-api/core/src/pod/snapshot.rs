//! The pods of this node at one revision. ListPods, GetPod, Lookup and the initial sync of a watch read them
//! here.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use pods_api_net::pages::sealed_bytes;
use pods_api_wire::varint::{text_of, values_of};
use pods_api_wire::{DecodeError, Mask, PodView, canonical_pod_with, number};

use super::chunk::{self, Chunk};
use super::chunk_pages::{PageLayout, PagedPods};
use super::id::{ContainerId, Namespace, PodName, PodUid, Revision};
use super::list::{ListAnswer, ListBuilder, ListPiece};
use super::mask_cache::MaskCache;
use super::origins::PodOrigins;
use super::record::Record;
use super::selector::Selector;
use super::table::{ChunkKey, PodTable};
use super::tombstone::Tombstones;

/// Without stalled clients, the pages for lists and initial syncs take at most about this multiple of the
/// pods' size.
const PAGES_PER_POD_BYTE: usize = 3;

/// All pods at one revision, and the tombstones of those that left recently. Immutable.
#[derive(Debug, Default)]
pub struct Snapshot {
    revision: Revision,
    table: PodTable,
    tombstones: Tombstones,
    /// The pods that have got a container or sandbox since the previous snapshot, without a change of their
    /// status.
    pub(crate) reindexed: Vec<PodUid>,
    /// The pods whose tombstones have been removed since the previous snapshot.
    pub forgotten: Vec<PodUid>,
    /// Which pods are of the API server's cluster.
    pub(crate) origins: Arc<PodOrigins>,
    /// Whether the source has changed `origins` since the previous snapshot.
    pub(crate) has_new_origins: bool,
    /// The pods that have proved to be of that cluster since the previous snapshot, after its first list.
    pub(crate) newly_listed: Vec<PodUid>,
    /// See [`Snapshot::list`].
    lists: MaskCache<Arc<[Bytes]>>,
}

impl Snapshot {
    pub(super) fn new(revision: Revision, table: PodTable, tombstones: Tombstones) -> Self {
        Self::with_origins(revision, table, tombstones, Arc::default())
    }

    pub(super) fn with_origins(
        revision: Revision,
        table: PodTable,
        tombstones: Tombstones,
        origins: Arc<PodOrigins>,
    ) -> Self {
        Self {
            revision,
            table,
            tombstones,
            reindexed: Vec::new(),
            forgotten: Vec::new(),
            origins,
            has_new_origins: false,
            newly_listed: Vec::new(),
            lists: MaskCache::default(),
        }
    }

    /// The revision of the newest change in this snapshot.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The number of pods.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether there is no pod.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The pod with this UID. Case-sensitive.
    pub fn get(&self, uid: &str) -> Option<&Arc<Record>> {
        self.table.get(uid)
    }

    /// Like [`Snapshot::get`], but also returns the last state of a deleted pod.
    pub fn get_or_deleted(&self, uid: &str) -> Option<&Arc<Record>> {
        self.get(uid).or_else(|| self.tombstones().get(uid).map(|tombstone| &tombstone.record))
    }

    /// The pods with this name, in UID order. There can be several while an old one terminates.
    pub fn by_name<'a>(
        &'a self,
        namespace: &Namespace,
        name: &PodName,
    ) -> impl Iterator<Item = &'a Arc<Record>> {
        self.table.by_name(namespace, name)
    }

    /// The UIDs of the pods in a namespace.
    pub(crate) fn uids_in_namespace<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a PodUid> {
        self.table.index.in_namespace(namespace)
    }

    /// The pods with this address, in UID order. Pods on the node's network share one.
    pub fn by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &Arc<Record>> {
        self.table.by_ip(ip)
    }

    /// The containers and sandboxes whose IDs begin with `prefix`, each with its pod. Those of current pods
    /// come first, in order, then those of tombstones.
    pub fn by_container_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a ContainerId, &'a PodUid)> {
        let tombstones = self.tombstones.index.by_container_prefix(prefix);
        self.table.index.by_container_prefix(prefix).chain(tombstones)
    }

    /// All pods in the byte order of their UIDs.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.table.iter()
    }

    /// The pods with the label of agents, in UID order. The cost does not depend on the number of other pods.
    pub fn agents(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.table.index.agents.iter().filter_map(|uid| self.get(uid.as_str()))
    }

    /// The pods that have left recently.
    pub fn tombstones(&self) -> &Tombstones {
        &self.tombstones
    }

    /// The answer to ListPods with all pods and the fields in `mask`, as the parts of one gRPC message. The
    /// first caller encodes it, and all others share it. After a change, only the changed pod is encoded
    /// again. An answer of more than `max_bytes` is deferred.
    pub fn list(&self, mask: &Mask, max_bytes: usize) -> ListAnswer {
        if let Some(parts) = self.lists.get(mask) {
            return ListAnswer::Complete(parts);
        }

        // The first list of whole pods after a pause refers to the records. To copy them into the socket
        // costs less than new pages, which a client that lists rarely would never use again.
        let is_first_after_pause =
            mask.is_all() && self.table.chunks().all(|chunk| chunk.list_use().is_idle());
        let mut list = ListBuilder::new(mask, max_bytes);
        for chunk in self.table.chunks() {
            if is_first_after_pause {
                chunk.list_use().record_use();
                list.add_records(chunk.records());
            } else {
                chunk.add_to(&mut list);
            }
        }

        let is_cached = list.is_cached;
        let piece = |chunk: &Arc<Chunk>| {
            if is_first_after_pause {
                ListPiece::of_records(chunk.records())
            } else {
                ListPiece::of_chunk(chunk)
            }
        };
        let answer = list.finish(self.table.chunks().map(piece));
        if is_cached && let ListAnswer::Complete(parts) = &answer {
            self.lists.insert(mask, parts.clone());
        }
        answer
    }

    /// Like [`Snapshot::list`], with the selected pods only. Encoded for each caller.
    pub(crate) fn selected_list(&self, selector: &Selector, mask: &Mask, max_bytes: usize) -> ListAnswer {
        let selected: Vec<_> =
            self.iter().filter(|record| record.is_selected_by(selector)).cloned().collect();
        let mut list = ListBuilder::new(mask, max_bytes);
        for records in in_pieces(&selected) {
            list.add_copy(records);
        }
        list.finish(in_pieces(&selected).map(ListPiece::of_records))
    }

    /// Evicts the encoded lists and the pages that have become idle, or exceed their budget.
    pub fn sweep(&self) {
        let is_listed = self.lists.idle.is_just_used();
        self.lists.sweep();
        for chunk in self.table.chunks() {
            chunk.sweep(is_listed);
        }
    }

    /// Brings a pod of a source into canonical form. This is cheaper if the served pod has the same spec.
    pub fn canonical_pod(&self, pod: &Bytes) -> Result<Bytes, DecodeError> {
        let served = self.get(text_of(PodView::of_metadata(pod).metadata, number::META_UID));
        canonical_pod_with(
            pod,
            served.and_then(|served| values_of(served.pod_bytes(), number::POD_SPEC).next()),
        )
    }

    /// The size of all records in bytes, tombstones included.
    pub fn held_bytes(&self) -> usize {
        self.table.held_bytes() + self.tombstones.held_bytes()
    }
}

/// Splits pods into pieces of about the size of a chunk.
fn in_pieces(records: &[Arc<Record>]) -> impl Iterator<Item = &[Arc<Record>]> {
    let mut bytes = 0;
    records.split_inclusive(move |record| {
        bytes += record.held_bytes();
        let is_full = bytes >= chunk::MAX_BYTES;
        if is_full {
            bytes = 0;
        }
        is_full
    })
}

/// Returns the pods of a snapshot in UID order, and keeps the snapshot. The initial sync of a watch uses one,
/// and pauses while its client does not read.
#[derive(Debug)]
pub(crate) struct SnapshotCursor {
    snapshot: Arc<Snapshot>,
    chunk: Option<(ChunkKey, Arc<Chunk>)>,
    /// The messages of that chunk, if they are in pages.
    pages: Option<Arc<PagedPods>>,
    index: usize,
}

impl SnapshotCursor {
    pub(crate) fn new(snapshot: Arc<Snapshot>) -> Self {
        let mut cursor = Self { snapshot, chunk: None, pages: None, index: 0 };
        cursor.next_chunk();
        cursor
    }

    /// Returns the watch messages of the next pods as one slice of shared memory pages, and the number of
    /// those pods. The cursor moves past them. The slice has at least one pod, and the following ones as far
    /// as they fit into `max_bytes`.
    ///
    /// Returns `None` after the last pod, and if the current chunk is not in pages. The caller then uses
    /// [`Iterator::next`] instead.
    ///
    /// A stalled watch keeps its pages in memory. So a cursor gets no new ones while the pages of the process
    /// exceed what the pods need by more than `spare_bytes`.
    pub(crate) fn next_in_pages(
        &mut self,
        layout: PageLayout,
        mask: &Mask,
        max_bytes: usize,
        spare_bytes: usize,
    ) -> Option<(Bytes, usize)> {
        // Skip to a chunk that has a pod left.
        while self.index == self.current_chunk()?.records().len() {
            self.next_chunk();
        }

        // Whether a chunk is sent from pages is decided at its first pod.
        let is_start_of_chunk = self.index == 0;
        if is_start_of_chunk && self.may_get_pages(spare_bytes) {
            self.pages = self.current_chunk()?.sync_pages(layout, mask);
        }
        let (messages, pods) = self.pages.as_ref()?.run(self.index, max_bytes)?;
        self.index += pods;
        Some((messages, pods))
    }

    /// Whether the pages of the process exceed what the pods need by at most `spare_bytes`.
    fn may_get_pages(&self, spare_bytes: usize) -> bool {
        sealed_bytes() <= PAGES_PER_POD_BYTE * self.snapshot.table.held_bytes() + spare_bytes
    }

    /// `None` after the last chunk.
    fn current_chunk(&self) -> Option<&Chunk> {
        let (_, chunk) = self.chunk.as_ref()?;
        Some(chunk.as_ref())
    }

    fn next_chunk(&mut self) {
        let key = self.chunk.take().map(|(key, _)| key);
        self.chunk =
            self.snapshot.table.chunk_after(key.as_ref()).map(|(key, chunk)| (key.clone(), chunk.clone()));
        self.pages = None;
        self.index = 0;
    }
}

impl Iterator for SnapshotCursor {
    type Item = Arc<Record>;

    fn next(&mut self) -> Option<Arc<Record>> {
        loop {
            let (_, chunk) = self.chunk.as_ref()?;
            if let Some(record) = chunk.records().get(self.index) {
                self.index += 1;
                return Some(record.clone());
            }
            self.next_chunk();
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::sizing::cache_budget::CacheBudget;
    use pods_api_proto::v1alpha1::ListPodsResponse;

    use super::*;
    use crate::pod::idle::IDLE_SWEEPS;
    use crate::pod::testing::{PodSketch, decode_message, record_of};

    fn snapshot(pods: usize, padding: usize) -> Snapshot {
        let mut table = PodTable::default();
        // Insert the even UIDs first, so that the table has to sort.
        for number in (0..pods).step_by(2).chain((1..pods).step_by(2)) {
            let pod = PodSketch::new(&format!("{number:03}")).padding(padding).source_pod();
            table.insert(&record_of(&pod, 1));
        }
        Snapshot::new(Revision(1), table, Tombstones::default())
    }

    #[test]
    fn list_is_every_pod_in_uid_order_in_few_parts() {
        // 3 MB in chunks of 128 to 256 kB.
        let snapshot = snapshot(500, 6_000);
        let [first, list] = [(); 2].map(|()| snapshot.list(&Mask::All, usize::MAX).into_parts());
        assert!(first.concat() == list.concat());
        assert!(list.len() < 30, "{}", list.len());
        let response: ListPodsResponse = decode_message(&list.concat());
        let pods: Vec<_> = snapshot.iter().map(|record| record.pod()).collect();
        assert_eq!(response.pods, pods);
        assert!(
            Arc::ptr_eq(&list, &snapshot.list(&Mask::All, usize::MAX).into_parts()),
            "the next caller gets no copy"
        );
    }

    #[test]
    fn pages_stay_while_clients_list_and_are_evicted_afterwards() {
        let snapshot = snapshot(10, 6_000);
        assert_eq!(snapshot.list(&Mask::All, usize::MAX).into_parts().len(), 11, "one list writes no pages");
        let first = snapshot.list(&Mask::All, usize::MAX).into_parts();
        for _ in 0..3 {
            (1..IDLE_SWEEPS).for_each(|_| snapshot.sweep());
            assert!(Arc::ptr_eq(&first, &snapshot.list(&Mask::All, usize::MAX).into_parts()));
        }
        let mut of_chunk = ListBuilder::new(&Mask::All, usize::MAX);
        snapshot.table.chunks().next().unwrap().add_to(&mut of_chunk);
        assert_eq!(of_chunk.finish(std::iter::empty()).into_parts()[1].as_ptr(), first[1].as_ptr());
        (0..IDLE_SWEEPS).for_each(|_| snapshot.sweep());
        assert_eq!(snapshot.list(&Mask::All, usize::MAX).into_parts().len(), 11);
        assert_ne!(snapshot.list(&Mask::All, usize::MAX).into_parts()[1].as_ptr(), first[1].as_ptr());
    }

    #[test]
    fn only_repeated_syncs_get_pages_and_only_within_the_limit() {
        let snapshot = Arc::new(snapshot(10, 6_000));
        let has_pages = |spare_bytes| {
            SnapshotCursor::new(snapshot.clone())
                .next_in_pages(PageLayout::Added, &Mask::All, 0, spare_bytes)
                .is_some()
        };
        let _stalled = pods_api_net::pages::seal(&[vec![0; 300_000]]);
        assert_eq!([1 << 30, 1 << 30, 1 << 30, 0].map(has_pages), [false, false, true, false]);
    }

    #[test]
    fn sync_has_each_pod_once_with_and_without_pages() {
        let snapshot = Arc::new(snapshot(100, 6_000));
        for mask in [Mask::All, Mask::parse("metadata,spec").unwrap(), Mask::parse("metadata.name").unwrap()]
        {
            let expected: Vec<_> = snapshot.iter().map(|record| record.masked_get_message(&mask)).collect();
            for has_pages in [false, false, true] {
                let mut cursor = SnapshotCursor::new(snapshot.clone());
                let next = || {
                    let paged = cursor.next_in_pages(PageLayout::Documented, &mask, 20_000, 1 << 30);
                    paged.or_else(|| Some((cursor.next()?.masked_get_message(&mask), 1)))
                };
                let (parts, pods): (Vec<_>, Vec<_>) = std::iter::from_fn(next).unzip();
                assert!(parts.concat() == expected.concat(), "{mask}, with pages: {has_pages}");
                assert_eq!((pods.iter().sum::<usize>(), pods.len() < 100), (100, has_pages), "{pods:?}");
            }
        }
    }

    #[test]
    fn single_sync_with_a_mask_keeps_no_copy_and_later_ones_keep_none_for_long() {
        let budget = CacheBudget::for_this_test();
        let snapshot = Arc::new(snapshot(10, 6_000));
        let mask = Mask::parse("metadata,spec").unwrap();
        let used_after_sync = |()| {
            SnapshotCursor::new(snapshot.clone()).next_in_pages(PageLayout::Added, &mask, 0, 1 << 30);
            budget.used_bytes() > 0
        };
        assert_eq!([(); 3].map(used_after_sync), [false, false, true]);
        (0..IDLE_SWEEPS).for_each(|_| snapshot.sweep());
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn list_is_the_same_with_any_budget_and_keeps_no_more() {
        let budget = CacheBudget::for_this_test();
        let everything = Selector::default();
        for mask in [Mask::All, Mask::parse("metadata,spec").unwrap(), Mask::parse("metadata.name").unwrap()]
        {
            budget.set_limit(usize::MAX);
            let expected = snapshot(300, 6_000).list(&mask, usize::MAX).into_parts().concat();
            for limit in [0, 2_000, 700_000] {
                budget.set_limit(limit);
                let snapshot = snapshot(300, 6_000);
                for _ in 0..3 {
                    assert!(snapshot.list(&mask, usize::MAX).into_parts().concat() == expected, "{limit}");
                    assert!(
                        snapshot.selected_list(&everything, &mask, usize::MAX).into_parts().concat()
                            == expected,
                        "{limit}"
                    );
                    assert!(budget.used_bytes() <= limit);
                }
                assert!(limit < 700_000 || budget.used_bytes() > 0);

                budget.set_limit(0);
                snapshot.sweep();
                assert_eq!(budget.used_bytes(), 0, "the caches give way");
            }
        }
    }

    #[test]
    fn long_list_is_the_same_and_keeps_no_copy_after_its_snapshot() {
        let budget = CacheBudget::for_this_test();
        for mask in [Mask::All, Mask::parse("metadata,spec").unwrap(), Mask::parse("metadata.name").unwrap()]
        {
            let expected = snapshot(300, 6_000).list(&mask, usize::MAX).into_parts().concat();
            let snapshot = snapshot(300, 6_000);
            let long = || snapshot.list(&mask, 1_000);
            let lists = [long(), long(), snapshot.selected_list(&Selector::default(), &mask, 1_000)];
            assert!(long().into_parts().concat() == expected);

            drop(snapshot);
            assert_eq!(budget.used_bytes(), 0);
            for list in lists {
                assert!(matches!(list, ListAnswer::Deferred(_)));
                assert!(list.into_parts().concat() == expected);
            }
        }
    }

    #[test]
    fn empty_list_is_an_empty_message() {
        let list = Snapshot::default().list(&Mask::All, usize::MAX).into_parts();
        assert_eq!(list.concat(), [0; 5]);
    }

    #[test]
    fn cursor_walks_every_pod_in_uid_order() {
        let snapshot = Arc::new(snapshot(300, 100));
        let walked: Vec<_> =
            SnapshotCursor::new(snapshot.clone()).map(|record| record.uid().clone()).collect();
        assert!(walked.iter().eq(snapshot.iter().map(|record| record.uid())));
        assert_eq!(SnapshotCursor::new(Arc::default()).count(), 0);
    }
}
