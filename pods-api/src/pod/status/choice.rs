//! Decides whose word counts for a container: the kubelet's, the runtime's, or the status that was shown last.
//!
//! Each of them can be late. But a container only advances, and a later attempt outranks every earlier one. So the one
//! that is furthest counts, and the kubelet if there are several.

use std::cmp::Ordering;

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

/// Finds out who knows the newest state of the container with this name.
pub(super) fn choose<'a>(inputs: &StatusInputs<'a>, name: &'a str) -> Choice<'a> {
    let reported = entry::find(inputs.base, name).filter(|entry| !is_refuted(inputs, entry));
    let shown = entry::find(inputs.previous, name).filter(|entry| !is_refuted(inputs, entry));
    let is_shown_ahead = match (shown, reported) {
        (Some(shown), Some(reported)) => is_ahead(shown, reported),
        (Some(_), None) => true,
        (None, _) => false,
    };
    let last = if is_shown_ahead { shown } else { reported };

    let newest = match (inputs.runtime.named(name).next(), last) {
        (Some(newest), Some(last)) if is_superseded(inputs, newest, last) => None,
        (newest, _) => newest,
    };

    let witness = match (newest, last) {
        (Some(newest), _) => witness_of(inputs, newest, reported, shown),
        // The runtime was listed after the last report, so it would have a container that runs.
        (None, Some(last)) if entry::is_running(last) && !inputs.is_base_newer => Witness::Nobody,
        (None, Some(last)) if reboot::ran_in_earlier_boot(inputs, last) => Witness::Nobody,
        (None, Some(last)) if is_shown_ahead => Witness::Shown(last),
        (None, Some(last)) => Witness::Kubelet(last),
        (None, None) => Witness::Nobody,
    };
    Choice { witness, newest, last }
}

/// Whether an entry has an exit that this server only presumed, and the runtime shows that container as
/// running.
fn is_refuted(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus) -> bool {
    let still_runs = |it: &Container| it.state == RunState::Running && entry::is_about(entry, it);
    entry::terminated(entry).is_some_and(exit::is_presumed)
        && inputs.runtime.named(entry.name()).any(still_runs)
}

/// Who knows the most about a container that the runtime has. The kubelet wins a tie.
fn witness_of<'a>(
    inputs: &StatusInputs<'_>,
    container: &'a Container,
    reported: Option<&'a v1::ContainerStatus>,
    shown: Option<&'a v1::ContainerStatus>,
) -> Witness<'a> {
    if let Some(reported) = reported {
        // An entry about another container has the progress `None`, which is the least.
        let in_report = ContainerProgress::of_container_in(reported, container);
        let in_shown = shown.and_then(|shown| ContainerProgress::of_container_in(shown, container));
        let in_runtime = Some(ContainerProgress::of_container(container));
        let is_furthest = in_report >= in_runtime && in_report >= in_shown;
        if is_furthest && !is_corrected(inputs, reported, container) {
            return Witness::Kubelet(reported);
        }
    }
    match shown {
        Some(shown) if outlasts(shown, container) => Witness::Shown(shown),
        _ => Witness::Runtime(container),
    }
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
    if is_completion_disproved(shown, reported) {
        return false;
    }

    let is_same_container =
        !shown.container_id().is_empty() && shown.container_id() == reported.container_id();
    let attempt_order = if is_same_container {
        // An entry that was reset keeps its ID, but is about the next attempt.
        entry::is_reset(shown).cmp(&entry::is_reset(reported))
    } else {
        match (follows(shown, reported), follows(reported, shown)) {
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            _ => shown.restart_count().cmp(&reported.restart_count()),
        }
    };
    match attempt_order {
        Ordering::Greater => true,
        Ordering::Less => false,
        Ordering::Equal => ContainerProgress::of_entry(shown) > ContainerProgress::of_entry(reported),
    }
}

/// Whether it was only a guess that an init container has completed, and the kubelet has a reason to wait for
/// it.
fn is_completion_disproved(shown: &v1::ContainerStatus, reported: &v1::ContainerStatus) -> bool {
    let was_guessed = entry::terminated(shown).is_some_and(|exit| exit.message() == exit::INIT_REMOVED);
    was_guessed
        && entry::waiting(reported)
            .is_some_and(|waiting| !["", "PodInitializing"].contains(&waiting.reason()))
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
    let is_about_container = ContainerProgress::of_container_in(last, container).is_some();
    if is_about_container {
        return entry::is_reset(last);
    }

    // The count that was shown for this container comes before the runtime's.
    let restart_count = match entry::find(inputs.previous, &container.name) {
        Some(shown) if entry::is_about(shown, container) && !entry::is_reset(shown) => shown.restart_count(),
        _ => container.restart_count,
    };
    let is_created_after_last = is_later(convert::time(container.created_at), entry::started_at(last));
    let precedes_last = !is_created_after_last || has_last_exit_of(last, container.id.as_str());
    let is_earlier_attempt = restart_count < last.restart_count() && precedes_last;

    // There must also be a reason why the runtime lacks the later attempt.
    let is_left_over =
        container.state == RunState::Exited && entry::names_unknown_container(last, inputs.runtime);
    is_earlier_attempt && (inputs.is_base_newer || is_left_over)
}

/// Whether a shown entry says more about a container than the runtime and the kernel do now.
fn outlasts(shown: &v1::ContainerStatus, container: &Container) -> bool {
    match ContainerProgress::of_container_in(shown, container) {
        Some(ContainerProgress::Exited) => {
            let real_exit = entry::exit(shown).filter(|exit| !exit::is_made_up(exit));
            let shown_code = real_exit.map(|exit| exit.exit_code());
            let event_code = container.unconfirmed_exit.and_then(|exit| exit.code);
            let has_event_other_code = event_code.is_some() && event_code != shown_code;
            container.state != RunState::Exited && !has_event_other_code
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
