//! Derives the container statuses of a pod, each from the witness that was chosen for it.

use super::choice::{Choice, Witness};
use super::convert::{self, UNKNOWN, UNKNOWN_EXIT_CODE, terminated_state};
use super::entry::{self, ContainerProgress, bare_id};
use super::exit::{INIT_REMOVED, LOST};
use super::facts::{Role, SpecContainer};
use super::forgotten::is_later;
use super::view::{Container, RunState};
use super::{Context, exit, messages, probes, resources, v1};

/// The kubelet's reasons for a wait that is no error.
const CREATING: &str = "ContainerCreating";
const INITIALIZING: &str = "PodInitializing";

/// A container of the spec, and the status that is derived for it.
#[derive(Debug)]
pub(super) struct DerivedContainer<'a> {
    pub(super) spec: &'a SpecContainer<'a>,
    /// The newest container with this name in the runtime.
    pub(super) newest: Option<&'a Container>,
    pub(super) status: v1::ContainerStatus,
    /// Whether `status` differs from the kubelet's entry.
    pub(super) differs_from_base: bool,
    /// Whether the status has an entry for it. The kubelet never starts or lists an ephemeral container that comes too late.
    is_listed: bool,
}

/// Derives the status of every container of the spec. Keeps the order of the spec.
pub(super) fn derive<'a>(
    context: &'a Context<'_>,
    choose: impl Fn(&'a str) -> Choice<'a>,
) -> Vec<DerivedContainer<'a>> {
    let specs = context.facts.containers.iter();
    let mut containers: Vec<_> = specs.map(|spec| derive_one(context, spec, choose(spec.name))).collect();

    let is_base_behind = containers.iter().any(|it| it.differs_from_base);
    if is_base_behind && has_passed_init_containers(context, &containers) && !context.facts.can_restart_all()
    {
        complete_removed_init_containers(&mut containers);
    }
    containers
}

/// Whether the newest sandbox has a regular container. In a new sandbox, the init containers run again.
fn has_passed_init_containers(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    let Some(sandbox) = context.inputs.runtime.sandboxes().first() else { return false };
    let mut regular = containers.iter().filter(|it| it.spec.role == Role::Regular).filter_map(|it| it.newest);
    regular.any(|container| container.sandbox == sandbox.id)
}

/// Writes the derived statuses into the pod's status. The kubelet sorts them by name, except those of init containers.
pub(super) fn set(status: &mut v1::PodStatus, containers: Vec<DerivedContainer<'_>>) {
    let mut init = Vec::new();
    let mut regular = Vec::new();
    let mut ephemeral = Vec::new();
    for container in containers.into_iter().filter(|container| container.is_listed) {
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

/// Derives the status of one container from its witness, and from the results of this server's own probes.
fn derive_one<'a>(
    context: &Context<'_>,
    spec: &'a SpecContainer<'_>,
    choice: Choice<'a>,
) -> DerivedContainer<'a> {
    let Choice { witness, newest, last } = choice;
    let reported = entry::find(context.inputs.base, spec.name);
    let mut status = match witness {
        Witness::Kubelet(entry) | Witness::Shown(entry) => with_late_reason(context, entry, newest),
        Witness::Runtime(newest) => from_runtime(context, spec, newest, reported, last),
        Witness::Nobody => match last {
            Some(last) => lost(last),
            None => not_created(context, spec),
        },
    };

    // A restart count never falls.
    if let Some(shown) = entry::find(context.inputs.previous, spec.name)
        && shown.restart_count() > status.restart_count()
    {
        status.restart_count = shown.restart_count;
    }
    probes::apply_own_result(context, spec, &mut status);

    // An ephemeral container gets no entry while the kubelet's report omits it, and it was never created.
    let is_omitted_by_kubelet = context.inputs.base.is_some() && reported.is_none();
    let is_listed =
        spec.role != Role::Ephemeral || !is_omitted_by_kubelet || !status.container_id().is_empty();
    DerivedContainer {
        spec,
        newest,
        differs_from_base: is_listed && reported != Some(&status),
        is_listed,
        status,
    }
}

