//! Derives the container statuses of a pod: the kubelet's entries, or the runtime's view where it is newer.

use super::convert::{self, UNKNOWN, UNKNOWN_EXIT_CODE};
use super::entry::{self, ContainerProgress, bare_id};
use super::facts::{Role, SpecContainer};
use super::forgotten::is_later;
use super::view::{Container, RunState};
use super::{Context, exit, messages, probes, resources, v1};

const LOST_WHEN_TERMINATED: &str = "The container could not be located when the pod was terminated";
// The kubelet writes two spaces.
const LOST_WHEN_DELETED: &str =
    "The container could not be located when the pod was deleted.  The container used to be Running";
const INIT_REMOVED: &str = "Unable to get init container status from container runtime and pod has been initialized, \
                            treat it as exited normally";

/// A container of the spec, and the status that is derived for it.
#[derive(Debug)]
pub(super) struct DerivedContainer<'a> {
    pub(super) spec: &'a SpecContainer<'a>,
    /// The newest container with this name in the runtime.
    pub(super) newest: Option<&'a Container>,
    pub(super) status: v1::ContainerStatus,
    /// Whether `status` differs from the kubelet's entry.
    pub(super) differs_from_base: bool,
}

/// Derives the status of every container of the spec. Keeps the order of the spec.
pub(super) fn derive<'a>(context: &'a Context<'_>) -> Vec<DerivedContainer<'a>> {
    let containers = context.facts.containers.iter();
    let mut containers: Vec<_> = containers.map(|spec| derive_one(context, spec)).collect();
    let is_initialized = containers.iter().any(|container| {
        container.spec.role == Role::Regular
            && (container.newest.is_some() || entry::waiting(&container.status).is_none())
    });
    if is_initialized {
        complete_removed_init_containers(&mut containers);
    }
    if context.is_terminated() {
        // As in the kubelet, a pod without init containers is initialized from the start.
        let has_init_containers = !context.facts.spec.init_containers.is_empty();
        terminate_missing_containers(&mut containers, is_initialized || !has_init_containers);
    }
    containers
}

/// Writes the derived statuses into the pod's status. The kubelet sorts them by name, except those of init containers.
pub(super) fn set(status: &mut v1::PodStatus, containers: Vec<DerivedContainer<'_>>) {
    let (mut init, mut regular, mut ephemeral) = (Vec::new(), Vec::new(), Vec::new());
    for container in containers {
        match container.spec.role {
            Role::Init | Role::Sidecar => init.push(container.status),
            Role::Regular => regular.push(container.status),
            Role::Ephemeral => ephemeral.push(container.status),
        }
    }
    regular.sort_by(|a, b| a.name.cmp(&b.name));
    ephemeral.sort_by(|a, b| a.name.cmp(&b.name));
    status.init_container_statuses = init;
    status.container_statuses = regular;
    status.ephemeral_container_statuses = ephemeral;
}

fn derive_one<'a>(context: &'a Context<'_>, spec: &'a SpecContainer<'_>) -> DerivedContainer<'a> {
    let reported = entry::find(context.inputs.base, spec.name);
    let previous = entry::find(context.inputs.previous, spec.name).map(exit::without_unknown_exit);
    let last = entry::newer(previous.as_deref(), reported);
    let newest = context.inputs.runtime.named(spec.name).next();
    let newest = newest.filter(|newest| !last.is_some_and(|last| is_earlier_run(context, newest, last)));
    let current = reported.filter(|reported| {
        context.keeps_base
            && match newest {
                Some(newest) => {
                    entry::is_current(reported, newest, context.inputs.runtime, context.inputs.is_base_newer)
                }
                None => last == Some(*reported) && is_current_without_container(context, reported),
            }
    });
    let (status, differs_from_base) = match (current, newest) {
        (Some(reported), newest) => keep(reported, last, newest),
        (None, Some(newest)) => (from_runtime(context, spec, newest, reported, last), true),
        (None, None) => (without_container(context, spec, last), true),
    };
    DerivedContainer { spec, newest, status, differs_from_base }
}

/// Whether `container` ran before the one that `last` shows, which has been removed.
///
/// The kubelet removes the containers of a deleted or evicted pod one by one, the newest first. The status must not go
/// back to those that are left.
fn is_earlier_run(context: &Context<'_>, container: &Container, last: &v1::ContainerStatus) -> bool {
    (context.facts.is_deleted || context.is_base_terminal())
        && container.state == RunState::Exited
        && container.restart_count < last.restart_count()
        && ContainerProgress::of_entry(last) >= ContainerProgress::Exited
        && entry::names_unknown_container(last, context.inputs.runtime)
}

