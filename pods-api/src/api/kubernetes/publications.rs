//! Wakes the watches after each publication.
//!
//! The store's thread wakes one task of this module, and that task wakes the watches. So the cost of a publication does
//! not depend on their number.

use tokio::sync::watch::{Receiver, Sender};

use super::timeline::PodTimeline;

/// Wakes the watches. The value is false once the server stops.
#[derive(Debug)]
pub(super) struct WatchNotifier(Sender<bool>);

/// Waits for publications, for one watch.
#[derive(Debug)]
pub(super) struct Publications(Receiver<bool>);

impl WatchNotifier {
    pub(super) fn new() -> Self {
        Self(Sender::new(true))
    }

    /// Wakes the watches after each publication of the timeline. Never returns.
    pub(super) async fn relay(&self, timeline: &PodTimeline) {
        loop {
            timeline.next_publication().await;
            // Watches compare the timeline with what they have sent, so the value need not change.
            self.0.send_modify(|_| {});
        }
    }

    /// Ends all watches, including watches that are opened later.
    pub(super) fn close(&self) {
        self.0.send_replace(false);
    }

    /// Subscribes a watch. Call this before reading the timeline, so that the watch misses no publication.
    pub(super) fn subscribe(&self) -> Publications {
        Publications(self.0.subscribe())
    }
}

impl Publications {
    /// Waits for the next publication. Returns false when the server stops.
    pub(super) async fn next(&mut self) -> bool {
        *self.0.borrow() && self.0.changed().await.is_ok() && *self.0.borrow()
    }
}
