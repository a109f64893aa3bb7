//! Container entries of existing statuses: which container an entry is about, and how far that has come.

use super::view::{Container, RunState, RuntimePod};
use super::{Time, v1};

/// The kubelet's reason for the exit and the wait of a container that it has removed to restart the whole
/// pod.
pub(super) const RESTARTING_ALL: &str = "RestartingAllContainers";

/// How far a container has come, in the order in which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ContainerProgress {
    Waiting,
    Running,
    Exited,
}

impl ContainerProgress {
    pub(super) fn of_entry(entry: &v1::ContainerStatus) -> Self {
        match exit(entry) {
            Some(_) => Self::Exited,
            None if is_running(entry) => Self::Running,
            None => Self::Waiting,
        }
    }

    pub(super) fn of_container(container: &Container) -> Self {
        match container.state {
            _ if container.unconfirmed_exit.is_some() => Self::Exited,
            // With an unknown state, the kubelet's entry counts.
            RunState::Created | RunState::Unknown => Self::Waiting,
            RunState::Running => Self::Running,
            RunState::Exited => Self::Exited,
        }
    }

    /// How far an entry shows this container. `None` if it is about another one.
    pub(super) fn of_container_in(entry: &v1::ContainerStatus, container: &Container) -> Option<Self> {
        let shows_exit =
            exit(entry).is_some_and(|exit| bare_id(exit.container_id()) == container.id.as_str());
        (shows_exit || is_about(entry, container)).then(|| Self::of_entry(entry))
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

/// Whether the entry has the ID of a container that the runtime does not have.
pub(super) fn names_unknown_container(entry: &v1::ContainerStatus, runtime: &RuntimePod) -> bool {
    let id = bare_id(entry.container_id());
    !id.is_empty() && runtime.containers().iter().all(|container| container.id.as_str() != id)
}

/// Whether the entry has the ID of this container.
pub(super) fn is_about(entry: &v1::ContainerStatus, container: &Container) -> bool {
    bare_id(entry.container_id()) == container.id.as_str()
}

/// How the container of an entry has ended. That is in `lastState` while the kubelet waits before a restart.
pub(super) fn exit(entry: &v1::ContainerStatus) -> Option<&v1::ContainerStateTerminated> {
    if let Some(exit) = terminated(entry) {
        return Some(exit);
    }
    let last = last_terminated(entry)?;
    let is_own = !last.container_id().is_empty() && ["", last.container_id()].contains(&entry.container_id());
    if waiting(entry).is_some() && is_own { Some(last) } else { None }
}

/// When the container of an entry has started, whether it still runs or not.
pub(super) fn started_at(entry: &v1::ContainerStatus) -> Option<Time> {
    match exit(entry) {
        Some(exit) => exit.started_at,
        None => entry.state.as_ref()?.running.as_ref()?.started_at,
    }
}

/// Whether the kubelet has removed the container to restart the whole pod. The entry can still have its ID,
/// but counts the next attempt.
pub(super) fn is_reset(entry: &v1::ContainerStatus) -> bool {
    waiting(entry).is_some_and(|waiting| waiting.reason() == RESTARTING_ALL)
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
