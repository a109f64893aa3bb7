//! The pod's phase.

use prost::Message as _;

use super::containers::DerivedContainer;
use super::facts::{Role, SpecContainer};
use super::view::RunState;
use super::{Context, StatusInputs, entry, exit, v1};
use crate::pod::{BaseOrigin, status_of};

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
    let computed = counts.phase();
    if is_terminal(computed) && !is_end_certain(context, containers, computed) {
        return if counts.has_failed_init && shown != RUNNING { PENDING } else { RUNNING };
    }
    // Only some kubelets make a pod pending when it starts over, as after a reboot. So that waits for the report.
    if computed == PENDING && shown == RUNNING {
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

/// Whether the kubelet reports a pod as pending only because it withholds the final phase.
///
/// Until it has stopped the sandbox, it leaves the phase in the API server as it is. For a job that it has never seen
/// running, that is `Pending`.
pub(super) fn is_withheld(
    context: &Context<'_>,
    base: &v1::PodStatus,
    containers: &[DerivedContainer<'_>],
) -> bool {
    base.phase() == PENDING
        && context.inputs.origin != BaseOrigin::Kubelet
        && context.inputs.previous.is_some_and(|previous| previous.phase() == RUNNING)
        && ContainerCounts::new(context, containers).phase() != PENDING
}

/// Whether the kubelet may start a container of this encoded Pod without any other change before.
pub(crate) fn awaits_start(pod: &[u8]) -> bool {
    let status = status_of(pod).and_then(|status| v1::PodStatus::decode(status).ok()).unwrap_or_default();
    let has_failed = |it| entry::terminated(it).is_some_and(|exit| exit.exit_code() != 0);
    !is_terminal(status.phase())
        && (status.phase() != RUNNING
            || entry::all(&status).any(|it| entry::waiting(it).is_some())
            || status.init_container_statuses.iter().any(has_failed)
            || !status.container_statuses.iter().all(entry::is_running))
}

/// Whether these containers give the pod a final phase.
pub(super) fn have_all_ended(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    is_terminal(ContainerCounts::new(context, containers).phase())
}

/// Whether the pod will end in the final phase that its containers give it now. If not, the kubelet's report decides.
fn is_end_certain(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> bool {
    let (StatusInputs { runtime, base, origin, .. }, facts) = (context.inputs, context.facts);
    if !context.inputs.has_runtime {
        return false;
    }
    // The runtime can still correct an exit that only an event has reported.
    if runtime.containers().iter().any(|container| container.state != RunState::Exited) {
        return false;
    }
    // The kubelet acts on a state that can be a second old, and restarts what it has stopped itself, whatever the code.
    let may_start = |DerivedContainer { spec, status, .. }: &DerivedContainer<'_>| match spec.role {
        Role::Sidecar => true,
        Role::Ephemeral => entry::terminated(status).is_none(),
        Role::Init | Role::Regular => {
            (spec.has_liveness_probe || spec.has_startup_probe) && spec.restart_policy != "Never"
        }
    };
    let is_edited = facts.generation > 1 + i64::from(facts.is_deleted);
    let is_in_old_sandbox = |it: &DerivedContainer<'_>| {
        it.newest.zip(runtime.active_sandbox()).is_some_and(|(it, active)| it.sandbox != active.id)
    };
    let may_continue = is_edited
        || containers.iter().any(is_in_old_sandbox)
        || facts.can_restart_all()
        || containers.iter().any(may_start);
    let has_sandbox = runtime.active_sandbox().is_some();
    if base.is_none() {
        // A read can miss a container that began just before the sandbox ended. But a static pod may never get a report.
        return !may_continue || (facts.is_static && !has_sandbox);
    }
    let may_start_over = !has_sandbox && facts.spec.restart_policy() != "Never";
    // A pod that the kubelet stops has failed, whatever its exit codes. The API server learns of that only afterwards.
    let may_be_evicted = origin == BaseOrigin::ApiServer || facts.spec.active_deadline_seconds.is_some();
    let is_unconfirmed = |it: &DerivedContainer<'_>| {
        it.newest.is_none()
            && entry::terminated(&it.status)
                .is_some_and(|exit| it.differs_from_base || exit::is_presumed(exit))
    };
    !(may_continue
        || may_start_over
        || (phase == SUCCEEDED && may_be_evicted)
        || containers.iter().any(is_unconfirmed))
}

/// The final phase that the kubelet reported, or that was shown last.
fn reported_terminal_phase(context: &Context<'_>) -> Option<&'static str> {
    [context.inputs.base, context.inputs.previous].into_iter().flatten().find_map(|status| {
        match status.phase() {
            SUCCEEDED => Some(SUCCEEDED),
            FAILED => Some(FAILED),
            _ => None,
        }
    })
}

/// Replaces a final phase by the one before, with its reason and message, because a container still runs.
///
/// When the kubelet evicts a pod, or ends it after its deadline, it shows the final phase at once to callers on the
/// node, but to the API server only after the last container has ended. The conditions change at once for both.
pub(super) fn hold_back(status: &mut v1::PodStatus, previous: Option<&v1::PodStatus>) {
    let Some(previous) = previous else { return set_unfinished(status) };
    (status.phase, status.reason, status.message) =
        (previous.phase.clone(), previous.reason.clone(), previous.message.clone());
}

/// Replaces a final phase if the one before is not known.
pub(super) fn set_unfinished(status: &mut v1::PodStatus) {
    let has_begun = status.container_statuses.iter().all(|entry| !entry.container_id().is_empty());
    status.phase = Some(if has_begun { RUNNING } else { PENDING }.to_owned());
    status.reason.iter_mut().chain(&mut status.message).for_each(String::clear);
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
        for DerivedContainer { spec, status, .. } in containers {
            match spec.role {
                Role::Init => counts.add_init(spec, status),
                Role::Sidecar => counts.add_sidecar(status),
                Role::Regular => {
                    counts.add_regular(spec, status);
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
        match entry::terminated(status).or_else(waiting_after) {
            Some(exit) => self.has_failed_init |= exit.exit_code() != 0 && !spec.restarts_after(exit),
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
            self.restarting += usize::from(spec.restarts_after(terminated));
        } else if entry::waiting(status).is_some() {
            match entry::last_terminated(status) {
                Some(last) => {
                    self.stopped += 1;
                    let restarts = spec.restarts_after(last) || spec.restart_policy != "Never";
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

    fn phase(&self) -> &'static str {
        if self.has_failed_init {
            FAILED
        } else if self.is_uninitialized() || self.waiting > 0 || self.unknown > 0 {
            PENDING
        } else if self.running > 0 {
            RUNNING
        } else if self.stopped == 0 {
            PENDING
        } else if self.restarting > 0 {
            RUNNING
        } else if self.succeeded == self.stopped {
            SUCCEEDED
        } else {
            FAILED
        }
    }
}
