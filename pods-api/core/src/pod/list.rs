//! Assembles an answer to ListPods from the chunks of a snapshot. Runs on the workers.
//!
//! The answer is one gRPC message, which begins with its length. So all pods must be encoded before the first
//! byte is sent. A short answer keeps these bytes. A long one keeps only its pods, and gets their bytes again
//! when the client is ready for them, from the caches if it can. So a slow client holds no copy of all pods,
//! and keeps no cache from being evicted.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Weak};

use crate::sizing::cache_budget::CacheBudget;
use bytes::{Bytes, BytesMut};
use pods_api_wire::Mask;

use super::chunk::Chunk;
use super::listed::ListedRecord;
use super::record::{MESSAGE_PREFIX_BYTES, Record, put_message_prefix};

/// One gRPC message.
#[derive(Debug)]
pub enum ListAnswer {
    /// All parts of a short message.
    Complete(Arc<[Bytes]>),
    /// A long message.
    Deferred(Box<DeferredList>),
}

/// A message whose pods are encoded when they are sent.
#[derive(Debug)]
pub struct DeferredList {
    /// The start of the message, with its length.
    pub(crate) prefix: Bytes,
    pub(crate) pieces: VecDeque<ListPiece>,
    pub(crate) mask: Mask,
}

/// Neighbouring pods of a [`DeferredList`], of about the size of a chunk.
#[derive(Debug)]
pub(crate) struct ListPiece {
    pub(crate) records: Box<[ListedRecord]>,
    /// The chunk with exactly these pods, for its caches. It is gone soon after one of them has changed.
    chunk: Weak<Chunk>,
}

/// Collects the pods of a list in their order.
pub(super) struct ListBuilder<'a> {
    pub(super) mask: &'a Mask,
    /// Incomplete if the list is long.
    parts: Vec<Bytes>,
    message_bytes: usize,
    /// A list with more bytes is long.
    max_bytes: usize,
    /// Whether all parts are in the caches of their chunks.
    pub(super) is_cached: bool,
}

impl<'a> ListBuilder<'a> {
    pub(super) fn new(mask: &'a Mask, max_bytes: usize) -> Self {
        Self { mask, parts: Vec::new(), message_bytes: 0, max_bytes, is_cached: true }
    }

    pub(super) fn add_cached(&mut self, parts: impl IntoIterator<Item = Bytes>) {
        for part in parts {
            self.add_encoded(part);
        }
    }

    /// Adds whole pods as slices of their records.
    pub(super) fn add_records(&mut self, records: &[impl Deref<Target = Record>]) {
        self.is_cached = false;
        for record in records {
            self.add_encoded(record.get_message().slice_ref(record.list_element()));
        }
    }

    /// Encodes pods for this call alone. The copy has room in the budget until the client has read it.
    pub(super) fn add_copy(&mut self, records: &[impl Deref<Target = Record>]) {
        let needs_only_length = self.is_long() && self.mask.is_all();
        if needs_only_length {
            return self.add_records(records);
        }
        self.is_cached = false;
        let body = encode(records, self.mask);
        match CacheBudget::of_process().take(body.len()) {
            Some(room) => self.add_encoded(room.fill(body.into_boxed_slice())),
            None => self.add_without_room(records, body),
        }
    }

    /// Adds pods that no cache has.
    pub(super) fn add_uncached(&mut self, records: &[impl Deref<Target = Record>]) {
        if self.mask.is_all() { self.add_records(records) } else { self.add_copy(records) }
    }

    /// Adds pods whose encoding, `body`, has found no room in the budget.
    fn add_without_room(&mut self, records: &[impl Deref<Target = Record>], body: Vec<u8>) {
        if self.mask.is_all() {
            return self.add_records(records);
        }
        self.is_cached = false;
        self.add_encoded(body.into_boxed_slice().into());
    }

    fn add_encoded(&mut self, part: Bytes) {
        self.message_bytes += part.len();
        if !part.is_empty() && !self.is_long() {
            self.parts.push(part);
        }
    }

    fn is_long(&self) -> bool {
        self.message_bytes > self.max_bytes
    }

    /// Returns the answer. If it is long, it consists of `pieces`, which must have the pods that were added.
    pub(super) fn finish(self, pieces: impl Iterator<Item = ListPiece>) -> ListAnswer {
        let mut prefix = BytesMut::with_capacity(MESSAGE_PREFIX_BYTES);
        put_message_prefix(&mut prefix, self.message_bytes);
        let prefix = prefix.freeze();

        if self.is_long() {
            let list = DeferredList { prefix, pieces: pieces.collect(), mask: self.mask.clone() };
            return ListAnswer::Deferred(Box::new(list));
        }
        ListAnswer::Complete(std::iter::once(prefix).chain(self.parts).collect())
    }
}

impl ListPiece {
    /// A piece that uses no cache.
    pub(super) fn of_records(records: &[Arc<Record>]) -> Self {
        Self { records: records.iter().map(ListedRecord::new).collect(), chunk: Weak::new() }
    }

    pub(super) fn of_chunk(chunk: &Arc<Chunk>) -> Self {
        Self { chunk: Arc::downgrade(chunk), ..Self::of_records(chunk.records()) }
    }

    /// Returns the pods as parts of the message, and how many bytes of pods it had to read for that.
    pub(crate) fn into_parts(self, mask: &Mask) -> (Vec<Bytes>, usize) {
        let mut list = ListBuilder::new(mask, usize::MAX);
        match self.chunk.upgrade() {
            Some(chunk) => chunk.add_to(&mut list),
            None => list.add_uncached(&self.records),
        }

        let has_read_pods = !list.is_cached && !mask.is_all();
        let read_bytes =
            if has_read_pods { self.records.iter().map(|pod| pod.held_bytes()).sum() } else { 0 };
        (list.parts, read_bytes)
    }
}

#[cfg(any(test, feature = "testing"))]
impl ListAnswer {
    /// Encodes all parts at once.
    pub fn into_parts(self) -> Arc<[Bytes]> {
        match self {
            Self::Complete(parts) => parts,
            Self::Deferred(list) => {
                let DeferredList { prefix, pieces, mask } = *list;
                let pods = pieces.into_iter().flat_map(|piece| piece.into_parts(&mask).0);
                std::iter::once(prefix).chain(pods).collect()
            }
        }
    }
}

/// Encodes pods with the fields in `mask`, as elements of a ListPodsResponse.
pub(super) fn encode(records: &[impl Deref<Target = Record>], mask: &Mask) -> Vec<u8> {
    let mut body = Vec::new();
    for record in records {
        record.append_list_element(mask, &mut body);
    }
    body
}
