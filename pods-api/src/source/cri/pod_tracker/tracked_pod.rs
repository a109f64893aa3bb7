//! One pod of the runtime, and why it has to be read again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::backoff;
use super::ends::KernelEnd;
use super::kernel_exits::FirstState;
use crate::pod::status::{RunState, RuntimePod};
use crate::pod::{ContainerId, PodUid};
use crate::source::cri::client::ListedPod;
use crate::source::cri::queue::ReadQueue;

/// The delay before a pod is read again because a container has not started yet, or because the runtime does not know
/// its state. It doubles with each read. No event reports that a container failed to start.
const FIRST_UNSETTLED_RETRY: Duration = Duration::from_millis(10);

/// The last known state of a pod, and why it has to be read again.
#[derive(Debug, Default)]
pub(super) struct TrackedPod {
    /// The pod as last read. `None` until a read succeeds.
    pub(super) pod: Option<RuntimePod>,
    /// The list entry that the last read was based on.
    pub(super) listed: ListedPod,
    /// The pod's entry in a full list after the last read, and when that list was requested. The next read uses the
    /// entry and saves a list call, for which the runtime would go through all its containers.
    pub(super) newer_listed: Option<(Instant, ListedPod)>,
    /// Whether the pod may have changed after a list in progress was requested. That list does not set `newer_listed`.
    /// Cleared when the next read starts.
    pub(super) has_newer_change: bool,
    /// Whether the next list causes a read even if the pod's entry has not changed.
    pub(super) needs_read: bool,
    /// Whether the next read is returned even if the pod has not changed.
    pub(super) needs_report: bool,
    /// The ends of containers that only the kernel has reported.
    pub(super) ends: Vec<KernelEnd>,
    /// The first processes of the containers that were seen running.
    pub(super) firsts: BTreeMap<ContainerId, FirstState>,
    /// Consecutive reads that failed.
    pub(super) failures: u32,
    /// Consecutive reads with an unsettled container: one that has not started, or whose state is unknown.
    unsettled_reads: u32,
    /// When the pod is read again because of an unsettled container.
    unsettled_retry: Option<Instant>,
}

impl TrackedPod {
    pub(super) fn requested_at(&self) -> Option<Instant> {
        self.pod.as_ref().map(RuntimePod::requested_at)
    }

    pub(super) fn enqueue(&self, uid: &PodUid, queue: &mut ReadQueue<PodUid>) {
        if self.failures > 0 { queue.retry(uid.clone()) } else { queue.push(uid.clone()) }
    }

    /// Enqueues a read that uses the pod's entry in a full list.
    pub(super) fn enqueue_listed(
        &mut self,
        uid: &PodUid,
        requested_at: Instant,
        listed: &ListedPod,
        queue: &mut ReadQueue<PodUid>,
    ) {
        self.newer_listed = (!self.has_newer_change).then(|| (requested_at, listed.clone()));
        self.enqueue(uid, queue);
    }

    /// Schedules another read if a container is unsettled. Returns its time, or `None` if one is scheduled already.
    pub(super) fn schedule_unsettled_retry(&mut self, pod: &RuntimePod, now: Instant) -> Option<Instant> {
        let is_unsettled = |state| matches!(state, RunState::Created | RunState::Unknown);
        if !pod.containers().iter().any(|container| is_unsettled(container.state)) {
            (self.unsettled_reads, self.unsettled_retry) = (0, None);
            return None;
        }
        if self.unsettled_retry.is_some_and(|at| at > now) {
            return None;
        }
        let at = now + backoff(FIRST_UNSETTLED_RETRY, self.unsettled_reads);
        self.unsettled_reads = self.unsettled_reads.saturating_add(1);
        self.unsettled_retry = Some(at);
        Some(at)
    }
}
