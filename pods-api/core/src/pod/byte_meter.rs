//! Counts the memory that records use.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

/// Counts the bytes of all records in memory, also of those that only a watch log or a slow client still
/// needs.
///
/// Any thread can drop a record and so change the counters. The store's thread reads them, to enforce the
/// memory limits. The outdated pods of open lists have a count of their own, so that no watch is ended for
/// them.
#[derive(Debug, Clone, Default)]
pub struct ByteMeter(Arc<ByteCounts>);

/// All accesses are relaxed, because no other memory depends on these numbers.
#[derive(Debug, Default)]
struct ByteCounts {
    all: AtomicUsize,
    /// Signed, because a list can subtract a pod just before the store's thread adds it.
    of_lists: AtomicIsize,
}

impl ByteMeter {
    /// The number of bytes, without the outdated pods that open lists have yet to send.
    pub fn bytes(&self) -> usize {
        self.0.all.load(Ordering::Relaxed).saturating_sub(self.bytes_of_lists())
    }

    /// The bytes of the outdated pods that open lists have yet to send.
    pub fn bytes_of_lists(&self) -> usize {
        self.0.of_lists.load(Ordering::Relaxed).max(0).cast_unsigned()
    }

    /// Adds `bytes` until the result is dropped.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.all.fetch_add(bytes, Ordering::Relaxed);
        Charge { meter: self.clone(), bytes }
    }
}

/// Bytes that a [`ByteMeter`] counts until this is dropped.
#[derive(Debug)]
pub struct Charge {
    meter: ByteMeter,
    bytes: usize,
}

impl Charge {
    /// Counts the bytes for the lists, until [`Charge::move_from_lists`].
    pub(super) fn move_to_lists(&self) {
        self.meter.0.of_lists.fetch_add(self.bytes.cast_signed(), Ordering::Relaxed);
    }

    pub(super) fn move_from_lists(&self) {
        self.meter.0.of_lists.fetch_sub(self.bytes.cast_signed(), Ordering::Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.meter.0.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