/// Returns an entry with a reason that was not known when it was made: the container ran out of memory, or it was removed
/// before the runtime gave one, and no kubelet will.
fn with_late_reason(
    context: &Context<'_>,
    entry: &v1::ContainerStatus,
    newest: Option<&Container>,
) -> v1::ContainerStatus {
    let mut status = entry.clone();
    for state in [&mut status.state, &mut status.last_state].into_iter().flatten() {
        let Some(exit) = &mut state.terminated else { continue };
        let in_runtime = newest.filter(|newest| bare_id(exit.container_id()) == newest.id.as_str());
        match in_runtime {
            Some(container) if &*container.reason == convert::OOM_KILLED => {
                exit.reason = Some(convert::OOM_KILLED.to_owned());
            }
            None if context.inputs.base.is_none() => convert::set_missing_reason(exit),
            _ => {}
        }
    }
    status
}

/// Derives a status from the runtime's newest container.
///
/// `reported` is the kubelet's entry for this name. `last` is the same, or the shown entry if that is
/// further.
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
    let mut state = match (newest.state, newest.unconfirmed_exit) {
        (RunState::Exited, _) => terminated_state(messages::terminated(context, newest)),
        (_, Some(exit)) => terminated_state(exit::unconfirmed(newest, exit, runtime_name)),
        (RunState::Running, None) => convert::running_state(newest),
        // A container that ran, and whose state the runtime no longer knows, counts as lost.
        (RunState::Unknown, None) if last.is_some_and(entry::is_running) => {
            restart_count += 1;
            terminated_state(convert::exit(UNKNOWN_EXIT_CODE, UNKNOWN, LOST))
        }
        (RunState::Created | RunState::Unknown, None) => not_started_state(newest, last),
    };

    // Only the kubelet knows why it waits before a restart. Its reason stays until the runtime shows a newer container.
    if let Some(waiting) = reported.and_then(|reported| wait_after_exit(reported, newest))
        && state.terminated.is_some()
    {
        last_state = state.terminated;
        state = convert::waiting_state(waiting.reason(), waiting.message());
    }

    let is_running = state.running.is_some();
    let probes = probes::started_and_ready(context, spec, newest, &state);
    let size = resources::size(context, spec, newest, is_running);
    let shows_user =
        context.may_predict_settings() || context.entries_of(spec.name).any(|entry| entry.user.is_some());
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        last_state: Some(v1::ContainerState { terminated: last_state, ..Default::default() }),
        state: Some(state),
        ready: Some(probes.is_ready),
        restart_count: Some(restart_count),
        image: convert::text(if newest.image.is_empty() { spec.image } else { &newest.image }),
        image_id: convert::text(&newest.image_ref),
        container_id: Some(convert::container_id(runtime_name, newest)),
        started: probes.is_started,
        resources: size.resources,
        allocated_resources: size.allocated,
        volume_mounts: convert::volume_mounts(context, spec, &newest.mounts),
        user: newest.user.as_ref().filter(|_| shows_user).map(convert::user),
        allocated_resources_status: last
            .map_or_else(Vec::new, |last| last.allocated_resources_status.clone()),
        stop_signal: newest.stop_signal.as_deref().filter(|_| spec.has_stop_signal).map(str::to_owned),
    }
}

/// The wait that the kubelet reports after the exit of this container, such as `CrashLoopBackOff`.
fn wait_after_exit<'a>(
    reported: &'a v1::ContainerStatus,
    container: &Container,
) -> Option<&'a v1::ContainerStateWaiting> {
    let has_exited =
        ContainerProgress::of_container_in(reported, container) == Some(ContainerProgress::Exited);
    if has_exited { entry::waiting(reported) } else { None }
}

/// The content of `lastState`: how the second newest container ended, or else the end that the last status shows.
fn last_terminated(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    last: Option<&v1::ContainerStatus>,
) -> Option<v1::ContainerStateTerminated> {
    if let Some(second) = context.inputs.runtime.named(spec.name).nth(1)
        && second.state == RunState::Exited
    {
        return Some(messages::terminated(context, second));
    }

    // If a report of another container outranks the shown entry of this one, its exits can be those of later attempts.
    let is_about_newest = |entry| ContainerProgress::of_container_in(entry, newest).is_some();
    let shown = entry::find(context.inputs.previous, spec.name);
    let known = match (last, shown) {
        (Some(last), _) if is_about_newest(last) => last,
        (_, Some(shown)) if is_about_newest(shown) => shown,
        _ => last?,
    };

    let mut exit = exit_before(known, newest)?.clone();
    if context.inputs.base.is_none() {
        convert::set_missing_reason(&mut exit);
    }
    Some(exit)
}

