//! One pod of the runtime, and why it has to be read again.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use pods_api_core::pod::status::{RunState, RuntimePod};
use pods_api_core::pod::{ContainerId, PodUid};

use super::read_plan::{ChangedPart, ReadPlan};
use crate::cri::client::ListedPod;
use crate::cri::queue::ReadQueue;

/// The delay before a failed read is retried. It doubles with each failure.
pub(super) const FIRST_FAILURE_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// The delay before a pod is read again because a container has not started yet, or because the runtime does
/// not know its state. It doubles with each read. No event reports that a container failed to start.
const FIRST_UNSETTLED_RETRY: Duration = Duration::from_millis(10);
/// The same while an event reports each successful start. Most starts take less time.
const FIRST_UNSETTLED_RETRY_WITH_EVENTS: Duration = Duration::from_millis(150);

/// The last known state of a pod, and why it has to be read again.
#[derive(Debug, Default)]
pub(super) struct TrackedPod {
    /// The pod as last read. `None` until a read succeeds.
    pub(super) pod: Option<RuntimePod>,
    pub(super) plan: ReadPlan,
    /// Whether the next read is returned even if the pod has not changed.
    pub(super) needs_report: bool,
    /// The next delays, while reads fail.
    pub(super) failure_delays: Option<ExponentialBackoff>,
    /// A container that has not started or whose state is unknown, or a ready sandbox without a pod IP.
    unsettled: Option<ContainerId>,
    /// The next delays, while that one is unsettled.
    unsettled_delays: Option<ExponentialBackoff>,
    /// When the pod is read again because of it.
    unsettled_retry: Option<Instant>,
}

impl TrackedPod {
    pub(super) fn requested_at(&self) -> Option<Instant> {
        self.pod.as_ref().map(RuntimePod::requested_at)
    }

    pub(super) fn enqueue(&mut self, uid: &PodUid, changed: ChangedPart, queue: &mut ReadQueue<PodUid>) {
        self.plan.changed.insert(changed);
        let has_last_read_failed = self.failure_delays.is_some();
        if has_last_read_failed {
            queue.retry(uid.clone());
        } else {
            queue.push(uid.clone());
        }
    }

    /// Updates the known IDs of the pod's containers and sandboxes from `listed`, the pod's entry in a list
    /// of the runtime. Also updates `owners`, which maps each such ID to its pod.
    ///
    /// Returns whether the list differs from what was known. An outdated list is ignored, and gives `false`.
    pub(super) fn apply_list(
        &mut self,
        uid: &PodUid,
        listed: &ListedPod,
        requested_at: Instant,
        owners: &mut HashMap<ContainerId, PodUid>,
    ) -> bool {
        let unlisted_ids: Vec<_> = self.plan.ids.ids().filter(|id| !listed.contains(id)).collect();
        let differs = self.plan.apply_list(listed, requested_at);
        if !differs {
            return false;
        }

        for id in &unlisted_ids {
            owners.remove(id);
        }
        // Add the IDs of the plan, and not those of the list: if the plan's IDs are newer than the list, the
        // plan has kept them. This then restores the entries that the loop has removed.
        owners.extend(self.plan.ids.ids().map(|id| (id, uid.clone())));
        true
    }

    /// Records that a read has failed. Returns the delay before the next one.
    pub(super) fn record_failure(&mut self) -> Duration {
        self.plan.needs_list = true;
        next_delay(&mut self.failure_delays, FIRST_FAILURE_RETRY)
    }

    /// Schedules another read if a part of `pod` is unsettled: a container has not started or has an unknown
    /// state, or the sandbox lacks its pod IP. The delay grows while the same part stays unsettled.
    ///
    /// Returns the time of that read and the unsettled part, for which the caller sets a timer. Returns
    /// `None` if everything is settled, or if a read is scheduled already.
    pub(super) fn schedule_unsettled_retry(
        &mut self,
        pod: &RuntimePod,
        has_events: bool,
        now: Instant,
    ) -> Option<(Instant, ChangedPart)> {
        let unsettled = find_unsettled(pod);
        if unsettled != self.unsettled {
            // The delays start again for each container or sandbox.
            self.unsettled.clone_from(&unsettled);
            self.unsettled_delays = None;
            self.unsettled_retry = None;
        }
        let id = unsettled?;

        let is_scheduled = self.unsettled_retry.is_some_and(|at| at > now);
        if is_scheduled {
            return None;
        }
        // With an event stream, an event reports each successful start, so the read can wait longer.
        let first_delay = if has_events { FIRST_UNSETTLED_RETRY_WITH_EVENTS } else { FIRST_UNSETTLED_RETRY };
        let at = now + next_delay(&mut self.unsettled_delays, first_delay);
        self.unsettled_retry = Some(at);
        Some((at, ChangedPart::Id(id)))
    }
}

/// Returns the first container that has not started or whose state is unknown, or else the active sandbox if
/// it lacks a pod IP.
fn find_unsettled(pod: &RuntimePod) -> Option<ContainerId> {
    let is_unsettled = |state| matches!(state, RunState::Created | RunState::Unknown);
    if let Some(container) = pod.containers().iter().find(|container| is_unsettled(container.state)) {
        return Some(container.id.clone());
    }
    let sandbox = pod.active_sandbox().filter(|sandbox| sandbox.lacks_ips())?;
    Some(sandbox.id.as_str().into())
}

/// Returns the next of `delays`. If there are none yet, they begin with `first`.
fn next_delay(delays: &mut Option<ExponentialBackoff>, first: Duration) -> Duration {
    let builder =
        ExponentialBuilder::new().with_min_delay(first).with_max_delay(MAX_RETRY).without_max_times();
    delays.get_or_insert_with(|| builder.build()).next().unwrap_or(MAX_RETRY)
}
