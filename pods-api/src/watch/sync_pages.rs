//! The initial sync of whole pods in pages, which sockets send without a copy.
//!
//! Writing the pages costs more than one copy into a socket, so they are only for watches that start at the same time. A
//! stalled watch keeps them, so they have a limit of their own. Beyond it, watches send slices of the records.

use std::sync::Arc;

use bytes::Bytes;

use super::message::EventMessage;
use super::view::View;
use crate::net::pages::{MIN_SEALED_BYTES, concat_in_pages};
use crate::pod::{ByteMeter, Charge, Record, Revision};

/// The pages may use this fraction of the limit for slow watches, in addition to it.
const SHARE_OF_LIMIT: usize = 16;

/// Limits the pages of all views.
#[derive(Debug)]
pub(super) struct SyncPages {
    meter: ByteMeter,
    max_bytes: usize,
}

/// The ADDED messages of some neighbouring pods, each with the revision of its record.
#[derive(Debug)]
pub(super) struct PagedMessages(Vec<(Revision, Bytes)>);

/// Counts pages until their last slice is dropped, which a connection can keep after the end of its watch.
struct ChargedPages {
    pages: Bytes,
    _charge: Charge,
}

impl SyncPages {
    pub(super) fn new(max_pinned_bytes: usize) -> Self {
        Self { meter: ByteMeter::default(), max_bytes: max_pinned_bytes / SHARE_OF_LIMIT }
    }

    /// Writes the messages of these pods. `None` if they are too small for pages, or the limit is reached.
    pub(super) fn write(&self, view: &View, records: &[Arc<Record>]) -> Option<PagedMessages> {
        let bytes = records.iter().map(|record| record.held_bytes()).sum();
        let _charge = self.meter.charge(bytes);
        if bytes < MIN_SEALED_BYTES || self.meter.bytes() > self.max_bytes {
            return None;
        }
        let messages: Vec<_> = records.iter().map(|record| view.added(record).into_parts()).collect();
        let mut pages =
            Bytes::from_owner(ChargedPages { pages: concat_in_pages(messages.as_flattened()), _charge });
        let slices = messages.iter().map(|[head, body]| pages.split_to(head.len() + body.len()));
        Some(PagedMessages(records.iter().map(|record| record.revision()).zip(slices).collect()))
    }
}

impl PagedMessages {
    /// Whether these are the messages of exactly these records. Each change of a pod has its own revision.
    pub(super) fn are_of(&self, records: &[Arc<Record>]) -> bool {
        self.0.iter().map(|(revision, _)| *revision).eq(records.iter().map(|record| record.revision()))
    }

    pub(super) fn get(&self, index: usize) -> Option<EventMessage> {
        self.0.get(index).map(|(_, message)| EventMessage::new(Bytes::new(), message.clone()))
    }
}

impl AsRef<[u8]> for ChargedPages {
    fn as_ref(&self) -> &[u8] {
        &self.pages
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};
    use crate::watch::Contract;

    #[test]
    fn pages_count_against_their_limit_until_the_last_message_is_dropped() {
        let record = |uid, revision| record_of(&PodSketch::new(uid).padding(30_000).source_pod(), revision);
        let (records, pages) = ([record("a", 1), record("b", 2)], SyncPages::new(SHARE_OF_LIMIT * 100_000));
        for view in [Contract::V1alpha1, Contract::Documented].map(View::whole) {
            let message = pages.write(&view, &records).unwrap().get(1).unwrap();
            assert!(pages.write(&view, &records).is_none());
            assert_eq!(message.to_bytes(), view.added(&records[1]).to_bytes());
        }
    }
}
