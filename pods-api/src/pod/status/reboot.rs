//! What a reboot of the node does to a status: all containers end, and a pod in a final phase can run again.
//!
//! The kubelet keeps statuses only in memory. After a boot, it runs every static pod, and every other pod that has no
//! final phase in the API server.

use prost::Message as _;

use super::choice::{choose, is_ahead};
use super::facts::PodFacts;
use super::forgotten::is_later;
use super::{
    Container, Context, RunState, RuntimePod, StatusInputs, conditions, containers, convert, entry, phase, v1,
};
use crate::pod::reported::KUBELET_DISRUPTION_REASON;
use crate::pod::{BaseOrigin, Now, SourcePod, shows_running_container, status_of};
use crate::wire::{PodView, with_future_fields};

/// Corrects a saved pod before anything else uses it.
///
/// After a reboot, its running containers have ended. And versions up to 0.2 saved a static pod that ran again in the
/// final phase of its last shutdown.
pub(crate) fn revise_saved(saved: SourcePod, has_rebooted: bool, now: Now) -> SourcePod {
    let may_be_wrong = has_rebooted || PodView::of_metadata(&saved.pod).is_static();
    if !may_be_wrong || !shows_running_container(&saved.pod) {
        return saved;
    }
    let Ok(mut pod) = v1::Pod::decode(&*saved.pod) else { return saved };
    let (mut status, facts) = (pod.status.take().unwrap_or_default(), PodFacts::new(&pod));
    if facts.is_static && phase::is_terminal(status.phase()) {
        status = reopened(&status);
    } else if !has_rebooted {
        return saved;
    }
    // A boot says the same as a runtime that was just found empty.
    let (has_runtime, is_base_newer) = (has_rebooted, !has_rebooted);
    let inputs = StatusInputs {
        base: Some(&status),
        has_runtime,
        is_base_newer,
        ..StatusInputs::without_runtime(&pod, now)
    };
    let context = Context { inputs, facts: &facts };
    let revised = context.compose(containers::derive(&context, |name| choose(&inputs, name)));
    let revised = with_future_fields(&revised.encode_to_vec(), status_of(&saved.pod).unwrap_or_default());
    saved.with_status(&revised)
}

/// Whether an entry shows a container as running that started before the boot. The clock may have been set since, so ask
/// this only about a container that the runtime lacks. For the same reason, a connected kubelet has the last word.
pub(super) fn ran_in_earlier_boot(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus) -> bool {
    let current = entry::find(inputs.base.filter(|_| inputs.origin == BaseOrigin::Kubelet), entry.name());
    entry::is_running(entry)
        && is_later(inputs.booted_at.map(convert::time_from_seconds), entry::started_at(entry))
        && current.is_none_or(|current| current.container_id() != entry.container_id())
}

/// Whether a status has a final phase, and the runtime or the `shown` status has a container of a later run.
pub(super) fn runs_again(
    status: &v1::PodStatus,
    runtime: &RuntimePod,
    shown: Option<&v1::PodStatus>,
) -> bool {
    let is_replaced = |last: &v1::ContainerStatus| {
        let newest = runtime.named(last.name()).next();
        let ended = newest.filter(|it| has_ended_with(status, it, runtime));
        let newest = newest
            .filter(|it| ended.is_none() && entry::ContainerProgress::of_container_in(last, it).is_none());
        let shown = entry::find(shown.filter(|shown| !phase::is_terminal(shown.phase())), last.name())
            .filter(|shown| !ended.is_some_and(|it| entry::is_about(shown, it)));
        let is_first = last.container_id().is_empty()
            && entry::waiting(last).is_some()
            && entry::last_terminated(last).is_none();
        newest.is_some_and(|newest| {
            is_first
                || newest.restart_count > last.restart_count()
                || is_later(convert::time(newest.created_at), entry::started_at(last))
        }) || shown.is_some_and(|shown| shown.container_id() != last.container_id() && is_ahead(shown, last))
    };
    phase::is_terminal(status.phase()) && entry::all(status).any(is_replaced)
}

/// Whether a container has ended no later than those of a status. The kubelet can omit a sidecar of an older sandbox. A read can also
/// miss a container that starts just before the sandbox stops, and the kubelet never uses a stopped sandbox again.
fn has_ended_with(status: &v1::PodStatus, container: &Container, runtime: &RuntimePod) -> bool {
    let is_named = |it: &Container| entry::all(status).any(|entry| entry::is_about(entry, it));
    let mut newer = runtime.containers().iter().take_while(|it| it.sandbox != container.sandbox);
    let mut siblings = runtime.containers().iter().filter(|it| it.sandbox == container.sandbox);
    container.state == RunState::Exited
        && (newer.any(is_named) || (runtime.active_sandbox().is_none() && siblings.any(is_named)))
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