/// Whether the kubelet's entry is current although the runtime has no container with its name.
fn is_current_without_container(context: &Context<'_>, reported: &v1::ContainerStatus) -> bool {
    !entry::is_running(reported) || context.inputs.is_base_newer || context.is_base_terminal()
}

/// Keeps the kubelet's entry, but adds what the kubelet may report later: a higher restart count, or that the container
/// ran out of memory. Also returns whether this changes the entry.
fn keep(
    reported: &v1::ContainerStatus,
    last: Option<&v1::ContainerStatus>,
    newest: Option<&Container>,
) -> (v1::ContainerStatus, bool) {
    let mut status = reported.clone();
    let mut has_changed = false;
    if let Some(last) = last.filter(|last| last.restart_count() > reported.restart_count()) {
        status.restart_count = last.restart_count;
        has_changed = true;
    }
    if let Some(newest) = newest.filter(|newest| &*newest.reason == convert::OOM_KILLED) {
        let states = [status.state.as_mut(), status.last_state.as_mut()];
        for terminated in states.into_iter().flatten().filter_map(|state| state.terminated.as_mut()) {
            let is_newest = bare_id(terminated.container_id()) == newest.id.as_str();
            if is_newest && terminated.reason() != convert::OOM_KILLED {
                terminated.reason = Some(convert::OOM_KILLED.to_owned());
                has_changed = true;
            }
        }
    }
    (status, has_changed)
}

/// Derives a status from the runtime's newest container.
fn from_runtime(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    reported: Option<&v1::ContainerStatus>,
    last: Option<&v1::ContainerStatus>,
) -> v1::ContainerStatus {
    let runtime_name = context.inputs.runtime_name;
    let mut restart_count = newest.restart_count.max(last.map_or(0, |last| last.restart_count()));
    let mut last_state = last_terminated(context, spec, newest, last);
    let state = match newest.state {
        RunState::Created => not_started_state(last),
        RunState::Running => convert::running_state(newest),
        RunState::Exited => v1::ContainerState {
            terminated: Some(messages::terminated(context, newest)),
            ..Default::default()
        },
        RunState::Unknown => match last.and_then(|last| lost_exit(last, newest)) {
            Some((state, is_new)) => {
                restart_count += i32::from(is_new);
                state
            }
            None => not_started_state(last),
        },
    };
    // Only the kubelet knows why it waits before a restart. Its reason stays until the runtime shows a newer container.
    let waiting = reported
        .filter(|reported| entry::is_waiting_after(reported, newest.id.as_str()))
        .and_then(entry::waiting);
    let state = match (waiting, state) {
        (Some(waiting), v1::ContainerState { terminated: Some(terminated), .. }) => {
            last_state = Some(terminated);
            convert::waiting_state(waiting.reason(), waiting.message())
        }
        (_, state) => state,
    };
    let is_running = state.running.is_some();
    let probes = probes::started_and_ready(context, spec, newest, &state);
    let granted = resources::granted(context, spec);
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        last_state: Some(v1::ContainerState { terminated: last_state, ..Default::default() }),
        state: Some(state),
        ready: Some(probes.is_ready),
        restart_count: Some(restart_count),
        image: convert::non_empty(if newest.image.is_empty() { spec.image } else { &newest.image }),
        image_id: convert::non_empty(&newest.image_ref),
        container_id: Some(convert::container_id(runtime_name, newest)),
        started: probes.is_started,
        resources: resources::effective(&granted, newest, is_running, last),
        allocated_resources: granted.allocated,
        volume_mounts: convert::volume_mounts(spec, &newest.mounts, last),
        user: newest.user.as_ref().map(convert::user),
        allocated_resources_status: last
            .map_or_else(Vec::new, |last| last.allocated_resources_status.clone()),
        stop_signal: newest.stop_signal.as_deref().filter(|_| spec.has_stop_signal).map(str::to_owned),
    }
}

/// The content of `lastState`: how the second newest container ended, or else the end that the last status shows.
fn last_terminated(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    last: Option<&v1::ContainerStatus>,
) -> Option<v1::ContainerStateTerminated> {
    let second =
        context.inputs.runtime.named(spec.name).nth(1).filter(|second| second.state == RunState::Exited);
    if let Some(second) = second {
        return Some(messages::terminated(context, second));
    }
    let last = last?;
    // `last` may be about a container that the runtime has removed. Its exit counts only if it ran before this one.
    // After `crictl rm` of the newest container, it ran later.
    let is_earlier = |exit: &&v1::ContainerStateTerminated| {
        !entry::is_about(last, newest) && !is_later(exit.started_at, convert::time(newest.started_at))
    };
    let replaced = entry::terminated(last).filter(is_earlier);
    let mut terminated = replaced.or_else(|| entry::last_terminated(last))?.clone();
    convert::set_missing_reason(&mut terminated);
    // The newest container itself is in `lastState` while the kubelet waits before a restart.
    (bare_id(terminated.container_id()) != newest.id.as_str()).then_some(terminated)
}

