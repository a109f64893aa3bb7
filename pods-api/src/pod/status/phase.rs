//! The pod's phase.

use super::containers::DerivedContainer;
use super::facts::{PodFacts, Role, SpecContainer};
use super::view::{Container, RunState};
use super::{Context, StatusInputs, entry, exit, v1};

pub(super) const PENDING: &str = "Pending";
pub(super) const RUNNING: &str = "Running";
pub(super) const SUCCEEDED: &str = "Succeeded";
pub(super) const FAILED: &str = "Failed";

/// Whether a phase is final.
pub(super) fn is_terminal(phase: &str) -> bool {
    matches!(phase, SUCCEEDED | FAILED)
}

/// Derives the phase from the container statuses and the phase that was shown last.
pub(super) fn phase(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> &'static str {
    if let Some(phase) = reported_terminal_phase(context) {
        return phase;
    }
    let shown = context.inputs.previous.or(context.inputs.base).map_or("", |status| status.phase());
    let counts = ContainerCounts::new(context, containers);
    // The kubelet gives a deleted static pod no final phase.
    let has_ended = context.is_terminated() && !context.facts.is_static;
    let computed = counts.phase(has_ended);
    // A deleted pod that has ended is neither pending nor running.
    if has_ended && !is_terminal(computed) {
        return FAILED;
    }
    if is_terminal(computed) && may_continue(context) {
        return match shown {
            PENDING => PENDING,
            RUNNING => RUNNING,
            _ if counts.has_initialized => RUNNING,
            _ => PENDING,
        };
    }
    // A running pod becomes pending only if it starts over, as after a reboot of the node.
    if computed == PENDING && shown == RUNNING && !counts.starts_over(context) {
        return RUNNING;
    }
    // A pod that starts over does not run in the pause between two init containers.
    let has_sandbox = context.inputs.runtime.sandboxes().iter().any(|sandbox| sandbox.is_ready);
    let was_pending = context.inputs.previous.is_some_and(|previous| previous.phase() == PENDING);
    if computed == RUNNING && was_pending && has_sandbox && counts.running == 0 && !counts.has_initialized {
        return PENDING;
    }
    computed
}

/// Whether a container may still run, or run again, although the container statuses give the pod a final phase.
fn may_continue(context: &Context<'_>) -> bool {
    let runtime = context.inputs.runtime;
    // While the kubelet restarts all containers, the pod looks as if it had ended, except that its sandbox still runs.
    let may_restart =
        context.facts.can_restart_all() && runtime.sandboxes().iter().any(|sandbox| sandbox.is_ready);
    // An exit that only an event has reported does not end the pod.
    may_restart || runtime.containers().iter().any(Container::may_run)
}

