//! Applies the events of the runtime, and hints of the kernel: records their facts, and reads their pods.

use std::time::{Duration, Instant, SystemTime};

use super::expected::{
    CONFIRMATION_LAG, CREATION_LAG, EXIT_LAG, ExpectedChange, MAX_EXPECTED, MIN_READ_INTERVAL,
};
use super::{ChangedPart, ChangedPod, PodTracker, late_reason_reads};
use crate::pod::{ContainerId, RuntimeHint};
use crate::source::cri::client::LookupScope;
use crate::source::cri::events::{EventSource, RuntimeEvent};

impl PodTracker {
    /// Applies an event. Returns the pod if the event itself changes it.
    pub(in crate::source::cri) fn apply_event(
        &mut self,
        event: RuntimeEvent,
        now: Instant,
    ) -> Option<ChangedPod> {
        match event {
            RuntimeEvent::Created(id) => self.expect(id, ExpectedChange::Created, CREATION_LAG, now),
            RuntimeEvent::Started(id) => self.read_until(id, ExpectedChange::Started, now),
            RuntimeEvent::Stopped(id) if self.has_shown_exit(&id) => {
                self.expect(id, ExpectedChange::Ended, CONFIRMATION_LAG, now);
            }
            RuntimeEvent::Stopped(id) => self.read_until(id, ExpectedChange::Ended, now),
            RuntimeEvent::Updated(id) => {
                self.request_read(&self.owners.get(&id)?.clone(), ChangedPart::Id(id));
            }
            RuntimeEvent::Removed(id) => {
                self.expected.retain(|expected, _| *expected != id);
                let uid = self.owners.remove(&id)?;
                self.pods.get_mut(&uid)?.plan.remove(&id, now);
                self.request_read(&uid, ChangedPart::Id(id));
            }
            RuntimeEvent::OutOfMemory(id) => {
                // A container can cause any number of these events.
                if !std::mem::replace(&mut self.facts_of(&id, now)?.had_oom_kill, true) {
                    self.read_pod_of(&id, LookupScope::Containers);
                    self.timers.extend(late_reason_reads(self.owners.get(&id)?, now));
                }
            }
            RuntimeEvent::Exited(id, exit) => {
                if let Some(facts) = self.facts_of(&id, now) {
                    facts.exit = facts.exit.filter(|known| known.code == exit.code).or(Some(exit));
                }
                let Some(uid) = self.owners.get(&id).cloned() else {
                    return self.apply_event(RuntimeEvent::Stopped(id), now);
                };
                self.expect(id, ExpectedChange::Ended, EXIT_LAG, now);
                return self.show_facts(&uid);
            }
        }
        None
    }

    /// Applies a hint. Returns the pod if the hint itself changes it. `events` is `None` while the runtime is away.
    pub(in crate::source::cri) fn apply_hint(
        &mut self,
        hint: RuntimeHint,
        events: Option<EventSource>,
        now: Instant,
        time: SystemTime,
    ) -> Option<ChangedPod> {
        match hint {
            RuntimeHint::Appeared(_, id) if self.owners.contains_key(&id) => {}
            RuntimeHint::Appeared(pod, id) if self.pods.contains_key(&pod) => {
                self.read_pod_of(&id, LookupScope::Containers);
            }
            // With an event stream, the runtime reports a new pod when it is visible.
            RuntimeHint::Appeared(..) => self.is_list_requested |= events == Some(EventSource::None),
            RuntimeHint::Ended(id) => {
                self.record_empty_cgroup(&id, now, time);
                return self.expect_end(id, events, now);
            }
            RuntimeHint::Exited(id, code) => {
                self.record_kernel_exit(&id, code, now, time);
                return self.expect_end(id, events, now);
            }
            RuntimeHint::OutOfMemory(id) => return self.apply_event(RuntimeEvent::OutOfMemory(id), now),
            RuntimeHint::Everything => self.request_list(),
            RuntimeHint::UnknownContainer(uid) => self.force_report(&uid),
        }
        None
    }

    /// Reads the pod of a container or sandbox that has ended until the pod shows it. Returns the pod if it has changed.
    fn expect_end(
        &mut self,
        id: ContainerId,
        events: Option<EventSource>,
        now: Instant,
    ) -> Option<ChangedPod> {
        let Some(uid) = self.owners.get(&id).cloned() else {
            // Only once, because it may have been removed already.
            self.read_pod_of(&id, LookupScope::All);
            return None;
        };
        match events {
            None => return self.show_ends(&uid),
            Some(EventSource::Containerd) => self.expect(id, ExpectedChange::Ended, EXIT_LAG, now),
            Some(EventSource::Cri | EventSource::None) => self.read_until(id, ExpectedChange::Ended, now),
        }
        self.show_facts(&uid)
    }

    fn has_shown_exit(&self, id: &ContainerId) -> bool {
        self.owners.contains_key(id) && self.facts.get(id).is_some_and(|facts| facts.exit.is_some())
    }

    /// Reads the pod of a container or sandbox now, and from then on until it shows the change.
    fn read_until(&mut self, id: ContainerId, change: ExpectedChange, now: Instant) {
        self.read_pod_of(&id, LookupScope::All);
        self.expect(id, change, MIN_READ_INTERVAL, now);
    }

    /// The same, but the first read comes after `delay`.
    fn expect(&mut self, id: ContainerId, change: ExpectedChange, delay: Duration, now: Instant) {
        let is_kept = self.expected.insert(id, change, delay, now);
        self.is_list_requested |= !is_kept;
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
