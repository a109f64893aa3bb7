//! Receives hints from other threads: from the `kernel` thread, and from the store when the kubelet reports a
//! container that the runtime has not shown yet.

use std::sync::Arc;

use pods_api_core::pod::status::StatusDecision;
use pods_api_core::pod::{DecisionSink, RuntimeHint};
use pods_api_wire::number::{META_UID, POD_METADATA};
use pods_api_wire::varint::{text_of, values_of};
use tokio::sync::mpsc;

use super::report::RuntimeStatus;

/// Hints that can be queued. When the queue is full, a hint is dropped and counted, and the reconciler lists
/// everything. That costs the runtime less than so many single reads, so the length does not depend on the
/// node's size.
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

/// Requests the reads that the store needs, and adds its findings to the report.
impl DecisionSink for RuntimeHints {
    /// Handles what the store has found while it computed the status of `pod`, which is an encoded Pod.
    fn receive(&self, pod: &[u8], decision: &StatusDecision) {
        let uid = text_of(values_of(pod, POD_METADATA).last().unwrap_or_default(), META_UID);
        match &decision.error {
            Some(error) => self.status.undecodable_pods.record(uid, error),
            None => self.status.undecodable_pods.resolve(uid),
        }

        // The kubelet may know a container that the last read from the runtime lacks, so request another
        // read.
        if decision.needs_read {
            self.send(RuntimeHint::UnknownContainer(uid.into()));
        }

        // The store has compared a new status of the kubelet with the one that it derives from the runtime.
        // Count the fields that differ.
        if let Some(fields) = decision.comparison {
            self.status.update(|report| {
                report.counts.comparisons += 1;
                for (name, differs) in fields {
                    *report.differences.entry(name).or_default() += u64::from(differs);
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn comparisons_and_errors_of_the_store_are_counted() {
        let (hints, _queue) = RuntimeHints::new(Arc::default());
        let mut fields = [("state", false); 12];
        fields[0] = ("phase", true);
        hints.receive(&[], &StatusDecision { comparison: Some(fields), ..Default::default() });
        hints
            .receive(&[], &StatusDecision { error: String::decode(&[0xff][..]).err(), ..Default::default() });
        let report = hints.status.report();
        assert_eq!(report.differences, [("phase", 1), ("state", 0)].into());
        assert_eq!((report.counts.comparisons, hints.status.undecodable_pods.total()), (1, 1));
    }
}
