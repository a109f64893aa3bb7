//! Applies the events of the runtime, and hints of the kernel: records their facts, and reads their pods.

use std::time::{Duration, Instant, SystemTime};

use pods_api_core::pod::status::Exit;
use pods_api_core::pod::{ContainerId, PodUid, RuntimeHint};

use super::expected::{
    CONFIRMATION_LAG, CREATION_LAG, EXIT_LAG, ExpectedChange, MAX_EXPECTED, MIN_READ_INTERVAL,
};
use super::{ChangedPart, ChangedPod, PodTracker, late_reason_reads};
use crate::cri::client::LookupScope;
use crate::cri::events::{EventSource, RuntimeEvent};

impl PodTracker {
    /// Applies an event. Returns the pod if the event itself changes it.
    pub(in crate::cri) fn apply_event(&mut self, event: RuntimeEvent, now: Instant) -> Option<ChangedPod> {
        match event {
            RuntimeEvent::Created(id) => {
                self.read_later_until(id, ExpectedChange::Created, CREATION_LAG, now);
            }
            RuntimeEvent::Started(id) => self.read_now_until(id, ExpectedChange::Started, now),
            RuntimeEvent::Stopped(id) if self.has_shown_exit(&id) => {
                self.read_later_until(id, ExpectedChange::Ended, CONFIRMATION_LAG, now);
            }
            RuntimeEvent::Stopped(id) => self.read_now_until(id, ExpectedChange::Ended, now),
            RuntimeEvent::Updated(id) => {
                if let Some(uid) = self.owners.get(&id).cloned() {
                    self.request_read(&uid, ChangedPart::Id(id));
                }
            }
            RuntimeEvent::Removed(id) => self.apply_removal(id, now),
            RuntimeEvent::OutOfMemory(id) => self.apply_oom_kill(&id, now),
            RuntimeEvent::Exited(id, exit) => return self.apply_exit(id, exit, now),
        }
        None
    }

    /// Forgets a container or sandbox that the runtime has removed, and reads its pod.
    fn apply_removal(&mut self, id: ContainerId, now: Instant) {
        self.expected.retain(|expected, _| *expected != id);
        let Some(uid) = self.owners.remove(&id) else { return };
        let Some(tracked) = self.pods.get_mut(&uid) else { return };
        tracked.plan.remove(&id, now);
        self.request_read(&uid, ChangedPart::Id(id));
    }

    /// Records the first OOM kill in a container. Reads its pod now, and again later for a late reason.
    fn apply_oom_kill(&mut self, id: &ContainerId, now: Instant) {
        let Some(facts) = self.facts_of(id, now) else { return };
        // A container can cause any number of these events.
        if facts.had_oom_kill {
            return;
        }
        facts.had_oom_kill = true;

        self.read_pod_of(id, LookupScope::Containers);
        if let Some(uid) = self.owners.get(id) {
            self.timers.extend(late_reason_reads(uid, now));
        }
    }

    /// Records the exit of a container that an event of the runtime reports. The runtime's statuses lag
    /// behind its events, so this also schedules reads of the pod until they show the exit.
    ///
    /// Returns the pod with this exit for the store. Returns `None` if the pod is unknown or has not changed.
    fn apply_exit(&mut self, id: ContainerId, exit: Exit, now: Instant) -> Option<ChangedPod> {
        if let Some(facts) = self.facts_of(&id, now) {
            // If an exit with the same code has been reported before, for example by the kernel, keep its
            // time.
            let is_known = facts.exit.is_some_and(|known| known.code == exit.code);
            if !is_known {
                facts.exit = Some(exit);
            }
        }

        let Some(uid) = self.owners.get(&id).cloned() else {
            // The pod is unknown, so only a read can show the exit.
            self.read_now_until(id, ExpectedChange::Ended, now);
            return None;
        };
        self.read_later_until(id, ExpectedChange::Ended, EXIT_LAG, now);
        self.show_facts(&uid)
    }