/// The final phase that the kubelet reported, or that was shown last. A pod never leaves a final phase.
fn reported_terminal_phase(context: &Context<'_>) -> Option<&'static str> {
    [context.inputs.base, context.inputs.previous].into_iter().flatten().find_map(|status| {
        match status.phase() {
            SUCCEEDED => Some(SUCCEEDED),
            FAILED => Some(FAILED),
            _ => None,
        }
    })
}

/// Whether the kubelet reports a final phase although a container still runs.
///
/// When the kubelet evicts a pod, or ends it after its deadline, it shows the final phase at once to callers on the
/// node, but to the API server only after the last container has ended. This server waits for that, too.
pub(super) fn is_early(inputs: &StatusInputs<'_>) -> bool {
    let Some(base) = inputs.base.filter(|base| is_terminal(base.phase())) else { return false };
    let runs = |container: &Container| {
        container.state == RunState::Running
            && !entry::all(base).any(|entry| entry::shows_exit(entry, container))
    };
    !inputs.previous.is_some_and(|previous| is_terminal(previous.phase()))
        && inputs.runtime.containers().iter().any(runs)
}

/// Replaces a phase that came early by the one before, with its reason and message. The conditions stay: the API server
/// gets them at once.
pub(super) fn hold_back(status: &mut v1::PodStatus, inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) {
    let (phase, reason, message) = match inputs.previous {
        Some(previous) => (previous.phase.clone(), previous.reason.clone(), previous.message.clone()),
        None => {
            let has_initialized =
                facts.with_role(Role::Regular).any(|spec| inputs.runtime.named(spec.name).next().is_some());
            (Some(if has_initialized { RUNNING } else { PENDING }.to_owned()), None, None)
        }
    };
    (status.phase, status.reason, status.message) = (phase, reason, message);
}

/// The number of containers in each state.
#[derive(Debug, Default)]
struct ContainerCounts {
    /// Whether an init container failed and is not restarted.
    has_failed_init: bool,
    pending_init: usize,
    pending_sidecars: usize,
    /// Whether a regular container exists in the active sandbox. Those of older sandboxes do not count.
    has_initialized: bool,
    running: usize,
    waiting: usize,
    unknown: usize,
    stopped: usize,
    succeeded: usize,
    /// Stopped containers that the kubelet restarts.
    restarting: usize,
}

impl ContainerCounts {
    fn new(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> Self {
        let runtime = context.inputs.runtime;
        let mut counts = Self::default();
        for container @ DerivedContainer { spec, status, .. } in containers {
            match spec.role {
                Role::Init => counts.add_init(spec, status),
                Role::Sidecar => counts.add_sidecar(status),
                Role::Regular => {
                    if exit::is_known_before_start(container) {
                        counts.running += 1;
                    } else {
                        counts.add_regular(spec, status);
                    }
                    counts.has_initialized |= runtime.active_sandbox().is_some_and(|active| {
                        runtime.named(spec.name).any(|container| container.sandbox == active.id)
                    });
                }
                Role::Ephemeral => {}
            }
        }
        counts
    }

    /// Counts an init container as pending until it exits.
    fn add_init(&mut self, spec: &SpecContainer<'_>, status: &v1::ContainerStatus) {
        let waiting_after = || entry::waiting(status).and_then(|_| entry::last_terminated(status));
        match entry::terminated(status).or_else(waiting_after).map(|terminated| terminated.exit_code()) {
            Some(0) => {}
            Some(code) => self.has_failed_init |= !spec.restarts_after(code),
            None => self.pending_init += 1,
        }
    }

    /// Counts a sidecar as pending until it has started once. The kubelet notices that one sync later.
    fn add_sidecar(&mut self, status: &v1::ContainerStatus) {
        if entry::is_running(status) {
            self.running += 1;
            self.pending_sidecars += usize::from(!status.started());
        } else if entry::waiting(status).is_some() {
            if entry::last_terminated(status).is_none() {
                self.pending_sidecars += 1;
                self.waiting += 1;
            }
        } else if entry::terminated(status).is_none() {
            self.pending_sidecars += 1;
            self.unknown += 1;
        }
    }

    /// Counts a regular container that waits for a restart as stopped, and one that never ran as waiting.
    fn add_regular(&mut self, spec: &SpecContainer<'_>, status: &v1::ContainerStatus) {
        if entry::is_running(status) {
            self.running += 1;
        } else if let Some(terminated) = entry::terminated(status) {
            self.stopped += 1;
            self.succeeded += usize::from(terminated.exit_code() == 0);
            self.restarting += usize::from(spec.restarts_after(terminated.exit_code()));
        } else if entry::waiting(status).is_some() {
            match entry::last_terminated(status) {
                Some(last) => {
                    self.stopped += 1;
                    let restarts = spec.restarts_after(last.exit_code()) || spec.restart_policy != "Never";
                    self.restarting += usize::from(restarts);
                }
                None => self.waiting += 1,
            }
        } else {
            self.unknown += 1;
        }
    }

    fn is_uninitialized(&self) -> bool {
        self.pending_init > 0 || (self.pending_sidecars > 0 && !self.has_initialized)
    }

    /// Computes the phase. `has_ended` means that no container restarts.
    fn phase(&self, has_ended: bool) -> &'static str {
        if self.has_failed_init {
            FAILED
        } else if self.is_uninitialized() || self.waiting > 0 || self.unknown > 0 {
            PENDING
        } else if self.running > 0 {
            RUNNING
        } else if self.stopped == 0 {
            PENDING
        } else if self.restarting > 0 && !has_ended {
            RUNNING
        } else if self.succeeded == self.stopped {
            SUCCEEDED
        } else {
            FAILED
        }
    }

    /// Whether the pod runs its init containers again in a new sandbox.
    fn starts_over(&self, context: &Context<'_>) -> bool {
        self.is_uninitialized()
            && context.inputs.runtime.active_sandbox().is_some_and(|active| active.attempt > 0)
    }
}