/// The exit in an entry that belongs to an attempt before `newest`.
fn exit_before<'a>(
    entry: &'a v1::ContainerStatus,
    newest: &Container,
) -> Option<&'a v1::ContainerStateTerminated> {
    // The entry may be about a container that the runtime has removed. Its exit counts only if it ran before
    // `newest`. After `crictl rm` of the newest container, it ran later.
    let ran_earlier = |exit: &v1::ContainerStateTerminated| {
        !entry::is_about(entry, newest) && !is_later(exit.started_at, convert::time(newest.started_at))
    };
    let exit = match entry::terminated(entry) {
        Some(exit) if ran_earlier(exit) => exit,
        _ => entry::last_terminated(entry)?,
    };
    // The newest container itself is in `lastState` while the kubelet waits before a restart.
    let is_of_newest = bare_id(exit.container_id()) == newest.id.as_str();
    if is_of_newest { None } else { Some(exit) }
}

/// The state of a container that has never run. It keeps a reason such as `ContainerCreating`, because it
/// starts within milliseconds. An error from before it existed, such as `PostStartHookError`, is not its own.
fn not_started_state(newest: &Container, last: Option<&v1::ContainerStatus>) -> v1::ContainerState {
    let is_own = last.is_some_and(|last| entry::is_about(last, newest) && !entry::is_reset(last));
    match last.and_then(entry::waiting) {
        Some(waiting) if is_own || [CREATING, INITIALIZING].contains(&waiting.reason()) => {
            convert::waiting_state(waiting.reason(), waiting.message())
        }
        _ => convert::waiting_state("", ""),
    }
}

/// Derives the status of a container that ran, and is missing from the runtime. The kubelet may know how it has ended.
fn lost(last: &v1::ContainerStatus) -> v1::ContainerStatus {
    let state = terminated_state(v1::ContainerStateTerminated {
        container_id: convert::text(last.container_id()),
        started_at: Some(entry::started_at(last).unwrap_or_default()),
        ..convert::exit(UNKNOWN_EXIT_CODE, UNKNOWN, LOST)
    });
    let started = last.started.and(Some(false));
    v1::ContainerStatus { state: Some(state), ready: Some(false), started, ..last.clone() }
}

/// The status of a container that neither the runtime nor any status has.
fn not_created(context: &Context<'_>, spec: &SpecContainer<'_>) -> v1::ContainerStatus {
    let has_init_containers = !context.facts.spec.init_containers.is_empty();
    let reason = if has_init_containers { INITIALIZING } else { CREATING };
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        state: Some(convert::waiting_state(reason, "")),
        last_state: Some(v1::ContainerState::default()),
        ready: Some(false),
        restart_count: Some(0),
        image: convert::text(spec.image),
        image_id: convert::text(""),
        container_id: convert::text(""),
        started: (spec.role != Role::Ephemeral).then_some(false),
        volume_mounts: convert::volume_mounts(context, spec, &[]),
        ..Default::default()
    }
}

/// Marks the removed init containers of an initialized pod as completed: they succeeded, and then the kubelet removed
/// them.
fn complete_removed_init_containers(containers: &mut [DerivedContainer<'_>]) {
    for container in containers {
        let is_made_up =
            container.differs_from_base && entry::terminated(&container.status).is_some_and(exit::is_made_up);
        let is_removed =
            container.newest.is_none() && (is_made_up || entry::waiting(&container.status).is_some());
        if container.spec.role == Role::Init && is_removed {
            container.status.state =
                Some(terminated_state(convert::exit(0, convert::COMPLETED, INIT_REMOVED)));
            container.status.ready = Some(true);
            container.differs_from_base = true;
        }
    }
}
