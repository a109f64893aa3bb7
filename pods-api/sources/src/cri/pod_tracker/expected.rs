//! Changes that an event reported and that the runtime's status calls do not show yet.
//!
//! The status calls lag behind the events by tens of milliseconds. So the pod is read again, with growing
//! delays, until a read shows the change or the change expires.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::{Duration, Instant};

use pods_api_core::pod::ContainerId;
use pods_api_core::pod::status::{RunState, RuntimePod};

/// How long the status calls may lag behind an event. If they still do not show its change after that, it is
/// dropped.
pub(super) const MAX_STATUS_LAG: Duration = Duration::from_secs(5);
/// The delay before a pod is read after the exit of a container.
///
/// containerd reports the exit, cleans up for 20 ms or on a busy node for longer, and then reports the
/// deletion of the task, which causes a read. An earlier read would not show the exit. This delay is for a
/// runtime that stalls.
pub(super) const EXIT_LAG: Duration = Duration::from_millis(250);
/// The delay from the deletion of a task to the read that confirms an exit which is already shown. containerd
/// updates its status after that event.
pub(super) const CONFIRMATION_LAG: Duration = Duration::from_millis(10);
/// The delay before a new container is looked up. containerd reports it shortly before it lists it.
pub(super) const CREATION_LAG: Duration = Duration::from_millis(20);
pub(super) const MIN_READ_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const MAX_READ_INTERVAL: Duration = Duration::from_millis(500);
/// Expected changes that are kept. A storm of events causes more of them, and a full list then finds the
/// changes.
pub(super) const MAX_EXPECTED: usize = pods_api_core::sizing::supported_node::CONTAINERS;

/// The changes of a container or sandbox, in the order in which they happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExpectedChange {
    Created,
    Started,
    Ended,
}

impl ExpectedChange {
    /// Whether the pod shows this change of the container or sandbox `id`.
    pub(super) fn is_visible(self, pod: &RuntimePod, id: &ContainerId) -> bool {
        let container = pod.container(id);
        let sandbox = pod.sandboxes().iter().find(|sandbox| sandbox.id.as_str() == id.as_str());
        match self {
            Self::Created => container.is_some() || sandbox.is_some(),
            Self::Started => container.is_some_and(|it| it.state != RunState::Created) || sandbox.is_some(),
            Self::Ended => {
                container.is_some_and(|it| it.state == RunState::Exited)
                    || sandbox.is_some_and(|it| !it.is_ready)
            }
        }
    }
}

#[derive(Debug)]
struct Expectation {
    change: ExpectedChange,
    expires_at: Instant,
    next_read: Instant,
    delay: Duration,
}

/// The latest expected change of each container and sandbox.
#[derive(Debug, Default)]
pub(super) struct ExpectedChanges {
    by_id: HashMap<ContainerId, Expectation>,
}

impl ExpectedChanges {
    /// Records that an event has announced a change of a container or sandbox, and schedules a read of its
    /// pod after `delay`. Each ID has one expected change, so the new one usually replaces the old one.
    ///
    /// Returns `false`, and records nothing, if the ID is new and too many changes are expected.
    pub(super) fn insert(
        &mut self,
        id: ContainerId,
        change: ExpectedChange,
        delay: Duration,
        now: Instant,
    ) -> bool {
        let new = Expectation { change, expires_at: now + MAX_STATUS_LAG, next_read: now + delay, delay };
        let is_full = self.by_id.len() >= MAX_EXPECTED;
        match self.by_id.entry(id) {
            Entry::Occupied(mut entry) => {
                let old = entry.get_mut();
                // Changes are ordered as they happen. For example, a start that is reported after the end is
                // late.
                let is_late_event = change < old.change;
                // If the end is reported twice, the second report must not postpone the read.
                let is_repeated_end = change == ExpectedChange::Ended && old.change == ExpectedChange::Ended;
                let would_postpone_read = is_repeated_end && old.next_read <= new.next_read;
                if is_late_event || would_postpone_read {
                    // The old change and its read stay, and only expire later.
                    old.expires_at = new.expires_at;
                } else {
                    *old = new;
                }
            }
            Entry::Vacant(_) if is_full => return false,
            Entry::Vacant(entry) => {
                entry.insert(new);
            }
        }
        true
    }

    /// Returns the expected changes for which a read of the pod is due now, each with the ID of its container
    /// or sandbox.
    ///
    /// Such a change stays expected, with twice the delay before its next read, unless this read is its last.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(ContainerId, ExpectedChange)> {
        let mut due = Vec::new();
        self.by_id.retain(|id, expected| {
            // An expired change causes one last read.
            let is_expired = expected.expires_at <= now;
            let is_due = is_expired || expected.next_read <= now;
            if !is_due {
                return true;
            }
            due.push((id.clone(), expected.change));
            expected.delay = (expected.delay * 2).min(MAX_READ_INTERVAL);
            expected.next_read = now + expected.delay;

            // A creation causes only one read, because the start has an event, too.
            let is_last_read = is_expired || expected.change == ExpectedChange::Created;
            !is_last_read
        });
        due
    }

    pub(super) fn get(&self, id: &ContainerId) -> Option<ExpectedChange> {
        self.by_id.get(id).map(|expected| expected.change)
    }

    /// When [`Self::take_due`] has something to return.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.by_id.values().map(|expected| expected.next_read.min(expected.expires_at)).min()
    }

    /// Keeps only the changes for which `is_pending` returns true.
    pub(super) fn retain(&mut self, is_pending: impl Fn(&ContainerId, ExpectedChange) -> bool) {
        self.by_id.retain(|id, expected| is_pending(id, expected.change));
    }

    pub(super) fn clear(&mut self) {
        self.by_id.clear();
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }
}
