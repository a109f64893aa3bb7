//! Decides whose word counts for a container: the kubelet's, the runtime's, or the status that was shown last.
//!
//! Each of them can be late. But a container only advances, and a later attempt outranks every earlier one. So the one
//! that is furthest counts, and the kubelet if there are several.

use super::entry::{self, ContainerProgress};
use super::forgotten::is_later;
use super::view::{Container, RunState};
use super::{StatusInputs, convert, exit, phase, reboot, v1};
use crate::pod::BaseOrigin;

/// Who knows the newest state of a container.
#[derive(Debug, Clone, Copy)]
pub(super) enum Witness<'a> {
    Kubelet(&'a v1::ContainerStatus),
    Shown(&'a v1::ContainerStatus),
    Runtime(&'a Container),
    /// It was not created yet, or it was removed and nobody has reported its end.
    Nobody,
}

/// What is known of one container of the spec.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice<'a> {
    pub(super) witness: Witness<'a>,
    /// Its newest attempt in the runtime, unless a later one is known.
    pub(super) newest: Option<&'a Container>,
    /// The kubelet's entry, or the shown one if that is further.
    pub(super) last: Option<&'a v1::ContainerStatus>,
}

pub(super) fn choose<'a>(inputs: &StatusInputs<'a>, name: &'a str) -> Choice<'a> {
    let (reported, shown) = (entry::find(inputs.base, name), entry::find(inputs.previous, name));
    let is_refuted = |entry: &&v1::ContainerStatus| {
        entry::terminated(entry).is_some_and(exit::is_presumed)
            && inputs
                .runtime
                .named(name)
                .any(|it| it.state == RunState::Running && entry::is_about(entry, it))
    };
    let [reported, shown] = [reported, shown].map(|entry| entry.filter(|entry| !is_refuted(entry)));
    let ahead = shown.filter(|shown| reported.is_none_or(|reported| is_ahead(shown, reported)));
    let last = ahead.or(reported);
    let newest = inputs.runtime.named(name).next();
    let newest = newest.filter(|newest| !last.is_some_and(|last| is_superseded(inputs, newest, last)));
    let witness = match (newest, last) {
        (Some(newest), _) => {
            let progress = |entry: Option<_>| ContainerProgress::of_container_in(entry?, newest);
            let in_runtime = Some(ContainerProgress::of_container(newest));
            match (reported, shown) {
                (Some(entry), _)
                    if progress(reported) >= in_runtime.max(progress(shown))
                        && !is_corrected(inputs, entry, newest) =>
                {
                    Witness::Kubelet(entry)
                }
                (_, Some(entry)) if outlasts(entry, newest) => Witness::Shown(entry),
                _ => Witness::Runtime(newest),
            }
        }
        // The runtime was listed after the last report, so it would have a container that runs.
        (None, Some(last)) if entry::is_running(last) && !inputs.is_base_newer => Witness::Nobody,
        (None, Some(last)) if reboot::ran_in_earlier_boot(inputs, last) => Witness::Nobody,
        (None, Some(last)) if ahead.is_none() => Witness::Kubelet(last),
        (None, Some(last)) => Witness::Shown(last),
        (None, None) => Witness::Nobody,
    };
    Choice { witness, newest, last }
}

/// Whether a report of the kubelet takes back something that was shown.
pub(super) fn is_behind(report: &v1::PodStatus, shown: &v1::PodStatus) -> bool {
    let is_final = phase::is_terminal(report.phase());
    let is_taken_back = |shown: &v1::ContainerStatus| match entry::find(Some(report), shown.name()) {
        Some(reported) => is_ahead(shown, reported),
        // A pod that the kubelet rejects after a reboot loses its entries.
        None => !is_final,
    };
    (phase::is_terminal(shown.phase()) && !is_final) || entry::all(shown).any(is_taken_back)
}

/// Whether a shown entry is about a later attempt than a reported one, or about a later state of the same.
pub(super) fn is_ahead(shown: &v1::ContainerStatus, reported: &v1::ContainerStatus) -> bool {
    // That an init container has completed was only a guess, and the kubelet now has a reason to wait for it.
    if entry::terminated(shown).is_some_and(|exit| exit.message() == exit::INIT_REMOVED)
        && entry::waiting(reported)
            .is_some_and(|waiting| !["", "PodInitializing"].contains(&waiting.reason()))
    {
        return false;
    }
    let is_same = !shown.container_id().is_empty() && shown.container_id() == reported.container_id();
    let position = |entry| {
        let attempt = if is_same { entry::is_reset(entry).into() } else { entry.restart_count() };
        (attempt, ContainerProgress::of_entry(entry))
    };
    if !is_same && follows(reported, shown) != follows(shown, reported) {
        return follows(shown, reported);
    }
    position(shown) > position(reported)
}

/// Whether the container of one entry came after that of another. Restart counts do not always show that, because a
/// kubelet can count from 0 again after the runtime has lost all containers.
fn follows(entry: &v1::ContainerStatus, other: &v1::ContainerStatus) -> bool {
    is_later(entry::started_at(entry), entry::started_at(other))
        || (!entry.container_id().is_empty() && has_last_exit_of(entry, entry::bare_id(other.container_id())))
}

fn has_last_exit_of(entry: &v1::ContainerStatus, id: &str) -> bool {
    !id.is_empty()
        && entry::last_terminated(entry).is_some_and(|exit| entry::bare_id(exit.container_id()) == id)
}

/// Whether `last` is about a later attempt than `container`: the runtime has not shown it yet, or has removed it first.
fn is_superseded(inputs: &StatusInputs<'_>, container: &Container, last: &v1::ContainerStatus) -> bool {
    if ContainerProgress::of_container_in(last, container).is_some() {
        return entry::is_reset(last);
    }
    let shown = entry::find(inputs.previous, &container.name)
        .filter(|shown| entry::is_about(shown, container) && !entry::is_reset(shown));
    let count = shown.map_or(container.restart_count, v1::ContainerStatus::restart_count);
    let is_left_over =
        container.state == RunState::Exited && entry::names_unknown_container(last, inputs.runtime);
    let is_earlier = !is_later(convert::time(container.created_at), entry::started_at(last))
        || has_last_exit_of(last, container.id.as_str());
    last.restart_count() > count && is_earlier && (inputs.is_base_newer || is_left_over)
}

/// Whether a shown entry says more about a container than the runtime and the kernel do now.
fn outlasts(shown: &v1::ContainerStatus, container: &Container) -> bool {
    match ContainerProgress::of_container_in(shown, container) {
        Some(ContainerProgress::Exited) => {
            let shown =
                entry::exit(shown).filter(|exit| !exit::is_made_up(exit)).map(|exit| exit.exit_code());
            let code = container.unconfirmed_exit.and_then(|exit| exit.code);
            container.state != RunState::Exited && (code.is_none() || code == shown)
        }
        Some(ContainerProgress::Running) => {
            container.state == RunState::Created && container.unconfirmed_exit.is_none()
        }
        _ => false,
    }
}

/// Whether the runtime knows better how a container has ended. A saved base can have an exit from the kernel.
fn is_corrected(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus, container: &Container) -> bool {
    inputs.origin == BaseOrigin::LastKnown
        && container.state == RunState::Exited
        && entry::terminated(entry).is_some_and(|exit| {
            exit.exit_code() != container.exit_code || exit.reason().is_empty() || exit::is_made_up(exit)
        })
}
