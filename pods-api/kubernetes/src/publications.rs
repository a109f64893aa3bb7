//! Wakes the watches after each publication.
//!
//! The store's thread wakes one task of this module, and that task wakes the watches. So the cost of a
//! publication does not depend on their number.

use tokio::sync::Notify;
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::timeline::PodTimeline;

/// Wakes the watches.
#[derive(Debug)]
pub struct WatchNotifier {
    /// The value is false once the server stops.
    watches: Sender<bool>,
    /// Notified for each new watch. The relay waits for it while there is none.
    subscription: Notify,
    /// Cancelled once the server stops, for the requests that wait for something else than the timeline.
    closed: CancellationToken,
}

/// Waits for publications, for one watch.
#[derive(Debug)]
pub struct Publications(Receiver<bool>);

impl WatchNotifier {
    pub(crate) fn new() -> Self {
        Self { watches: Sender::new(true), subscription: Notify::new(), closed: CancellationToken::new() }
    }

    /// Wakes the watches after each publication of the timeline. Never returns.
    pub async fn relay(&self, timeline: &PodTimeline) {
        loop {
            // Without watches, publications do not wake this thread.
            while self.watches.receiver_count() == 0 {
                self.subscription.notified().await;
            }
            timeline.next_publication().await;
            // Watches compare the timeline with what they have sent, so the value need not change.
            self.watches.send_modify(|_| {});
        }
    }

    /// Ends all watches, including watches that are opened later.
    pub(crate) fn close(&self) {
        self.watches.send_replace(false);
        self.closed.cancel();
    }

    /// Completes when the watches must end. Publications do not wake it.
    pub(super) fn closed(&self) -> WaitForCancellationFutureOwned {
        self.closed.clone().cancelled_owned()
    }

    /// Checks a condition now and after each publication. Returns when it holds, or the server stops.
    pub async fn until(&self, holds: impl Fn() -> bool) {
        let mut publications = self.subscribe();
        while !holds() {
            let is_open = publications.next().await;
            if !is_open {
                return;
            }
        }
    }

    /// Subscribes a watch. Call this before reading the timeline, so that the watch misses no publication.
    pub fn subscribe(&self) -> Publications {
        let publications = Publications(self.watches.subscribe());
        self.subscription.notify_one();
        publications
    }
}

impl Publications {
    /// Waits for the next publication. Returns false when the server stops.
    pub async fn next(&mut self) -> bool {
        if !self.is_open() {
            return false;
        }
        let has_notifier = self.0.changed().await.is_ok();
        has_notifier && self.is_open()
    }

    fn is_open(&self) -> bool {
        *self.0.borrow()
    }
}
