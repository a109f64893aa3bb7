//! What a reboot of the node does to a status: all containers end, and a pod in a final phase can run again.
//!
//! The kubelet keeps statuses only in memory. After a boot, it runs every static pod, and every other pod
//! that has no final phase in the API server.

use pods_api_wire::{PodView, decode, with_future_fields};
use prost::Message as _;

use super::choice::{choose, is_ahead};
use super::facts::PodFacts;
use super::forgotten::is_later;
use super::{
    Container, Context, RunState, RuntimePod, StatusInputs, conditions, containers, convert, entry, phase, v1,
};
use crate::pod::reported::KUBELET_DISRUPTION_REASON;
use crate::pod::{BaseOrigin, Now, SourcePod, shows_running_container, status_of};

/// Corrects the status of a pod that an earlier process has saved, before anything else uses it.
///
/// A status with a running container is wrong in two cases. Any other pod is returned as it is.
///
/// - The node has rebooted since, so the container has ended.
/// - It is a static pod in a final phase. If a static pod ran again after a shutdown of the node, versions up
///   to 0.2 saved it with the final phase of that shutdown.
pub fn revise_saved(saved: SourcePod, has_rebooted: bool, now: Now) -> SourcePod {
    // Rule out most pods without decoding them.
    let may_be_wrong = has_rebooted || PodView::of_metadata(&saved.pod).is_static();
    if !may_be_wrong || !shows_running_container(&saved.pod) {
        return saved;
    }
    let Ok(mut pod) = decode::pod(&saved.pod) else { return saved };
    let mut status = pod.status.take().unwrap_or_default();
    let facts = PodFacts::new(&pod);

    let has_wrong_final_phase = facts.is_static && phase::is_terminal(status.phase());
    if !has_wrong_final_phase && !has_rebooted {
        return saved;
    }
    if has_wrong_final_phase {
        // Remove the final phase, and the reasons for it.
        status = reopened(&status);
    }

    // Derive the status again, with the saved one as the kubelet's report. The runtime in these inputs is
    // empty. After a reboot, it counts and is newer than the report, so the rules end all running containers.
    // Without a reboot, it does not count, and the containers stay as they are.
    let inputs = StatusInputs {
        base: Some(&status),
        has_runtime: has_rebooted,
        is_base_newer: !has_rebooted,
        ..StatusInputs::without_runtime(&pod, now)
    };
    let context = Context { inputs, facts: &facts };
    let revised = context.compose(containers::derive(&context, |name| choose(&inputs, name)));

    // Decoding has dropped the fields of a newer Kubernetes, so copy them from the saved status.
    let encoded = with_future_fields(&revised.encode_to_vec(), status_of(&saved.pod).unwrap_or_default());
    saved.with_status(&encoded)
}

/// Whether an entry shows a container as running that started before the boot. The clock may have been set
/// since, so ask this only about a container that the runtime lacks. For the same reason, a connected kubelet
/// has the last word.
pub(super) fn ran_in_earlier_boot(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus) -> bool {
    let current = entry::find(inputs.base.filter(|_| inputs.origin == BaseOrigin::Kubelet), entry.name());
    entry::is_running(entry)
        && is_later(inputs.booted_at.map(convert::time_from_seconds), entry::started_at(entry))
        && current.is_none_or(|current| current.container_id() != entry.container_id())
}

/// Returns the kubelet's status without its final phase, if the pod runs again.
pub(super) fn reopened_base(inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) -> Option<v1::PodStatus> {
    let base = inputs.base?;
    // The kubelet obeys a final phase in the API server, except that of a mirror.
    let may_run_again = facts.is_static || inputs.origin != BaseOrigin::ApiServer;
    if may_run_again && runs_again(base, inputs.runtime, inputs.previous) {
        Some(reopened(base))
    } else {
        None
    }
}

/// Returns the status that was served last without its final phase, if the pod runs again.
pub(super) fn reopened_previous(inputs: &StatusInputs<'_>) -> Option<v1::PodStatus> {
    let previous = inputs.previous?;
    if runs_again(previous, inputs.runtime, None) { Some(reopened(previous)) } else { None }
}

/// Whether `status` has a final phase, but the pod has begun to run again since, as after a reboot.
///
/// The proof is a container that came after the one with the same name in `status`. It can be in the runtime,
/// or in `last_served`, which is the status that clients got last.
fn runs_again(status: &v1::PodStatus, runtime: &RuntimePod, last_served: Option<&v1::PodStatus>) -> bool {
    if !phase::is_terminal(status.phase()) {
        return false;
    }

    // A served status that is final itself shows no new run.
    let last_served = last_served.filter(|served| !phase::is_terminal(served.phase()));
    for final_entry in entry::all(status) {
        let newest = runtime.named(final_entry.name()).next();
        // A final status can omit a container of its own run, such as a sidecar. That container proves no new
        // run, neither in the runtime nor in the served status.
        let of_finished_run = newest.filter(|newest| has_ended_with(status, newest, runtime));

        // Does the runtime have a later container?
        if let Some(newest) = newest
            && of_finished_run.is_none()
            && is_later_attempt(newest, final_entry)
        {
            return true;
        }

        // Have clients seen a later container?
        let Some(served_entry) = entry::find(last_served, final_entry.name()) else { continue };
        if of_finished_run.is_some_and(|container| entry::is_about(served_entry, container)) {
            continue;
        }
        let is_other_container = served_entry.container_id() != final_entry.container_id();
        if is_other_container && is_ahead(served_entry, final_entry) {
            return true;
        }
    }
    false
}

/// Whether a container came after everything that the entry `last` shows.
fn is_later_attempt(container: &Container, last: &v1::ContainerStatus) -> bool {
    let is_about_container = entry::ContainerProgress::of_container_in(last, container).is_some();
    if is_about_container {
        return false;
    }
    let was_never_created = last.container_id().is_empty()
        && entry::waiting(last).is_some()
        && entry::last_terminated(last).is_none();
    was_never_created
        || container.restart_count > last.restart_count()
        || is_later(convert::time(container.created_at), entry::started_at(last))
}

/// Whether a container has ended no later than those of a status. The kubelet can omit a sidecar of an older
/// sandbox. A read can also miss a container that starts just before the sandbox stops, and the kubelet never
/// uses a stopped sandbox again.
fn has_ended_with(status: &v1::PodStatus, container: &Container, runtime: &RuntimePod) -> bool {
    let is_named = |it: &Container| entry::all(status).any(|entry| entry::is_about(entry, it));
    let mut in_newer_sandboxes = runtime.containers().iter().take_while(|it| it.sandbox != container.sandbox);
    let mut siblings = runtime.containers().iter().filter(|it| it.sandbox == container.sandbox);
    container.state == RunState::Exited
        && (in_newer_sandboxes.any(is_named)
            || (runtime.active_sandbox().is_none() && siblings.any(is_named)))
}

/// Returns a status without its final phase, and without the reasons for it.
pub(super) fn reopened(status: &v1::PodStatus) -> v1::PodStatus {
    let mut status = status.clone();
    phase::set_unfinished(&mut status);
    status.conditions.retain(|it| {
        it.reason() != KUBELET_DISRUPTION_REASON && !(it.status() == "False" && conditions::is_final(it))
    });
    status
}
