//! Decides whose word counts for a container: the kubelet's, the runtime's, or the status that was shown
//! last.
//!
//! An *entry* is the `ContainerStatus` of one container of the spec. The *reported* entry is in the kubelet's
//! report, and the *shown* entry is in the status that clients got last. Each restart of a container is a new
//! *attempt*, with a container ID of its own.
//!
//! Each source can be late. But a container only advances: from waiting to running to exited, and then to the
//! next attempt. So the source that is furthest on this way counts, and the kubelet wins a tie.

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
    /// Its newest attempt in the runtime, unless `furthest_entry` is about a later one.
    pub(super) newest: Option<&'a Container>,
    /// The kubelet's entry, or the shown one if that is further.
    pub(super) furthest_entry: Option<&'a v1::ContainerStatus>,
}

/// Finds out who knows the newest state of the container with this name: the kubelet's report, the status
/// that clients got last (`shown`), or the runtime.
///
/// Each can be late, so the one that is furthest counts. A container advances from waiting to running to
/// exited, and then to its next attempt.
pub(super) fn choose<'a>(inputs: &StatusInputs<'a>, name: &'a str) -> Choice<'a> {
    // First compare the container's entries in the two statuses.
    let reported = entry::find(inputs.base, name).filter(|entry| !has_disproved_exit(inputs, entry));
    let shown = entry::find(inputs.previous, name).filter(|entry| !has_disproved_exit(inputs, entry));
    let is_shown_ahead = match (shown, reported) {
        (Some(shown), Some(reported)) => is_ahead(shown, reported),
        (Some(_), None) => true,
        (None, _) => false,
    };
    let furthest_entry = if is_shown_ahead { shown } else { reported };

    // The runtime's newest container does not count if that entry is already about a later attempt.
    let newest = match (inputs.runtime.named(name).next(), furthest_entry) {
        (Some(container), Some(entry)) if is_superseded(inputs, container, entry) => None,
        (container, _) => container,
    };

    let witness = match (newest, furthest_entry) {
        (Some(container), _) => witness_of(inputs, container, reported, shown),
        (None, Some(entry)) if has_vanished(inputs, entry) => Witness::Nobody,
        (None, Some(entry)) if is_shown_ahead => Witness::Shown(entry),
        (None, Some(entry)) => Witness::Kubelet(entry),
        (None, None) => Witness::Nobody,
    };
    Choice { witness, newest, furthest_entry }
}

/// Whether an entry shows a container as running that must have ended. Assumes that the runtime lacks it.
fn has_vanished(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus) -> bool {
    // If the runtime was listed after the last report, it would have a container that runs.
    let is_missing_from_newer_list = entry::is_running(entry) && !inputs.is_base_newer;
    is_missing_from_newer_list || reboot::ran_in_earlier_boot(inputs, entry)
}

/// Whether an entry has an exit that this server only presumed, and the runtime shows that container as
/// running.
fn has_disproved_exit(inputs: &StatusInputs<'_>, entry: &v1::ContainerStatus) -> bool {
    let still_runs = |it: &Container| it.state == RunState::Running && entry::is_about(entry, it);
    entry::terminated(entry).is_some_and(exit::is_presumed)
        && inputs.runtime.named(entry.name()).any(still_runs)
}

/// Who knows the most about a `container` that the runtime has. The kubelet wins a tie.
///
/// `reported` is the kubelet's entry with the container's name, and `shown` is the one that clients got last.
/// Either can be about another attempt.
fn witness_of<'a>(
    inputs: &StatusInputs<'_>,
    container: &'a Container,
    reported: Option<&'a v1::ContainerStatus>,
    shown: Option<&'a v1::ContainerStatus>,
) -> Witness<'a> {
    if let Some(reported) = reported
        && is_report_up_to_date(reported, shown, container)
        && !does_runtime_correct_exit(inputs, reported, container)
    {
        return Witness::Kubelet(reported);
    }
    if let Some(shown) = shown
        && is_ahead_of_runtime(shown, container)
    {
        return Witness::Shown(shown);
    }
    Witness::Runtime(container)
}

