//! The pods by UID, name, address and container ID.
//!
//! This is a persistent data structure: clones share their content, and a change copies O(log n) nodes and
//! one chunk. The store's thread changes its own table and publishes clones of it.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use equivalent::{Comparable, Equivalent};
use imbl::OrdMap;

use super::chunk::Chunk;
use super::id::{Namespace, PodName, PodUid, UidPrefix};
use super::index::Index;
use super::record::Record;

/// Records in UID order, in chunks.
///
/// The key of a chunk is the lower bound of its UIDs, not its first UID, so it stays when the first pod
/// leaves. A UID belongs to the chunk with the greatest key that is not above the UID. The key of the first
/// chunk is empty.
#[derive(Debug, Clone, Default)]
pub(super) struct PodTable {
    chunks: OrdMap<ChunkKey, Arc<Chunk>>,
    pub(super) index: Index,
    len: usize,
    held_bytes: usize,
}

/// The lower bound of a chunk's UIDs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkKey {
    prefix: UidPrefix,
    uid: PodUid,
}

impl From<PodUid> for ChunkKey {
    fn from(uid: PodUid) -> Self {
        Self { prefix: UidPrefix::of(uid.as_str()), uid }
    }
}

/// A UID to compare with the keys.
struct SearchedUid<'a> {
    prefix: UidPrefix,
    uid: &'a str,
}

impl<'a> SearchedUid<'a> {
    fn new(uid: &'a str) -> Self {
        Self { prefix: UidPrefix::of(uid), uid }
    }
}

impl Equivalent<ChunkKey> for SearchedUid<'_> {
    fn equivalent(&self, key: &ChunkKey) -> bool {
        self.compare(key).is_eq()
    }
}

impl Comparable<ChunkKey> for SearchedUid<'_> {
    fn compare(&self, key: &ChunkKey) -> Ordering {
        self.prefix.cmp(&key.prefix).then_with(|| self.uid.cmp(key.uid.as_str()))
    }
}

