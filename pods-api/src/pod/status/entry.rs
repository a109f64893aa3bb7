//! Container entries of existing statuses: which of two is newer, and which container an entry is about.

use super::v1;
use super::view::{Container, RunState, RuntimePod};

/// How far a container has come, in the order in which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ContainerProgress {
    Waiting,
    Running,
    Exited,
    /// The kubelet waits before it restarts the container, which is in `lastState`.
    Restarting,
}

impl ContainerProgress {
    pub(super) fn of_entry(entry: &v1::ContainerStatus) -> Self {
        if terminated(entry).is_some() {
            Self::Exited
        } else if is_running(entry) {
            Self::Running
        } else if is_waiting_after(entry, bare_id(entry.container_id())) {
            Self::Restarting
        } else {
            Self::Waiting
        }
    }

    fn of_container(container: &Container) -> Self {
        match container.state {
            // With an unknown state, the kubelet's entry counts.
            RunState::Created | RunState::Unknown => Self::Waiting,
            RunState::Running => Self::Running,
            RunState::Exited => Self::Exited,
        }
    }
}

/// The entries of all containers.
pub(super) fn all(status: &v1::PodStatus) -> impl Iterator<Item = &v1::ContainerStatus> {
    let entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    entries.chain(&status.ephemeral_container_statuses)
}

pub(super) fn all_mut(status: &mut v1::PodStatus) -> impl Iterator<Item = &mut v1::ContainerStatus> {
    let entries = status.init_container_statuses.iter_mut().chain(&mut status.container_statuses);
    entries.chain(&mut status.ephemeral_container_statuses)
}

/// The entry of the container with this name. No two containers of a pod have the same name.
pub(super) fn find<'a>(status: Option<&'a v1::PodStatus>, name: &str) -> Option<&'a v1::ContainerStatus> {
    all(status?).find(|entry| entry.name() == name)
}

/// Returns the newer of two entries of a container: `previous`, which was served last, and `reported`, which comes from
/// the kubelet. If both are equally new, returns `reported`.
pub(super) fn newer<'a>(
    previous: Option<&'a v1::ContainerStatus>,
    reported: Option<&'a v1::ContainerStatus>,
) -> Option<&'a v1::ContainerStatus> {
    let progress = |entry: &v1::ContainerStatus| (entry.restart_count(), ContainerProgress::of_entry(entry));
    match (previous, reported) {
        (Some(previous), Some(reported)) if progress(previous) > progress(reported) => Some(previous),
        (previous, reported) => reported.or(previous),
    }
}

/// Whether the kubelet's entry is at least as new as the runtime's newest container of that name.
pub(super) fn is_current(
    entry: &v1::ContainerStatus,
    newest: &Container,
    runtime: &RuntimePod,
    is_newer_than_read: bool,
) -> bool {
    if is_waiting_after(entry, newest.id.as_str()) {
        return true;
    }
    if is_about(entry, newest) {
        return ContainerProgress::of_entry(entry) >= ContainerProgress::of_container(newest);
    }
    // An entry without an ID is older than any container. One with an ID that the runtime has is about an older
    // container.
    names_unknown_container(entry, runtime)
        && is_newer_than_read
        && entry.restart_count() > newest.restart_count
}

/// Whether the entry has the ID of a container that the runtime does not have.
pub(super) fn names_unknown_container(entry: &v1::ContainerStatus, runtime: &RuntimePod) -> bool {
    let id = bare_id(entry.container_id());
    !id.is_empty() && runtime.containers().iter().all(|container| container.id.as_str() != id)
}

/// Whether the kubelet's entry is about this container, and shows it neither earlier nor later than the runtime does.
pub(super) fn shows_same_state(entry: &v1::ContainerStatus, container: &Container) -> bool {
    let progress = if is_waiting_after(entry, container.id.as_str()) {
        ContainerProgress::Exited
    } else if is_about(entry, container) {
        ContainerProgress::of_entry(entry)
    } else {
        return false;
    };
    progress == ContainerProgress::of_container(container) && container.unconfirmed_exit.is_none()
}

/// Whether the entry has the ID of this container.
pub(super) fn is_about(entry: &v1::ContainerStatus, container: &Container) -> bool {
    bare_id(entry.container_id()) == container.id.as_str()
}

/// Whether the entry shows that this container has ended.
pub(super) fn shows_exit(entry: &v1::ContainerStatus, container: &Container) -> bool {
    (is_about(entry, container) && terminated(entry).is_some())
        || is_waiting_after(entry, container.id.as_str())
}

/// Whether the kubelet waits before it restarts the container `id`, as in `CrashLoopBackOff`.
pub(super) fn is_waiting_after(entry: &v1::ContainerStatus, id: &str) -> bool {
    let has_id = |last: &v1::ContainerStateTerminated| !id.is_empty() && bare_id(last.container_id()) == id;
    waiting(entry).is_some() && last_terminated(entry).is_some_and(has_id)
}

/// A container ID without the runtime's scheme.
pub(super) fn bare_id(id: &str) -> &str {
    id.split_once("://").map_or(id, |(_, bare)| bare)
}

pub(super) fn waiting(entry: &v1::ContainerStatus) -> Option<&v1::ContainerStateWaiting> {
    entry.state.as_ref()?.waiting.as_ref()
}

pub(super) fn is_running(entry: &v1::ContainerStatus) -> bool {
    entry.state.as_ref().is_some_and(|state| state.running.is_some())
}

pub(super) fn terminated(entry: &v1::ContainerStatus) -> Option<&v1::ContainerStateTerminated> {
    entry.state.as_ref()?.terminated.as_ref()
}

pub(super) fn last_terminated(entry: &v1::ContainerStatus) -> Option<&v1::ContainerStateTerminated> {
    entry.last_state.as_ref()?.terminated.as_ref()
}