/// Whether the kubelet's entry is about `container`, and neither the runtime nor the `shown` entry has a
/// later state of that container.
fn is_report_up_to_date(
    reported: &v1::ContainerStatus,
    shown: Option<&v1::ContainerStatus>,
    container: &Container,
) -> bool {
    let Some(in_report) = ContainerProgress::of_container_in(reported, container) else { return false };
    let in_runtime = ContainerProgress::of_container(container);
    let in_shown = shown.and_then(|shown| ContainerProgress::of_container_in(shown, container));
    in_report >= in_runtime && in_shown.is_none_or(|in_shown| in_report >= in_shown)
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

/// Whether the entry that clients got last (`shown`) is further than the kubelet's entry with the same name.
///
/// It is further if it is about a later attempt, or about a later state of the same attempt. For example,
/// `shown` has an exit, and `reported` still has that container as running.
pub(super) fn is_ahead(shown: &v1::ContainerStatus, reported: &v1::ContainerStatus) -> bool {
    // This server can guess that an init container has completed. A wrong guess is no progress.
    if is_completion_disproved(shown, reported) {
        return false;
    }

    match compare_attempts(shown, reported) {
        Ordering::Greater => true,
        Ordering::Less => false,
        Ordering::Equal => ContainerProgress::of_entry(shown) > ContainerProgress::of_entry(reported),
    }
}

/// Compares the attempts that two entries with one name are about. `Greater` means that `one` has the later.
fn compare_attempts(one: &v1::ContainerStatus, other: &v1::ContainerStatus) -> Ordering {
    let has_same_id = !one.container_id().is_empty() && one.container_id() == other.container_id();
    if has_same_id {
        // To restart all containers, the kubelet resets their entries. Such an entry keeps its ID, but is
        // about the next attempt.
        return entry::is_reset(one).cmp(&entry::is_reset(other));
    }
    match (follows(one, other), follows(other, one)) {
        (true, false) => Ordering::Greater,
        (false, true) => Ordering::Less,
        // Start times and `lastState` show no order, or contradict each other.
        _ => one.restart_count().cmp(&other.restart_count()),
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

/// Whether the container of one entry came after that of another. Restart counts do not always show that,
/// because a kubelet can count from 0 again after the runtime has lost all containers.
fn follows(entry: &v1::ContainerStatus, other: &v1::ContainerStatus) -> bool {
    is_later(entry::started_at(entry), entry::started_at(other))
        || (!entry.container_id().is_empty() && has_last_exit_of(entry, entry::bare_id(other.container_id())))
}

/// Whether the `lastState` of an entry has the exit of the container with this ID.
fn has_last_exit_of(entry: &v1::ContainerStatus, id: &str) -> bool {
    !id.is_empty()
        && entry::last_terminated(entry).is_some_and(|exit| entry::bare_id(exit.container_id()) == id)
}

/// Whether `entry` is about a later attempt than `container`, which is the runtime's newest with that name.
fn is_superseded(inputs: &StatusInputs<'_>, container: &Container, entry: &v1::ContainerStatus) -> bool {
    let is_about_container = ContainerProgress::of_container_in(entry, container).is_some();
    if is_about_container {
        // To restart all containers, the kubelet resets their entries. Such an entry keeps its ID, but is
        // about the next attempt.
        return entry::is_reset(entry);
    }
    if !is_earlier_attempt(inputs, container, entry) {
        return false;
    }

    // There must also be a reason why the runtime lacks the later attempt. Either that attempt was created
    // after the runtime was listed, or it was removed before the exited `container`, as by `crictl rm`.
    let may_be_newer_than_list = inputs.is_base_newer;
    let was_removed_first =
        container.state == RunState::Exited && entry::names_unknown_container(entry, inputs.runtime);
    may_be_newer_than_list || was_removed_first
}

/// Whether `container` came before the other container that `entry` is about.
fn is_earlier_attempt(inputs: &StatusInputs<'_>, container: &Container, entry: &v1::ContainerStatus) -> bool {
    if restart_count_of(inputs, container) >= entry.restart_count() {
        return false;
    }

    // A lower count is no proof, because a kubelet can count from 0 again. So a container that was created
    // after the entry's has started counts as earlier only if the entry has it in `lastState`.
    let is_created_later = is_later(convert::time(container.created_at), entry::started_at(entry));
    !is_created_later || has_last_exit_of(entry, container.id.as_str())
}

/// The restart count that clients got for this container, or else the runtime's. The former can be higher,
/// because a served count does not fall when the runtime counts from 0 again.
fn restart_count_of(inputs: &StatusInputs<'_>, container: &Container) -> i32 {
    match entry::find(inputs.previous, &container.name) {
        Some(shown) if entry::is_about(shown, container) && !entry::is_reset(shown) => shown.restart_count(),
        _ => container.restart_count,
    }
}

/// Whether the entry that clients got last (`shown`) says more about `container` than the runtime and the
/// kernel do now. Always `false` if the entry is about another container.
fn is_ahead_of_runtime(shown: &v1::ContainerStatus, container: &Container) -> bool {
    match ContainerProgress::of_container_in(shown, container) {
        // A shown exit stays until the runtime has the exit, too, or an event brings a new exit code.
        Some(ContainerProgress::Exited) => {
            container.state != RunState::Exited && !has_event_new_exit_code(shown, container)
        }
        // A container that was shown as running does not go back to waiting.
        Some(ContainerProgress::Running) => {
            container.state == RunState::Created && container.unconfirmed_exit.is_none()
        }
        Some(ContainerProgress::Waiting) | None => false,
    }
}

/// Whether an event has reported an exit code of `container`, and `shown` has another one or a placeholder.
fn has_event_new_exit_code(shown: &v1::ContainerStatus, container: &Container) -> bool {
    let Some(event_code) = container.unconfirmed_exit.and_then(|exit| exit.code) else { return false };
    entry::exit(shown).is_none_or(|exit| exit::is_made_up(exit) || exit.exit_code() != event_code)
}

/// Whether the runtime knows better than a reported `entry` how `container` has ended. After a restart of
/// this server, the report can be a saved status, whose exit came from the kernel and not from the kubelet.
fn does_runtime_correct_exit(
    inputs: &StatusInputs<'_>,
    entry: &v1::ContainerStatus,
    container: &Container,
) -> bool {
    inputs.origin == BaseOrigin::LastKnown
        && container.state == RunState::Exited
        && entry::terminated(entry).is_some_and(|exit| {
            exit.exit_code() != container.exit_code || exit.reason().is_empty() || exit::is_made_up(exit)
        })
}
