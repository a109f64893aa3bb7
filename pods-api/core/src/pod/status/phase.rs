//! The pod's phase.
//!
//! Kubelets differ in when a pod is pending again, so the phase goes back only if the kubelet's does. This
//! server moves it forward, and only with proof: to `Running` with the start of a regular container, and to a
//! final phase if nothing more can run.

use pods_api_wire::decode;

use super::conditions::is_initialized;
use super::containers::DerivedContainer;
use super::entry::ContainerProgress;
use super::facts::Role;
use super::view::RunState;
use super::{Context, StatusInputs, entry, exit, v1};
use crate::pod::{BaseOrigin, status_of};

pub(super) const PENDING: &str = "Pending";
pub(super) const RUNNING: &str = "Running";
pub(super) const SUCCEEDED: &str = "Succeeded";
pub(super) const FAILED: &str = "Failed";

/// The reason of a pod that the kubelet stops in a graceful node shutdown.
const SHUTDOWN_REASON: &str = "Terminated";

/// Whether a phase is final.
pub(super) fn is_terminal(phase: &str) -> bool {
    matches!(phase, SUCCEEDED | FAILED)
}

/// Returns the phase to serve.
///
/// That is the furthest of three phases: the one that the kubelet has reported, the one that clients got
/// last, and the one that the containers prove.
pub(super) fn phase(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> &'static str {
    let reported_phase = context.inputs.base.map_or("", v1::PodStatus::phase);
    let served_phase = context.inputs.previous.map_or("", v1::PodStatus::phase);

    // A final phase stays. If both are final, the kubelet's counts.
    for phase in [reported_phase, served_phase] {
        match phase {
            SUCCEEDED => return SUCCEEDED,
            FAILED => return FAILED,
            _ => {}
        }
    }

    // The containers can prove the end of the pod before the kubelet reports it.
    if let Some(end) = final_phase(containers)
        && is_end_certain(context, containers, end)
    {
        return end;
    }

    if reported_phase == RUNNING || served_phase == RUNNING || has_started(context, containers) {
        RUNNING
    } else {
        PENDING
    }
}

/// Whether all regular containers have run, and one of them proves that the pod runs.
fn has_started(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    let regular = || containers.iter().filter(|it| it.spec.role == Role::Regular);
    regular().all(|it| has_run(&it.status)) && regular().any(|it| proves_start(context, it))
}

/// Whether a container has run in the newest sandbox. One whose end the kubelet has reported proves nothing,
/// because the kubelet can have set the pod back since.
fn proves_start(context: &Context<'_>, container: &DerivedContainer<'_>) -> bool {
    let Some(newest) = container.newest else { return false };
    let Some(sandbox) = context.inputs.runtime.sandboxes().first() else { return false };
    if newest.sandbox != sandbox.id {
        return false;
    }

    let progress = ContainerProgress::of_container_in(&container.status, newest);
    let reported = entry::find(context.inputs.base, container.spec.name);
    let reported_progress = reported.and_then(|entry| ContainerProgress::of_container_in(entry, newest));
    matches!(progress, Some(ContainerProgress::Running | ContainerProgress::Exited))
        && reported_progress != Some(ContainerProgress::Exited)
}

fn has_run(entry: &v1::ContainerStatus) -> bool {
    ContainerProgress::of_entry(entry) > ContainerProgress::Waiting || entry::last_terminated(entry).is_some()
}