    /// Applies a hint. Returns the pod if the hint itself changes it. `events` is `None` while the runtime is
    /// away.
    pub(in crate::cri) fn apply_hint(
        &mut self,
        hint: RuntimeHint,
        events: Option<EventSource>,
        now: Instant,
        time: SystemTime,
    ) -> Option<ChangedPod> {
        match hint {
            RuntimeHint::Appeared(uid, id) => self.apply_new_cgroup(&uid, &id, events),
            RuntimeHint::Ended(id) => {
                self.record_empty_cgroup(&id, now, time);
                return self.expect_end(id, events, now);
            }
            RuntimeHint::Exited(id, code) => {
                self.record_kernel_exit(&id, code, now, time);
                return self.expect_end(id, events, now);
            }
            RuntimeHint::OutOfMemory(id) => self.apply_oom_kill(&id, now),
            RuntimeHint::Everything => self.request_list(),
            RuntimeHint::UnknownContainer(uid) => self.force_report(&uid),
        }
        None
    }

    /// Asks the runtime about the container or sandbox of a new cgroup, unless it is known already.
    fn apply_new_cgroup(&mut self, uid: &PodUid, id: &ContainerId, events: Option<EventSource>) {
        if self.owners.contains_key(id) {
            return;
        }
        if self.pods.contains_key(uid) {
            self.read_pod_of(id, LookupScope::Containers);
            return;
        }
        // The pod is new. With an event stream, the runtime reports it when it is visible.
        let is_connected_without_events = events == Some(EventSource::None);
        if is_connected_without_events {
            self.request_list();
        }
    }

    /// Handles the kernel's report that a container or sandbox has ended: schedules reads of its pod until
    /// the runtime shows the end, too. `events` is the runtime's event stream, or `None` while there is no
    /// connection to the runtime.
    ///
    /// Returns the pod for the store if the exits that have been recorded so far change it.
    fn expect_end(
        &mut self,
        id: ContainerId,
        events: Option<EventSource>,
        now: Instant,
    ) -> Option<ChangedPod> {
        let Some(uid) = self.owners.get(&id).cloned() else {
            // Look the ID up only once, because the runtime may have removed it already.
            self.read_pod_of(&id, LookupScope::All);
            return None;
        };
        match events {
            // There is no connection, so nothing can be read. An empty cgroup then counts as an exit.
            None => return self.show_ends(&uid),
            // The read can wait: containerd sends an event when its status is about to show the end.
            Some(EventSource::Containerd) => self.read_later_until(id, ExpectedChange::Ended, EXIT_LAG, now),
            // With the event stream of CRI, or with a connection that has no stream, read the pod at once.
            Some(EventSource::Cri | EventSource::None) => self.read_now_until(id, ExpectedChange::Ended, now),
        }
        self.show_facts(&uid)
    }

    /// Whether the container's pod is known, and shows an exit from an event or from the kernel.
    fn has_shown_exit(&self, id: &ContainerId) -> bool {
        self.owners.contains_key(id) && self.facts.get(id).is_some_and(|facts| facts.exit.is_some())
    }

    /// Reads the pod of a container or sandbox now, and from then on until it shows the change.
    fn read_now_until(&mut self, id: ContainerId, change: ExpectedChange, now: Instant) {
        self.read_pod_of(&id, LookupScope::All);
        self.read_later_until(id, change, MIN_READ_INTERVAL, now);
    }

    /// Reads the pod of a container or sandbox after `delay`, and from then on until it shows the change.
    fn read_later_until(&mut self, id: ContainerId, change: ExpectedChange, delay: Duration, now: Instant) {
        let is_kept = self.expected.insert(id, change, delay, now);
        if !is_kept {
            // Too many changes are expected. A full list finds this one.
            self.request_list();
        }
    }

    /// Reads the pod of a container or sandbox as soon as possible. Looks the pod up first if it is unknown.
    pub(super) fn read_pod_of(&mut self, id: &ContainerId, scope: LookupScope) {
        match self.owners.get(id).cloned() {
            Some(uid) => self.request_read(&uid, ChangedPart::Id(id.clone())),
            None if self.lookups.len() < MAX_EXPECTED => self.lookups.push((id.clone(), scope)),
            None => self.is_list_requested = true,
        }
    }
}
