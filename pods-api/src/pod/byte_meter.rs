//! Counts the memory that records use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the bytes of all records in memory, also of those that only a watch log or a slow watch still
/// needs.
///
/// Any thread can drop a record and so change the counter. The store's thread reads it, to enforce the memory
/// limit.
#[derive(Debug, Clone, Default)]
pub struct ByteMeter(Arc<AtomicUsize>);

impl ByteMeter {
    /// The number of bytes.
    pub fn bytes(&self) -> usize {
        // Relaxed: no other memory depends on this number.
        self.0.load(Ordering::Relaxed)
    }

    /// Adds `bytes` until the result is dropped.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Charge { meter: self.clone(), bytes }
    }
}

/// Bytes that a [`ByteMeter`] counts until this is dropped.
#[derive(Debug)]
pub struct Charge {
    meter: ByteMeter,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.meter.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