/// Whether the kubelet's `report`, served as it is, would undo progress that clients have seen: a final
/// phase, the phase `Running`, or the condition `Initialized`.
///
/// For example, the kubelet can miss the whole run of a short job, and still report `Pending`.
pub(super) fn is_taken_back(
    context: &Context<'_>,
    report: &v1::PodStatus,
    containers: &[DerivedContainer<'_>],
) -> bool {
    let Some(last_served) = context.inputs.previous else { return false };
    // No progress goes beyond a final phase, so such a report undoes nothing.
    if is_terminal(report.phase()) {
        return false;
    }
    if is_terminal(last_served.phase()) {
        return true;
    }

    let returns_to_pending = last_served.phase() == RUNNING && report.phase() == PENDING;
    if returns_to_pending && !may_be_pending_again(context, containers) {
        return true;
    }
    is_initialized(last_served) && !is_initialized(report)
}

/// Whether a report may take a running pod back to `Pending`. The kubelet must have reported `Running`
/// before.
fn may_be_pending_again(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    if !context.inputs.is_running_reported {
        return false;
    }
    // While the kubelet holds back a final phase, it leaves the API server's phase as it is. A new mirror pod
    // stays `Pending`.
    let is_ending_static_pod = context.facts.is_static && final_phase(containers).is_some();
    !is_ending_static_pod
}

/// Whether the kubelet may start a container of this encoded Pod without any other change before.
pub fn awaits_start(pod: &[u8]) -> bool {
    let status = status_of(pod).and_then(|status| decode::status(status).ok()).unwrap_or_default();
    let has_failed = |it| entry::terminated(it).is_some_and(|exit| exit.exit_code() != 0);
    !is_terminal(status.phase())
        && (status.phase() != RUNNING
            || entry::all(&status).any(|it| entry::waiting(it).is_some())
            || status.init_container_statuses.iter().any(has_failed)
            || !status.container_statuses.iter().all(entry::is_running))
}

/// The final phase that these containers give the pod, unless the kubelet starts one of them again.
pub(super) fn final_phase(containers: &[DerivedContainer<'_>]) -> Option<&'static str> {
    let with_role = |role| containers.iter().filter(move |it| it.spec.role == role);
    let has_failed_init_container = with_role(Role::Init).filter_map(final_exit_code).any(|code| code != 0);
    if has_failed_init_container {
        return Some(FAILED);
    }

    // Each regular container must have ended for good.
    let codes: Vec<_> = with_role(Role::Regular).map(final_exit_code).collect::<Option<_>>()?;
    let runs = containers.iter().any(|it| it.spec.role != Role::Ephemeral && entry::is_running(&it.status));
    if runs || codes.is_empty() {
        return None;
    }
    Some(if codes.iter().all(|code| *code == 0) { SUCCEEDED } else { FAILED })
}

/// The exit code of a container that has ended, and that the kubelet does not restart.
fn final_exit_code(container: &DerivedContainer<'_>) -> Option<i32> {
    let DerivedContainer { spec, status, .. } = container;
    // Such a container can be shown as waiting, with its final exit in `lastState`.
    let may_be_left_waiting = spec.role == Role::Init || spec.restart_policy == "Never";
    let exit = match entry::terminated(status) {
        Some(exit) => exit,
        None if may_be_left_waiting && entry::waiting(status).is_some() => entry::last_terminated(status)?,
        None => return None,
    };
    if spec.restarts_after(exit) { None } else { Some(exit.exit_code()) }
}

/// Whether the pod is certain to end in `phase`, which is the final phase that its exit codes give it now.
///
/// If so, this server shows that phase before the kubelet does. If not, it waits for the kubelet's report.
fn is_end_certain(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> bool {
    let StatusInputs { runtime, has_runtime, base: report, origin, .. } = context.inputs;
    let facts = context.facts;

    // Only the container runtime can prove that nothing runs.
    if !has_runtime {
        return false;
    }
    // The runtime itself must show each container as exited. An event of an exit is not enough, because the
    // runtime can still correct that exit.
    let have_all_exited = runtime.containers().iter().all(|it| it.state == RunState::Exited);
    if !have_all_exited {
        return false;
    }

    let may_start_container = may_continue(context, containers);
    let has_ready_sandbox = runtime.active_sandbox().is_some();
    if report.is_none() {
        // A static pod may never get a report to wait for, so it ends with its sandbox.
        if facts.is_static && !has_ready_sandbox {
            return true;
        }
        // For other pods, the end of the sandbox proves nothing: the last read of the runtime can have missed
        // a container, such as a sidecar, that started just before.
        return !may_start_container;
    }

    // The kubelet can start another container, or run the pod again in a new sandbox.
    let may_get_new_sandbox = !has_ready_sandbox && facts.spec.restart_policy() != "Never";
    if may_start_container || may_get_new_sandbox {
        return false;
    }

    // If the kubelet stops a pod, the pod has failed even if all its exit codes are 0. The kubelet does that
    // at the pod's deadline, and in an eviction. The API server learns of an eviction only after the exits.
    let has_deadline = facts.spec.active_deadline_seconds.is_some();
    let is_report_from_api_server = origin == BaseOrigin::ApiServer;
    if phase == SUCCEEDED && (has_deadline || is_report_from_api_server) {
        return false;
    }

    // The phase must not rest on an exit that neither the runtime nor the kubelet has seen.
    !containers.iter().any(has_unconfirmed_exit)
}

/// Whether the kubelet may start another container of the pod, although the exit codes call for no restart.
fn may_continue(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    let active_sandbox = context.inputs.runtime.active_sandbox();
    let is_in_old_sandbox = |container: &DerivedContainer<'_>| {
        container.newest.zip(active_sandbox).is_some_and(|(newest, active)| newest.sandbox != active.id)
    };
    !context.facts.is_unedited()
        || containers.iter().any(is_in_old_sandbox)
        || context.facts.can_restart_all()
        || containers.iter().any(may_be_started)
}

/// Whether the kubelet may start this container whatever its exit code. The kubelet acts on a state that can
/// be a second old, and restarts what it has stopped itself.
fn may_be_started(container: &DerivedContainer<'_>) -> bool {
    let DerivedContainer { spec, status, .. } = container;
    match spec.role {
        Role::Sidecar => true,
        Role::Ephemeral => entry::terminated(status).is_none(),
        Role::Init | Role::Regular => {
            (spec.has_liveness_probe || spec.has_startup_probe) && spec.restart_policy != "Never"
        }
    }
}

/// Whether a container shows an exit that neither the runtime nor the kubelet confirms.
fn has_unconfirmed_exit(container: &DerivedContainer<'_>) -> bool {
    let Some(exit) = entry::terminated(&container.status) else { return false };
    container.newest.is_none() && (container.differs_from_base || exit::is_presumed(exit))
}

/// Whether the kubelet's next report can replace the new phase `Failed` of `status` with `Succeeded`.
///
/// In a graceful node shutdown, the kubelet reports `Failed` to callers on the node before it stops the
/// containers. When they have ended, it reports the phase that their exit codes give the pod.
pub(super) fn may_succeed_in_shutdown(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> bool {
    let Some(report) = inputs.base else { return false };
    if report.phase() != FAILED || report.reason() != SHUTDOWN_REASON {
        return false;
    }
    let is_report_before_exits = entry::all(report).any(entry::is_running);
    let was_final = inputs.previous.is_some_and(|previous| is_terminal(previous.phase()));
    let has_succeeded = |entry| entry::terminated(entry).is_some_and(|exit| exit.exit_code() == 0);
    is_report_before_exits && !was_final && status.container_statuses.iter().all(has_succeeded)
}

/// Replaces a final phase by the one before, with its reason and message, because the pod has not ended yet.
///
/// When the kubelet evicts a pod, or ends it after its deadline, it shows the final phase at once to callers
/// on the node, but to the API server only after the last container has ended. The conditions change at once
/// for both.
pub(super) fn hold_back(status: &mut v1::PodStatus, previous: Option<&v1::PodStatus>) {
    let Some(previous) = previous else {
        set_unfinished(status);
        return;
    };
    status.phase = previous.phase.clone();
    status.reason = previous.reason.clone();
    status.message = previous.message.clone();
}

/// Replaces a final phase if the one before is not known.
pub(super) fn set_unfinished(status: &mut v1::PodStatus) {
    let has_begun = status.container_statuses.iter().all(|entry| !entry.container_id().is_empty());
    status.phase = Some(if has_begun { RUNNING } else { PENDING }.to_owned());
    if let Some(reason) = &mut status.reason {
        reason.clear();
    }
    if let Some(message) = &mut status.message {
        message.clear();
    }
}
