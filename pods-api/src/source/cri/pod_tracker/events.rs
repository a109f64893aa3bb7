//! Applies the events of the runtime, and hints of the kernel: reads the pods that they are about.

use std::time::{Duration, Instant};

use super::expected::{EXIT_LAG, ExpectedChange, MAX_EXPECTED};
use super::{ChangedPod, PodTracker, late_reason_reads};
use crate::pod::status::Exit;
use crate::pod::{ContainerId, PodUid};
use crate::source::cri::events::RuntimeEvent;

impl PodTracker {
    /// Applies an event, and causes a read of the pod. Returns the pod if the event itself changes it.
    pub(in crate::source::cri) fn apply_event(
        &mut self,
        event: RuntimeEvent,
        now: Instant,
    ) -> Option<ChangedPod> {
        let (id, change) = match event {
            RuntimeEvent::Created(id) => (id, Some(ExpectedChange::Created)),
            RuntimeEvent::Started(id) => (id, Some(ExpectedChange::Started)),
            RuntimeEvent::Stopped(id) => (id, Some(ExpectedChange::Ended)),
            RuntimeEvent::Removed(id) => (id, Some(ExpectedChange::Removed)),
            RuntimeEvent::Updated(id) => (id, None),
            RuntimeEvent::OutOfMemory(id) => {
                if let Some(uid) = self.owners.get(&id) {
                    self.timers.extend(late_reason_reads(uid, now));
                }
                (id, None)
            }
            RuntimeEvent::Exited(id, exit) => return self.apply_exit(id, exit, now),
        };
        if let Some(change) = change {
            self.expect(id.clone(), change, change.first_delay(), now);
        }
        self.read_pod_of(&id);
        None
    }

    fn apply_exit(&mut self, id: ContainerId, exit: Exit, now: Instant) -> Option<ChangedPod> {
        // The runtime's exit replaces that of the kernel.
        if let Some(tracked) = self.owners.get(&id).and_then(|uid| self.pods.get_mut(uid)) {
            tracked.ends.retain(|end| end.id != id);
        }
        if self.exits.len() < MAX_EXPECTED {
            self.exits.insert(id.clone(), (exit, now));
        }
        let Some(uid) = self.owners.get(&id) else {
            return self.apply_event(RuntimeEvent::Stopped(id), now);
        };
        let changed = self.pods.get_mut(uid).and_then(|tracked| {
            let pod = tracked.pod.as_mut()?;
            pod.record_exit(&id, exit).then(|| (uid.clone(), Some(pod.clone())))
        });
        self.expect(id, ExpectedChange::Ended, EXIT_LAG, now);
        changed
    }

    /// Reads the pod of a container or sandbox after `delay`, and from then on until it shows the change.
    pub(super) fn expect(&mut self, id: ContainerId, change: ExpectedChange, delay: Duration, now: Instant) {
        let is_kept = self.expected.insert(id, change, delay, now);
        self.is_list_requested |= !is_kept;
    }

    /// Reads the pod of a container or sandbox as soon as possible. Looks the pod up first if it is unknown.
    pub(super) fn read_pod_of(&mut self, id: &ContainerId) {
        match self.owners.get(id).cloned() {
            Some(uid) => self.request_read(&uid),
            None if self.lookups.len() < MAX_EXPECTED => self.lookups.push(id.clone()),
            None => self.is_list_requested = true,
        }
    }

    /// Reads a pod for which the runtime is creating a container or sandbox, unless the container is known already.
    /// If the pod is unknown and `may_list` is true, requests a list.
    pub(in crate::source::cri) fn expect_container(
        &mut self,
        pod: &PodUid,
        id: &ContainerId,
        may_list: bool,
    ) {
        if self.owners.contains_key(id) {
            return;
        }
        if self.pods.contains_key(pod) {
            self.request_read(pod);
        } else {
            self.is_list_requested |= may_list;
        }
    }

    /// Reads the pod of a container or sandbox that has ended until the pod shows it. Waits a little first if the
    /// runtime reports exits too. Looks an unknown container up only once, because it may have been removed already.
    pub(in crate::source::cri) fn expect_end(
        &mut self,
        id: ContainerId,
        has_exit_events: bool,
        now: Instant,
    ) {
        if !self.owners.contains_key(&id) {
            self.read_pod_of(&id);
        } else if has_exit_events {
            self.expect(id, ExpectedChange::Ended, EXIT_LAG, now);
        } else {
            drop(self.apply_event(RuntimeEvent::Stopped(id), now));
        }
    }
}
