//! Exits that the kernel reports with their code, and whether the runtime agrees.
//!
//! The runtime names the first process of each running container, and the kernel reports how that process
//! ends. The runtime can correct the code. That says nothing about other containers: a runtime makes up a
//! code when the process that waits for the container is killed.
//!
//! If the runtime has another code, the server shows that one, and `doctor` counts the exit as contradicted.
//! If the runtime still shows the container as running after five seconds, the exit stays, and `doctor` says
//! that the runtime was late.
//!
//! The server gets no exit code from the kernel without eBPF, or with cgroup v1 alone. The kernel then
//! reports only that a cgroup is empty, and the server asks the runtime.

use std::time::{Instant, SystemTime};

use pods_api_core::pod::status::{Exit, RunState, UnixNanos};
use pods_api_core::pod::{ContainerId, PodUid};

use super::PodTracker;
use super::expected::MAX_STATUS_LAG;
use crate::cri::report::KernelExitReport;

/// What is known of the first process of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstState {
    /// The runtime has not been asked, or has not answered.
    Unknown,
    /// The kernel watches the process.
    Watched,
    /// The kernel has reported this code, and the runtime has not confirmed or contradicted it yet.
    Exited { code: i32, at: Instant },
    /// The runtime has named no process, or has answered to the exit.
    Done,
}

impl PodTracker {
    /// Starts the next request for a first process, if there is one and a slot is free.
    pub(in crate::cri) fn next_first_process(&mut self) -> Option<ContainerId> {
        loop {
            let id = self.first_requests.next()?;
            let is_unknown = self.facts.get(&id).is_none_or(|facts| facts.first == FirstState::Unknown);
            if is_unknown && self.running_on_host(&id).is_some() {
                return Some(id);
            }
            self.first_requests.finish(&id);
        }
    }

    /// Records whether the runtime has named a process.
    pub(in crate::cri) fn apply_first_process(&mut self, id: &ContainerId, is_named: bool, now: Instant) {
        self.first_requests.finish(id);
        if let Some(facts) = self.facts_of(id, now) {
            facts.first = if is_named { FirstState::Watched } else { FirstState::Done };
        }
    }

    /// Records that the runtime has not answered. The next read of the pod asks again.
    pub(in crate::cri) fn fail_first_process(&mut self, id: &ContainerId) {
        self.first_requests.finish(id);
    }

    /// Records the exit code that the kernel reports for the first process of a container, which is the
    /// container's exit code. Ignores the report unless the tracker is waiting for the exit of that process.
    ///
    /// `now` is for the tracker's deadlines, and `time` is the time of the exit for the pod's status.
    pub(super) fn record_kernel_exit(&mut self, id: &ContainerId, code: i32, now: Instant, time: SystemTime) {
        let Some(facts) = self.facts.get_mut(id) else { return };
        if facts.first != FirstState::Watched {
            return;
        }
        facts.first = FirstState::Exited { code, at: now };

        // If an event of the runtime has already reported an exit code, that code stays.
        let has_code = facts.exit.is_some_and(|exit| exit.code.is_some());
        if !has_code {
            facts.exit = Some(Exit { code: Some(code), at: UnixNanos::from_system(time) });
        }

        // The last read of the pod may already confirm or contradict this exit.
        if let Some(uid) = self.owners.get(id).cloned() {
            self.settle_first_processes(&uid);
        }
    }

    /// Follows up on the first process of each container of a pod, with the last read of that pod.
    ///
    /// The kernel can report the exit of a container once the runtime has named its first process. So this
    /// asks the runtime for the processes that are still unknown. For each exit that the kernel has reported,
    /// it counts once whether the runtime agrees.
    pub(super) fn settle_first_processes(&mut self, uid: &PodUid) {
        if !self.asks_for_first_processes {
            return;
        }
        let Some(pod) = self.pods.get(uid).and_then(|tracked| tracked.pod.as_ref()) else { return };

        for container in pod.containers() {
            let facts = self.facts.get_mut(&container.id);
            let first = facts.as_ref().map_or(FirstState::Unknown, |facts| facts.first);
            if first == FirstState::Unknown && container.state == RunState::Running {
                self.first_requests.push(container.id.clone());
            }

            // The rest concerns only exits that the kernel has reported, and that have not been counted yet.
            let Some(facts) = facts else { continue };
            let FirstState::Exited { code: kernel_code, at: reported_at } = first else { continue };
            match container.state {
                RunState::Exited if kernel_code == container.exit_code => self.kernel_exits.confirmed += 1,
                RunState::Exited => {
                    tracing::warn!(
                        container = %container.id,
                        kernel = kernel_code,
                        runtime = container.exit_code,
                        "the container runtime reports another exit code than the kernel; showing the runtime's"
                    );
                    self.kernel_exits.other_code += 1;
                }
                // The runtime has had enough time to show the exit, and does not.
                RunState::Running if pod.requested_at() >= reported_at + MAX_STATUS_LAG => {
                    self.kernel_exits.still_running += 1;
                }
                // A later read may still show the exit.
                _ => continue,
            }
            facts.first = FirstState::Done;
        }
    }

    /// What the runtime has answered to the kernel's exits.
    pub(in crate::cri) fn kernel_exits(&self) -> &KernelExitReport {
        &self.kernel_exits
    }
}
