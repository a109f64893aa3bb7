//! Decides whose word counts for a container: the kubelet's, the runtime's, or the status that was shown last.
//!
//! Each of them can be late. But a container only advances, and a later attempt outranks every earlier one. So the one
//! that is furthest counts, and the kubelet if there are several.

use super::entry::{self, ContainerProgress};
use super::forgotten::is_later;
use super::view::{Container, RunState};
use super::{StatusInputs, convert, exit, phase, v1};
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
        (None, Some(last)) if ahead.is_none() => Witness::Kubelet(last),
        (None, Some(last)) => Witness::Shown(last),
        (None, None) => Witness::Nobody,
    };
    Choice { witness, newest, last }
}

/// Whether a report of the kubelet takes back something that was shown.
pub(crate) fn is_behind(report: &v1::PodStatus, shown: &v1::PodStatus) -> bool {
    let is_final = phase::is_terminal(report.phase());
    let is_taken_back = |shown: &v1::ContainerStatus| match entry::find(Some(report), shown.name()) {
        Some(reported) => is_ahead(shown, reported),
        // A pod that the kubelet rejects after a reboot loses its entries.
        None => !is_final,
    };
    (phase::is_terminal(shown.phase()) && !is_final) || entry::all(shown).any(is_taken_back)
}

fn is_ahead(shown: &v1::ContainerStatus, reported: &v1::ContainerStatus) -> bool {
    let is_same = !shown.container_id().is_empty() && shown.container_id() == reported.container_id();
    let position = |entry| {
        let attempt = if is_same { entry::is_reset(entry).into() } else { entry.restart_count() };
        (attempt, ContainerProgress::of_entry(entry))
    };
    // A kubelet can count from 0 again after the runtime has lost all containers.
    position(shown) > position(reported)
        && (is_same || !is_later(entry::started_at(reported), entry::started_at(shown)))
}

/// Whether `last` is about a later attempt than `container`: the runtime has not shown it yet, or has removed it first.
fn is_superseded(inputs: &StatusInputs<'_>, container: &Container, last: &v1::ContainerStatus) -> bool {
    if ContainerProgress::of_container_in(last, container).is_some() {
        return entry::is_reset(last);
    }
    let shown = entry::find(inputs.previous, &container.name)
        .filter(|shown| entry::is_about(shown, container) && !entry::is_reset(shown));
    let count = shown.map_or(container.restart_count, v1::ContainerStatus::restart_count);
    let is_left_over = container.state == RunState::Exited
        && entry::names_unknown_container(last, inputs.runtime)
        && !is_later(convert::time(container.created_at), entry::started_at(last));
    last.restart_count() > count && (inputs.is_base_newer || is_left_over)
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
