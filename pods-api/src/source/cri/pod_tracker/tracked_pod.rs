//! One pod of the runtime, and why it has to be read again.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};

use super::read_plan::{ChangedPart, ReadPlan};
use crate::pod::status::{RunState, RuntimePod};
use crate::pod::{ContainerId, PodUid};
use crate::source::cri::client::ListedPod;
use crate::source::cri::queue::ReadQueue;

/// The delay before a failed read is retried. It doubles with each failure.
pub(super) const FIRST_FAILURE_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// The delay before a pod is read again because a container has not started yet, or because the runtime does not know
/// its state. It doubles with each read. No event reports that a container failed to start.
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
        if self.failure_delays.is_some() { queue.retry(uid.clone()) } else { queue.push(uid.clone()) }
    }

    /// Applies the pod's entry in a list to the plan and to the `owners` of IDs. Returns whether it shows something new.
    pub(super) fn apply_list(
        &mut self,
        uid: &PodUid,
        listed: &ListedPod,
        requested_at: Instant,
        owners: &mut HashMap<ContainerId, PodUid>,
    ) -> bool {
        let missing: Vec<_> = self.plan.ids.ids().filter(|id| !listed.contains(id)).collect();
        let is_new = self.plan.apply_list(listed, requested_at);
        if is_new {
            missing.iter().for_each(|id| drop(owners.remove(id)));
            owners.extend(self.plan.ids.ids().map(|id| (id, uid.clone())));
        }
        is_new
    }

    /// Records that a read has failed. Returns the delay before the next one.
    pub(super) fn record_failure(&mut self) -> Duration {
        self.plan.needs_list = true;
        next_delay(&mut self.failure_delays, FIRST_FAILURE_RETRY)
    }

    /// Schedules another read if a container or the sandbox is unsettled. Returns `None` if one is scheduled already.
    pub(super) fn schedule_unsettled_retry(
        &mut self,
        pod: &RuntimePod,
        has_events: bool,
        now: Instant,
    ) -> Option<(Instant, ChangedPart)> {
        let is_unsettled = |state| matches!(state, RunState::Created | RunState::Unknown);
        let container = pod.containers().iter().find(|container| is_unsettled(container.state));
        let sandbox = pod.active_sandbox().filter(|sandbox| sandbox.lacks_ips());
        let unsettled = container.map(|it| it.id.clone()).or_else(|| Some(sandbox?.id.as_str().into()));
        if std::mem::replace(&mut self.unsettled, unsettled.clone()) != unsettled {
            (self.unsettled_delays, self.unsettled_retry) = (None, None);
        }
        let unsettled = unsettled?;
        if self.unsettled_retry.is_some_and(|at| at > now) {
            return None;
        }
        let first = if has_events { FIRST_UNSETTLED_RETRY_WITH_EVENTS } else { FIRST_UNSETTLED_RETRY };
        let at = self.unsettled_retry.insert(now + next_delay(&mut self.unsettled_delays, first));
        Some((*at, ChangedPart::Id(unsettled)))
    }
}

fn next_delay(delays: &mut Option<ExponentialBackoff>, first: Duration) -> Duration {
    let builder =
        ExponentialBuilder::new().with_min_delay(first).with_max_delay(MAX_RETRY).without_max_times();
    delays.get_or_insert_with(|| builder.build()).next().unwrap_or(MAX_RETRY)
}