/// The state of a container that has never run. It keeps the reason for which it was shown as waiting, such as
/// `ContainerCreating`, because it starts within milliseconds. But `CrashLoopBackOff` was about the last container.
fn not_started_state(last: Option<&v1::ContainerStatus>) -> v1::ContainerState {
    let waiting = last.and_then(entry::waiting).filter(|waiting| waiting.reason() != "CrashLoopBackOff");
    v1::ContainerState { waiting: Some(waiting.cloned().unwrap_or_default()), ..Default::default() }
}

/// Returns the exit to show for a container whose state the runtime no longer knows, or `None` if it never ran. Also
/// returns whether the exit is new: the last status did not show it.
fn lost_exit(last: &v1::ContainerStatus, newest: &Container) -> Option<(v1::ContainerState, bool)> {
    let is_shown = entry::terminated(last).is_some_and(|state| state.reason() == UNKNOWN)
        && entry::is_about(last, newest);
    (entry::is_running(last) || is_shown).then(|| (lost_state(LOST_WHEN_TERMINATED), !is_shown))
}

/// Returns the state of a container whose end the runtime does not know.
fn lost_state(message: &str) -> v1::ContainerState {
    convert::terminated_state(UNKNOWN_EXIT_CODE, UNKNOWN, message)
}

/// Derives the status of a container that is missing from the runtime.
///
/// If it had exited, its status stays. Otherwise it waits to be created, and if it ran before, `lastState` shows an
/// unknown exit.
fn without_container(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    last: Option<&v1::ContainerStatus>,
) -> v1::ContainerStatus {
    if let Some(exited) = last.filter(|last| entry::terminated(last).is_some()) {
        let mut exited = exited.clone();
        let terminated = exited.state.as_mut().and_then(|state| state.terminated.as_mut());
        terminated.into_iter().for_each(convert::set_missing_reason);
        return exited;
    }
    let has_init_containers = !context.facts.spec.init_containers.is_empty();
    let reason = if has_init_containers { "PodInitializing" } else { "ContainerCreating" };
    let mut restart_count = last.map_or(0, |last| last.restart_count());
    let mut last_state = last.and_then(|last| last.last_state.clone()).unwrap_or_default();
    if last.is_some_and(entry::is_running) && last_state.terminated.is_none() {
        last_state = lost_state(LOST_WHEN_DELETED);
        restart_count += i32::from(!context.facts.is_deleted);
    }
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        state: Some(convert::waiting_state(reason, "")),
        last_state: Some(last_state),
        ready: Some(false),
        restart_count: Some(restart_count),
        image: convert::non_empty(spec.image),
        started: (spec.role != Role::Ephemeral).then_some(false),
        volume_mounts: convert::volume_mounts(spec, &[], last),
        ..Default::default()
    }
}

/// Marks the removed init containers of an initialized pod as completed: they succeeded, and then the kubelet removed
/// them.
fn complete_removed_init_containers(containers: &mut [DerivedContainer<'_>]) {
    for container in containers {
        let is_removed = container.newest.is_none() && entry::waiting(&container.status).is_some();
        if container.spec.role == Role::Init && is_removed {
            container.status.state = Some(convert::terminated_state(0, convert::COMPLETED, INIT_REMOVED));
            container.status.ready = Some(true);
            container.differs_from_base = true;
        }
    }
}

/// Marks the remaining containers of a deleted pod as terminated after the pod has ended. In a pod that never
/// initialized, waiting containers stay as they are.
fn terminate_missing_containers(containers: &mut [DerivedContainer<'_>], is_initialized: bool) {
    for DerivedContainer { spec, status, differs_from_base, .. } in containers {
        let keeps_waiting = !is_initialized && entry::waiting(status).is_some();
        if spec.role == Role::Ephemeral || entry::terminated(status).is_some() || keeps_waiting {
            continue;
        }
        status.state = Some(lost_state(LOST_WHEN_TERMINATED));
        status.ready = Some(false);
        status.started = Some(false);
        *differs_from_base = true;
    }
}
