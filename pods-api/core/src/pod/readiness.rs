//! Whether the server has read all required sources.

use std::sync::atomic::{AtomicU8, Ordering};

use super::update::SourceId;

/// The required sources whose first complete set of pods is not published yet.
///
/// A server that is ready stays ready: if a source fails later, its pods stay as they were.
#[derive(Debug)]
pub struct Readiness {
    /// The bits of the sources, as in [`bit_of`]. The store's thread clears them, and any thread reads them.
    waiting: AtomicU8,
}

fn bit_of(source: SourceId) -> u8 {
    1 << source as u8
}

impl Readiness {
    /// Creates the state of a server that waits for `required`. Without required sources it is ready at once.
    pub(super) fn new(required: &[SourceId]) -> Self {
        Self { waiting: AtomicU8::new(required.iter().fold(0, |bits, source| bits | bit_of(*source))) }
    }

    /// Whether the server may answer.
    pub fn is_ready(&self) -> bool {
        // Acquire pairs with the Release in `record_delivery`. A thread that sees the server ready then loads
        // a snapshot with the pods of all required sources.
        self.waiting.load(Ordering::Acquire) == 0
    }

    /// Whether the server is ready once these sources have been published.
    pub(super) fn is_ready_with(&self, sources: &[SourceId]) -> bool {
        let waiting = self.waiting.load(Ordering::Acquire);
        sources.iter().fold(waiting, |waiting, source| waiting & !bit_of(*source)) == 0
    }

    /// The names of the required sources whose pods are missing.
    pub fn waiting_for(&self) -> Vec<&'static str> {
        let waiting = self.waiting.load(Ordering::Acquire);
        let sources = SourceId::ALL.into_iter().filter(|source| waiting & bit_of(*source) != 0);
        sources.map(SourceId::as_str).collect()
    }

    /// Records that the first complete set of `source` has been published.
    pub(super) fn record_delivery(&self, source: SourceId) {
        self.waiting.fetch_and(!bit_of(source), Ordering::Release);
    }
}
