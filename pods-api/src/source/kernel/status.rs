//! The status of the eBPF programs, for metrics and `/readyz`. The `kernel` thread writes it, and the control thread
//! reads it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use aya::maps::{MapData, PerCpuArray};
use pods_api_common::{Counters, EventKind};

use super::pins::Pins;
use super::unavailable::EbpfUnavailable;

/// The status of the attached eBPF programs, or why the server runs without them.
pub(crate) type EbpfState = Result<Arc<EbpfStatus>, EbpfUnavailable>;

/// The counters of the eBPF programs, and of the events that the server has read.
///
/// Only the `kernel` thread changes the atomics, and scrapes read them. They do not depend on each other, so `Relaxed`
/// is enough.
pub struct EbpfStatus {
    pub(super) counters: PerCpuArray<MapData, Counters>,
    pub(super) ring_bytes: u32,
    pub(super) pins_problem: Option<String>,
    /// Only the control thread locks them. They are removed with the `kernel` thread.
    pub(super) pins: Weak<Mutex<Pins>>,
    pub(super) received: [AtomicU64; EventKind::ALL.len()],
    pub(super) map_failures: AtomicU64,
}

impl EbpfStatus {
    /// Returns the counters of each CPU.
    pub fn counters(&self) -> Vec<Counters> {
        self.counters.get(&0, 0).map(|values| values.to_vec()).unwrap_or_default()
    }

    /// After a handover, moves the pins into place once the previous server has removed its own. Call this every second.
    pub(crate) fn check_pins(&self) {
        if let Some(pins) = self.pins.upgrade()
            && let Err(error) = pins.lock().unwrap_or_else(PoisonError::into_inner).move_into_place()
        {
            tracing::debug!(%error, "cannot move the pins yet");
        }
    }

    /// The number of events that the programs could not send.
    pub(super) fn lost(&self) -> u64 {
        self.counters().iter().map(Counters::lost).sum()
    }

    pub(super) fn count_received(&self, kind: EventKind) {
        // Kinds are numbered from 1.
        self.received[kind as usize - 1].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_map_failure(&self) {
        self.map_failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of events that the server has read, by kind.
    pub fn received(&self) -> impl Iterator<Item = (&'static str, u64)> {
        EventKind::ALL
            .iter()
            .zip(&self.received)
            .map(|((_, label), count)| (*label, count.load(Ordering::Relaxed)))
    }

    /// How often an entry could not be written to the map `pods_cgroups`.
    pub fn map_failures(&self) -> u64 {
        self.map_failures.load(Ordering::Relaxed)
    }

    /// Describes the status in one line, for `/readyz?verbose` and `doctor`.
    pub fn summary(&self) -> String {
        let received: u64 = self.received().map(|(_, count)| count).sum();
        let mut text = format!(
            "attached, ring buffer of {} KiB, {received} events, {} lost",
            self.ring_bytes / 1024,
            self.lost()
        );
        if let Some(problem) = &self.pins_problem {
            text = format!("{text}; not pinned: {problem}");
        }
        text
    }
}
