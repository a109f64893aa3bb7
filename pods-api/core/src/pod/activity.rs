//! What the API server shows of changes that the kubelet's watch can miss.

use std::sync::atomic::{AtomicBool, Ordering};

/// The store's thread writes this, and the `upstream` thread reads it. Relaxed, because the next read is soon
/// enough.
#[derive(Debug, Default)]
pub struct ApiServerActivity {
    is_connected: AtomicBool,
    has_changes: AtomicBool,
}

impl ApiServerActivity {
    pub fn set_connected(&self, is_connected: bool) {
        if self.is_connected.swap(is_connected, Ordering::Relaxed) != is_connected {
            self.record_change();
        }
    }

    /// Records that a pod has come or gone, or has another status.
    pub fn record_change(&self) {
        self.has_changes.store(true, Ordering::Relaxed);
    }

    /// Whether there may have been such a change since the last call. Without the API server, that is always
    /// possible.
    pub fn take_changes(&self) -> bool {
        self.has_changes.swap(false, Ordering::Relaxed) || !self.is_connected.load(Ordering::Relaxed)
    }
}
