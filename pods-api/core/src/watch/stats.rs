//! Counters of all watches, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// The hub's counters. They are independent of each other, so all accesses are relaxed.
#[derive(Debug, Default)]
pub struct HubStats {
    dropped: AtomicU64,
    cut_for_memory: AtomicU64,
    coalesced: AtomicU64,
    pinned_bytes: AtomicU64,
    history_bytes: AtomicU64,
}

impl HubStats {
    /// Watches that ended because they were too slow. Like the kubelet,
    /// `kubelet_pod_watch_events_dropped_total` counts each of them once.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// The part of [`HubStats::dropped`] that the hub ended to free memory.
    #[must_use]
    pub fn cut_for_memory(&self) -> u64 {
        self.cut_for_memory.load(Ordering::Relaxed)
    }

    /// The number of times that a slow watch switched from single events to the newest state of each pod.
    #[must_use]
    pub fn coalesced(&self) -> u64 {
        self.coalesced.load(Ordering::Relaxed)
    }

    /// Memory that only watches used at the last publication.
    pub(super) fn pinned_at_publication(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Memory that old states of pods used in the history at the last publication.
    #[must_use]
    pub(crate) fn history_bytes(&self) -> u64 {
        self.history_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn count_dropped(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_cut_for_memory(&self) {
        self.count_dropped();
        self.cut_for_memory.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_coalesced(&self) {
        self.coalesced.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn set_memory(&self, pinned_bytes: usize, history_bytes: usize) {
        self.pinned_bytes.store(pinned_bytes as u64, Ordering::Relaxed);
        self.history_bytes.store(history_bytes as u64, Ordering::Relaxed);
    }
}
