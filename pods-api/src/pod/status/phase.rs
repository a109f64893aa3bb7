//! The pod's phase.
//!
//! Kubelets differ in when a pod is pending again, so the phase goes back only if the kubelet's does. This server moves it forward,
//! and only with proof: to `Running` with the start of a regular container, and to a final phase if nothing more can run.

use prost::Message as _;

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

/// Whether a phase is final.
pub(super) fn is_terminal(phase: &str) -> bool {
    matches!(phase, SUCCEEDED | FAILED)
}

/// Returns the furthest phase that was reported or shown, or the next one if the containers prove it.
pub(super) fn phase(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> &'static str {
    let known = [context.inputs.base, context.inputs.previous].map(|it| it.map_or("", v1::PodStatus::phase));
    let known_end = known.iter().find_map(|phase| [SUCCEEDED, FAILED].into_iter().find(|end| end == phase));
    let proven_end = || final_phase(containers).filter(|end| is_end_certain(context, containers, end));
    let runs = || known.contains(&RUNNING) || has_started(context, containers);
    known_end.or_else(proven_end).unwrap_or_else(|| if runs() { RUNNING } else { PENDING })
}

/// Whether all regular containers have run, and one of them in the newest sandbox. One whose end the kubelet has reported proves
/// nothing, because the kubelet can have set the pod back since.
fn has_started(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    let StatusInputs { base, runtime, .. } = context.inputs;
    let is_proof = |it: &DerivedContainer<'_>| {
        let newest =
            it.newest.filter(|it| runtime.sandboxes().first().is_some_and(|new| new.id == it.sandbox));
        let progress = |entry: Option<_>| ContainerProgress::of_container_in(entry?, newest?);
        progress(Some(&it.status)) > Some(ContainerProgress::Waiting)
            && progress(entry::find(base, it.spec.name)) < Some(ContainerProgress::Exited)
    };
    let mut regular = containers.iter().filter(|it| it.spec.role == Role::Regular);
    regular.clone().all(|it| has_run(&it.status)) && regular.any(is_proof)
}

fn has_run(entry: &v1::ContainerStatus) -> bool {
    ContainerProgress::of_entry(entry) > ContainerProgress::Waiting || entry::last_terminated(entry).is_some()
}

/// Whether serving `base` would undo a final phase, `Running` or `Initialized`. For example, the kubelet can miss the whole run of a
/// short job, and still report `Pending`. The pod only returns to that phase if the kubelet has reported `Running` before.
pub(super) fn is_taken_back(
    context: &Context<'_>,
    base: &v1::PodStatus,
    containers: &[DerivedContainer<'_>],
) -> bool {
    let Some(shown) = context.inputs.previous.filter(|_| !is_terminal(base.phase())) else { return false };
    // While the kubelet holds back a final phase, it leaves the API server's phase as it is. A new mirror pod stays `Pending`.
    let is_held_back = || context.facts.is_static && final_phase(containers).is_some();
    let may_return = || context.inputs.is_running_reported && !is_held_back();
    is_terminal(shown.phase())
        || (shown.phase() == RUNNING && base.phase() == PENDING && !may_return())
        || (is_initialized(shown) && !is_initialized(base))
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

/// The final phase that these containers give the pod, unless the kubelet starts one of them again.
pub(super) fn final_phase(containers: &[DerivedContainer<'_>]) -> Option<&'static str> {
    let last_code = |DerivedContainer { spec, status, .. }: &DerivedContainer<'_>| {
        let is_left_waiting = spec.role == Role::Init || spec.restart_policy == "Never";
        let before_wait =
            entry::waiting(status).and(entry::last_terminated(status)).filter(|_| is_left_waiting);
        let exit = entry::terminated(status).or(before_wait)?;
        (!spec.restarts_after(exit)).then(|| exit.exit_code())
    };
    let codes = |role| containers.iter().filter(move |it| it.spec.role == role).map(last_code);
    if codes(Role::Init).flatten().any(|code| code != 0) {
        return Some(FAILED);
    }
    let codes: Vec<_> = codes(Role::Regular).collect::<Option<_>>()?;
    let runs = containers.iter().any(|it| it.spec.role != Role::Ephemeral && entry::is_running(&it.status));
    let phase = if codes.iter().all(|code| *code == 0) { SUCCEEDED } else { FAILED };
    (!runs && !codes.is_empty()).then_some(phase)
}

/// Whether the pod will end in the final phase that its containers give it now. If not, the kubelet's report decides.
fn is_end_certain(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> bool {
    let (StatusInputs { runtime, base, origin, .. }, facts) = (context.inputs, context.facts);
    // The runtime can still correct an exit that only an event has reported.
    if !context.inputs.has_runtime || runtime.containers().iter().any(|it| it.state != RunState::Exited) {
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
    let is_in_old_sandbox = |it: &DerivedContainer<'_>| {
        it.newest.zip(runtime.active_sandbox()).is_some_and(|(it, active)| it.sandbox != active.id)
    };
    let may_continue = !facts.is_unedited()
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
