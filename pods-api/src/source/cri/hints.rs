//! Receives hints from other threads: from the `kernel` thread, and from the store when the kubelet reports a container
//! that the runtime has not shown yet.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::report::RuntimeStatus;
use crate::pod::RuntimeHint;

/// Hints that can be queued. When the queue is full, a hint is dropped and counted, and the reconciler lists
/// everything.
const QUEUE_LENGTH: usize = 1024;

/// The sending end of the hint queue. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RuntimeHints {
    queue: mpsc::Sender<RuntimeHint>,
    status: Arc<RuntimeStatus>,
}

impl RuntimeHints {
    /// Also returns the reconciler's end of the queue.
    pub(super) fn new(status: Arc<RuntimeStatus>) -> (Self, mpsc::Receiver<RuntimeHint>) {
        let (queue, receiver) = mpsc::channel(QUEUE_LENGTH);
        (Self { queue, status }, receiver)
    }

    /// Makes the reconciler read what the hint is about. Never blocks.
    pub fn send(&self, hint: RuntimeHint) {
        let is_dropped = self.queue.try_send(hint).is_err();
        self.status.update(|report| {
            report.counts.hints += 1;
            report.counts.hints_dropped += u64::from(is_dropped);
        });
    }
}