impl PodTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The size of all records in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn get(&self, uid: &str) -> Option<&Arc<Record>> {
        let (_, chunk) = self.chunks.get_prev(&SearchedUid::new(uid))?;
        chunk.get(uid)
    }

    pub(super) fn by_name<'a>(
        &'a self,
        namespace: &Namespace,
        name: &PodName,
    ) -> impl Iterator<Item = &'a Arc<Record>> {
        self.index.by_name(namespace, name).filter_map(|uid| self.get(uid.as_str()))
    }

    pub(super) fn by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &Arc<Record>> {
        self.index.by_ip(ip).filter_map(|uid| self.get(uid.as_str()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.chunks.values().flat_map(|chunk| chunk.records())
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        self.chunks.values()
    }

    /// The first chunk whose key is above `key`. Without a key, the first chunk.
    pub(super) fn chunk_after(&self, key: Option<&ChunkKey>) -> Option<(&ChunkKey, &Arc<Chunk>)> {
        match key {
            None => self.chunks.get_min().map(|(key, chunk)| (key, chunk)),
            Some(key) => self.chunks.range::<_, ChunkKey>((Bound::Excluded(key), Bound::Unbounded)).next(),
        }
    }

    /// Inserts a record. Returns the previous record with the same UID.
    pub(super) fn insert(&mut self, record: &Arc<Record>) -> Option<Arc<Record>> {
        if self.chunks.is_empty() {
            // A chunk's key is the lower bound of its UIDs. The first chunk has the empty key, so that every
            // UID has a chunk.
            self.chunks.insert(PodUid::from("").into(), Arc::default());
        }

        let uid = record.uid().as_str();
        let (_, shared) = self
            .chunks
            .get_prev_mut(&SearchedUid::new(uid))
            .expect("the first chunk's key is below every UID");
        // Published snapshots can share the chunk. In that case, this changes a copy.
        let chunk = Arc::make_mut(shared);
        let old = chunk.insert(record.clone());
        // If the chunk has become too large, its upper parts become chunks of their own.
        for upper in chunk.split_all() {
            let key = upper.records().first().expect("a split leaves pods on both sides").uid().clone();
            self.chunks.insert(key.into(), Arc::new(upper));
        }

        self.held_bytes += record.held_bytes();
        match &old {
            Some(old) => self.held_bytes -= old.held_bytes(),
            None => self.len += 1,
        }
        self.index.replace(old.as_deref(), record);
        old
    }

    /// Removes a record.
    pub(super) fn remove(&mut self, uid: &str) -> Option<Arc<Record>> {
        let (key, shared) = self.chunks.get_prev_mut(&SearchedUid::new(uid))?;
        // Look first, so that a chunk without the pod is not copied.
        shared.get(uid)?;
        let old = Arc::make_mut(shared).remove(uid)?;
        let key = key.clone();
        self.join_neighbours(&key);
        self.len -= 1;
        self.held_bytes -= old.held_bytes();
        self.index.remove(&old);
        Some(old)
    }

    /// Joins a chunk with its neighbours if they have become small.
    fn join_neighbours(&mut self, key: &ChunkKey) {
        if let Some(next) = self.chunk_after(Some(key)).map(|(next, _)| next.clone()) {
            self.join(key, &next);
        }
        if let Some(previous) = self.chunks.range(..key.clone()).next_back().map(|(key, _)| key.clone()) {
            self.join(&previous, key);
        }
    }

    /// Joins two neighbours if one is empty or both are small.
    fn join(&mut self, lower: &ChunkKey, upper: &ChunkKey) {
        let Some(next) = self.chunks.get(upper).cloned() else { return };
        let Some(shared) = self.chunks.get_mut(lower) else { return };
        if shared.is_empty() || next.is_empty() || shared.fits_with(&next) {
            Arc::make_mut(shared).append(&next);
            self.chunks.remove(upper);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use pods_api_wire::Mask;
    use proptest::prelude::*;

    use super::super::chunk::{MAX_BYTES, MAX_PODS};
    use super::*;
    use crate::pod::list::ListBuilder;
    use crate::pod::testing::{PodSketch, record_of};

    /// Chunks of these pods are split by the number of pods or by their size.
    const PADDINGS: [usize; 3] = [10, 6_000, 70_000];

    fn record(uid: &str, padding: usize) -> Arc<Record> {
        let pod = PodSketch::new(uid).padding(padding).source_pod();
        record_of(&pod, 1)
    }

    fn check(table: &PodTable, model: &BTreeMap<String, Arc<Record>>) {
        assert!(table.iter().map(|record| record.uid().as_str()).eq(model.keys()));
        assert_eq!(table.len(), model.len());
        assert_eq!(table.held_bytes(), model.values().map(|record| record.held_bytes()).sum::<usize>());
        let chunks: Vec<_> = table.chunks().collect();
        for chunk in &chunks {
            let bytes: usize = chunk.records().iter().map(|record| record.list_element().len()).sum();
            let mut list = ListBuilder::new(&Mask::All, usize::MAX);
            chunk.add_to(&mut list);
            assert_eq!(list.finish(std::iter::empty()).into_parts()[1..].concat().len(), bytes);
            assert!(chunk.records().len() <= MAX_PODS);
            assert!(bytes <= MAX_BYTES || chunk.records().len() == 1);
            assert!(!chunk.is_empty() || chunks.len() == 1);
        }
        // Only a removal joins chunks, and only with their neighbours, so some pairs remain.
        let joinable = chunks.windows(2).filter(|pair| pair[0].fits_with(pair[1])).count();
        assert!(joinable <= 1 + chunks.len() / 2, "{joinable} of {} chunks could be joined", chunks.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn table_equals_a_plain_map(
            operations in prop::collection::vec((0..300u32, any::<bool>(), 0..3usize), 1..400),
        ) {
            let (mut table, mut model) = (PodTable::default(), BTreeMap::new());
            for (number, insert, size) in operations {
                // Half of the UIDs differ only after the bytes that look-ups compare first.
                let uid = if number % 2 == 0 { format!("{number:x}") } else { format!("12345678-{number:x}") };
                let (got, expected) = if insert {
                    let record = record(&uid, PADDINGS[size]);
                    (table.insert(&record), model.insert(uid.clone(), record))
                } else {
                    (table.remove(&uid), model.remove(&uid))
                };
                prop_assert_eq!(got.map(|record| record.pod()), expected.map(|record| record.pod()));
                prop_assert_eq!(table.get(&uid).is_some(), model.contains_key(&uid));
            }
            check(&table, &model);
            for uid in model.keys() {
                table.remove(uid);
            }
            check(&table, &BTreeMap::new());
        }
    }

    #[test]
    fn clone_keeps_its_state_when_the_original_changes() {
        let mut table = PodTable::default();
        for number in 0..200 {
            table.insert(&record(&format!("{number:03}"), 10));
        }
        let before = table.clone();
        table.remove("100");
        table.insert(&record("200", 10));
        assert_eq!((before.len(), table.len()), (200, 200));
        assert!(before.get("100").is_some() && before.get("200").is_none());
        // Only the chunks that changed were copied.
        let shared = |chunk: &&Arc<Chunk>| before.chunks().any(|other| Arc::ptr_eq(chunk, other));
        assert_eq!(table.chunks().count() - table.chunks().filter(shared).count(), 2);
    }

    #[test]
    fn one_name_may_have_several_uids() {
        let mut table = PodTable::default();
        let pods = ["b", "a"].map(|uid| PodSketch::new(uid).name("web-0").ip("10.0.0.1").source_pod());
        for pod in &pods {
            table.insert(&record_of(pod, 1));
        }
        let (namespace, name) = (pods[0].namespace.clone(), pods[0].name.clone());
        let uids = |table: &PodTable| {
            let by_name: Vec<_> =
                table.by_name(&namespace, &name).map(|record| record.uid().clone()).collect();
            let by_ip: Vec<_> =
                table.by_ip("10.0.0.1".parse().unwrap()).map(|record| record.uid().clone()).collect();
            assert_eq!(by_name, by_ip);
            by_name.iter().map(PodUid::to_string).collect::<Vec<_>>()
        };
        assert_eq!(uids(&table), ["a", "b"]);
        table.remove("a");
        assert_eq!(uids(&table), ["b"]);
        let moved = PodSketch::new("b").name("web-0").ip("10.0.0.2").source_pod();
        table.insert(&record_of(&moved, 2));
        assert_eq!(table.by_ip("10.0.0.1".parse().unwrap()).count(), 0);
        assert_eq!(table.by_ip("10.0.0.2".parse().unwrap()).count(), 1);
    }
}
