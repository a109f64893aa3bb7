//! Assembles an answer to ListPods from the chunks of a snapshot. Runs on the workers.
//!
//! The answer is one gRPC message, which begins with its length. So all pods must be encoded before the first
//! byte is sent. If the [`CacheBudget`] has no room for them, each call with a wide mask would need almost
//! one more copy of all pods. Such a call keeps only the length of each chunk, and encodes the chunk again
//! when the client is ready for it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::record::{MESSAGE_PREFIX_BYTES, Record, put_message_prefix};
use crate::util::cache_budget::CacheBudget;
use crate::wire::Mask;

/// The parts of one gRPC message.
#[derive(Debug)]
pub enum ListAnswer {
    /// All parts are encoded.
    Complete(Arc<[Bytes]>),
    /// Some parts are encoded only when they are sent.
    Deferred(Box<DeferredList>),
}

/// Returns the parts in their order, and encodes some of them only then.
#[derive(Debug)]
pub struct DeferredList {
    parts: VecDeque<ListPart>,
    mask: Mask,
    unsent_bytes: usize,
}

#[derive(Debug)]
enum ListPart {
    Encoded(Bytes),
    Deferred(Vec<Arc<Record>>),
}

/// Collects the pods of a list in their order.
pub(super) struct ListBuilder<'a> {
    pub(super) mask: &'a Mask,
    /// The first one is kept free for the prefix of the message.
    parts: Vec<ListPart>,
    message_bytes: usize,
    /// Whether all parts are in the caches of their chunks.
    pub(super) is_cached: bool,
}

impl<'a> ListBuilder<'a> {
    pub(super) fn new(mask: &'a Mask) -> Self {
        Self { mask, parts: vec![ListPart::Encoded(Bytes::new())], message_bytes: 0, is_cached: true }
    }

    pub(super) fn add_cached(&mut self, parts: impl IntoIterator<Item = Bytes>) {
        for part in parts {
            self.add_encoded(part);
        }
    }

    /// Adds whole pods as slices of their records.
    pub(super) fn add_records(&mut self, records: &[Arc<Record>]) {
        self.is_cached = false;
        for record in records {
            self.add_encoded(record.get_message().slice_ref(record.list_element()));
        }
    }

    /// Encodes pods for this call alone. The copy has room in the budget until the client has read it.
    pub(super) fn add_copy(&mut self, records: &[Arc<Record>]) {
        if records.is_empty() {
            return;
        }
        self.is_cached = false;
        let body = encode(records, self.mask);
        match CacheBudget::of_process().take(body.len()) {
            Some(room) => self.add_encoded(room.fill(body.into_boxed_slice())),
            None => self.add_without_room(records, body),
        }
    }

    /// Adds pods whose encoding, `body`, has found no room in the budget.
    pub(super) fn add_without_room(&mut self, records: &[Arc<Record>], body: Vec<u8>) {
        if self.mask.is_all() {
            return self.add_records(records);
        }
        self.is_cached = false;

        // The caller's share counts the bytes of the answer. With a narrow mask, a client that does not read
        // could keep far more in old records.
        let record_bytes: usize = records.iter().map(|record| record.held_bytes()).sum();
        let is_narrow = body.len() < record_bytes / 2;
        if is_narrow {
            return self.add_encoded(body.into_boxed_slice().into());
        }
        self.message_bytes += body.len();
        self.parts.push(ListPart::Deferred(records.to_vec()));
    }

    fn add_encoded(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.message_bytes += part.len();
            self.parts.push(ListPart::Encoded(part));
        }
    }

    pub(super) fn finish(mut self) -> ListAnswer {
        let mut prefix = BytesMut::with_capacity(MESSAGE_PREFIX_BYTES);
        put_message_prefix(&mut prefix, self.message_bytes);
        self.parts[0] = ListPart::Encoded(prefix.freeze());

        let is_complete = self.parts.iter().all(|part| matches!(part, ListPart::Encoded(_)));
        if is_complete {
            return ListAnswer::Complete(self.parts.into_iter().map(|part| part.encode(self.mask)).collect());
        }
        let unsent_bytes = MESSAGE_PREFIX_BYTES + self.message_bytes;
        ListAnswer::Deferred(Box::new(DeferredList {
            parts: self.parts.into(),
            mask: self.mask.clone(),
            unsent_bytes,
        }))
    }
}

#[cfg(test)]
impl ListAnswer {
    /// Encodes all parts at once.
    pub(crate) fn into_parts(self) -> Arc<[Bytes]> {
        match self {
            Self::Complete(parts) => parts,
            Self::Deferred(list) => list.collect(),
        }
    }
}

impl DeferredList {
    /// The length of the parts that have not been returned.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }
}

impl Iterator for DeferredList {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let part = self.parts.pop_front()?.encode(&self.mask);
        self.unsent_bytes -= part.len();
        Some(part)
    }
}

impl ListPart {
    fn encode(self, mask: &Mask) -> Bytes {
        match self {
            Self::Encoded(part) => part,
            Self::Deferred(records) => encode(&records, mask).into(),
        }
    }
}

/// Encodes pods with the fields in `mask`, as elements of a ListPodsResponse.
pub(super) fn encode(records: &[Arc<Record>], mask: &Mask) -> Vec<u8> {
    let mut body = Vec::new();
    for record in records {
        record.append_list_element(mask, &mut body);
    }
    body
}
