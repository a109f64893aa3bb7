//! Finds the caches that no client uses, without reading a clock for each request.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The time between two sweeps, in which the control thread evicts idle caches.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A cache is evicted by this sweep after its last use: after 40 to 50 s. So it stays for a client that lists
/// every 30 s.
pub const IDLE_SWEEPS: u8 = 5;

/// The sweeps that a cache has left. Readers reset it, and the control thread counts down. The operations are
/// relaxed, because an early eviction only costs time.
#[derive(Debug, Default)]
pub struct IdleCountdown(AtomicU8);

impl IdleCountdown {
    pub fn record_use(&self) {
        // Without the store, the processors can share the cache line.
        if !self.is_just_used() {
            self.0.store(IDLE_SWEEPS, Ordering::Relaxed);
        }
    }

    /// Whether there was a use since the last sweep.
    pub(crate) fn is_just_used(&self) -> bool {
        self.0.load(Ordering::Relaxed) == IDLE_SWEEPS
    }

    /// Whether the cache has never been used, or not for [`IDLE_SWEEPS`].
    pub(crate) fn is_idle(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    /// Counts a sweep, and returns how many are left. `None` if the cache was idle already.
    pub fn count_sweep(&self) -> Option<u8> {
        self.0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
            .ok()
            .map(|before| before - 1)
    }
}
