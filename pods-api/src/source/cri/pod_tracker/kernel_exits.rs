//! Exits that the kernel reports with their code, and whether the runtime agrees.
//!
//! The runtime names the first process of each running container, and the kernel reports how that process ends. This
//! exit is shown at once, like one from the runtime's events. The runtime has the last word: its answer replaces the
//! exit. After it has answered with another code, the kernel's codes no longer count for that runtime handler.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use super::{ChangedPod, PodTracker};
use crate::pod::status::{Container, RunState, RuntimePod};
use crate::pod::{ContainerId, PodUid, SandboxId};
use crate::source::cri::client::FirstProcess;
use crate::source::cri::report::KernelExitReport;

/// The reason with which containerd reports an exit that it has missed. Its code says nothing about the kernel's.
const MISSED_EXIT: &str = "Unknown";

/// What is known of the first process of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FirstState {
    /// The runtime was asked, and has not answered yet.
    Asked,
    /// The kernel watches the process.
    Watched { handler: Arc<str> },
    /// The kernel has reported this code, and the runtime has not confirmed or contradicted it yet.
    Exited { handler: Arc<str>, code: i32 },
    /// The runtime has named no process, or has had its last word.
    Done,
}

impl PodTracker {
    /// Starts the next request for a first process, if there is one and a slot is free.
    pub(in crate::source::cri) fn next_first_process(&mut self) -> Option<(ContainerId, SandboxId)> {
        loop {
            let id = self.first_requests.next()?;
            let tracked = self.owners.get(&id).and_then(|uid| self.pods.get(uid));
            match tracked.and_then(|tracked| container(tracked.pod.as_ref()?, &id)) {
                Some(container) if container.state == RunState::Running => {
                    return Some((id, container.sandbox.clone()));
                }
                _ => self.first_requests.finish(&id),
            }
        }
    }

    /// Applies the runtime's answer. Returns the process if the kernel should watch it.
    pub(in crate::source::cri) fn apply_first_process(
        &mut self,
        id: &ContainerId,
        first: Option<FirstProcess>,
    ) -> Option<FirstProcess> {
        self.first_requests.finish(id);
        let state = self.pods.get_mut(self.owners.get(id)?)?.firsts.get_mut(id)?;
        let watched = |first: &FirstProcess| FirstState::Watched { handler: first.handler.clone() };
        *state = first.as_ref().map_or(FirstState::Done, watched);
        first
    }

    /// Records that the runtime has not answered. The next read of the pod asks again.
    pub(in crate::source::cri) fn fail_first_process(&mut self, id: &ContainerId) {
        self.first_requests.finish(id);
        if let Some(tracked) = self.owners.get(id).and_then(|uid| self.pods.get_mut(uid)) {
            tracked.firsts.remove(id);
        }
    }

    /// Forgets the requests of a lost connection. The first read on the next one asks again.
    pub(super) fn cancel_first_requests(&mut self) {
        self.first_requests.clear();
        for tracked in self.pods.values_mut() {
            tracked.firsts.retain(|_, state| *state != FirstState::Asked);
        }
    }

    /// Applies the exit of a container's first process. Returns the pod if it has changed.
    pub(in crate::source::cri) fn apply_kernel_exit(
        &mut self,
        id: &ContainerId,
        code: i32,
        now: Instant,
        time: SystemTime,
    ) -> Option<ChangedPod> {
        let uid = self.owners.get(id)?.clone();
        let tracked = self.pods.get_mut(&uid)?;
        let state = tracked.firsts.get_mut(id)?;
        let FirstState::Watched { handler } = state.clone() else { return None };
        if self.kernel_exits.ignored_handlers.contains(&handler) {
            self.record_end(id, None, now, time);
            return None;
        }
        *state = FirstState::Exited { handler, code };
        let container = container(tracked.pod.as_ref()?, id)?;
        // The runtime can be faster.
        if container.state != RunState::Running
            || container.unconfirmed_exit.is_some_and(|it| it.code.is_some())
        {
            self.settle_first_processes(&uid);
            return None;
        }
        self.record_end(id, Some(code), now, time);
        self.show_chosen_ends(&uid, |end| end.id == *id)
    }

    /// Compares the kernel's exits with a new read of their pod, and asks for the first processes of new containers.
    pub(super) fn settle_first_processes(&mut self, uid: &PodUid) {
        let Some(tracked) = self.pods.get_mut(uid).filter(|_| self.asks_for_first_processes) else { return };
        let Some(pod) = &tracked.pod else { return };
        tracked.firsts.retain(|id, state| {
            let Some(container) = container(pod, id) else { return false };
            if let FirstState::Exited { handler, code } = state
                && judge(&mut self.kernel_exits, container, handler, *code)
            {
                *state = FirstState::Done;
            }
            true
        });
        for container in pod.containers().iter().filter(|container| container.state == RunState::Running) {
            tracked.firsts.entry(container.id.clone()).or_insert_with(|| {
                self.first_requests.push(container.id.clone());
                FirstState::Asked
            });
        }
    }

    /// What the runtime has answered to the kernel's exits.
    pub(in crate::source::cri) fn kernel_exits(&self) -> &KernelExitReport {
        &self.kernel_exits
    }
}

/// Counts what the runtime says about an exit with this code. Returns `false` if it may still notice the exit.
fn judge(report: &mut KernelExitReport, container: &Container, handler: &Arc<str>, code: i32) -> bool {
    match container.state {
        RunState::Exited if container.exit_code == code => report.confirmed += 1,
        RunState::Exited => {
            report.other_code += 1;
            tracing::warn!(
                container = %container.id,
                kernel = code,
                runtime = container.exit_code,
                "the container runtime reports another exit code than the kernel; showing the runtime's"
            );
            if &*container.reason != MISSED_EXIT {
                report.ignored_handlers.insert(handler.clone());
            }
        }
        RunState::Running if container.unconfirmed_exit.is_none() => report.still_running += 1,
        RunState::Created | RunState::Running | RunState::Unknown => return false,
    }
    true
}

fn container<'a>(pod: &'a RuntimePod, id: &ContainerId) -> Option<&'a Container> {
    pod.containers().iter().find(|container| container.id == *id)
}
