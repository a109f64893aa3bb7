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
    /// Whether the status has an entry for it. The kubelet never starts or lists an ephemeral container that
    /// comes too late.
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

/// Writes the derived container statuses into the pod's status. Like the kubelet, it keeps init containers
/// and sidecars in the order of the spec, and sorts the others by name.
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

/// Derives the status of one container of the spec. `choice` says which source knows its newest state.
fn derive_one<'a>(
    context: &Context<'_>,
    spec: &'a SpecContainer<'_>,
    choice: Choice<'a>,
) -> DerivedContainer<'a> {
    let Choice { witness, newest, furthest_entry } = choice;
    let reported = entry::find(context.inputs.base, spec.name);
    let mut status = match witness {
        Witness::Kubelet(entry) | Witness::Shown(entry) => with_late_reason(context, entry, newest),
        Witness::Runtime(container) => from_runtime(context, spec, container, reported, furthest_entry),
        Witness::Nobody => match furthest_entry {
            // The entry has the container as running, but the runtime no longer has it.
            Some(entry) => lost(entry),
            None => not_created(context, spec),
        },
    };

    // A restart count never falls below the one that clients got last.
    if let Some(shown) = entry::find(context.inputs.previous, spec.name)
        && shown.restart_count() > status.restart_count()
    {
        status.restart_count = shown.restart_count;
    }
    // While the kubelet's reports do not arrive, this server can run the container's probes itself.
    probes::apply_own_result(context, spec, &mut status);

    // The kubelet neither starts nor lists an ephemeral container that was added too late.
    let is_omitted_by_kubelet = context.inputs.base.is_some() && reported.is_none();
    let was_never_created = status.container_id().is_empty();
    let came_too_late = spec.role == Role::Ephemeral && is_omitted_by_kubelet && was_never_created;
    let is_listed = !came_too_late;

    let differs_from_base = is_listed && reported != Some(&status);
    DerivedContainer { spec, newest, status, differs_from_base, is_listed }
}

/// Returns a copy of `entry` whose exits have the reasons that were not known when the entry was made.
///
/// The kernel can report an exit before the runtime knows its reason. `newest` is the runtime's newest
/// container with the entry's name.
fn with_late_reason(
    context: &Context<'_>,
    entry: &v1::ContainerStatus,
    newest: Option<&Container>,
) -> v1::ContainerStatus {
    let mut status = entry.clone();
    for state in [&mut status.state, &mut status.last_state].into_iter().flatten() {
        let Some(exit) = &mut state.terminated else { continue };
        let exited_container = newest.filter(|newest| bare_id(exit.container_id()) == newest.id.as_str());
        match exited_container {
            // Only the runtime knows that a container ran out of memory.
            Some(container) if &*container.reason == convert::OOM_KILLED => {
                exit.reason = Some(convert::OOM_KILLED.to_owned());
            }
            Some(_) => {}
            // The container was removed or replaced, so the runtime's reason will not come.
            None => guess_reason_unless_kubelet_reports(context, exit),
        }
    }
    status
}

/// Gives an exit without a reason the one that follows from its code, such as `Error` for 137.
///
/// Does nothing if the kubelet reports the pod. The next report can have the real reason, like `OOMKilled`.
fn guess_reason_unless_kubelet_reports(context: &Context<'_>, exit: &mut v1::ContainerStateTerminated) {
    let has_report = context.inputs.base.is_some();
    if !has_report {
        convert::set_missing_reason(exit);
    }
}

/// Derives a container's status from `newest`, which is the runtime's newest container with that name.
///
/// What the runtime does not know comes from two earlier statuses of the container. `reported` is the
/// kubelet's. `furthest_entry` is the same, or the one that clients got last, if that has a later state.
fn from_runtime(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    reported: Option<&v1::ContainerStatus>,
    furthest_entry: Option<&v1::ContainerStatus>,
) -> v1::ContainerStatus {
    let mut state = state_in_runtime(context, newest, furthest_entry);
    let mut last_exit = last_terminated(context, spec, newest, furthest_entry);

    // Suppose that `newest` has exited, and the kubelet reports a wait such as `CrashLoopBackOff` before it
    // restarts it. Only the kubelet knows that reason, so the wait stays, and the exit moves to `lastState`.
    if let Some(waiting) = reported.and_then(|reported| wait_after_exit(reported, newest))
        && state.terminated.is_some()
    {
        last_exit = state.terminated;
        state = convert::waiting_state(waiting.reason(), waiting.message());
    }

    let is_running = state.running.is_some();
    let probes = probes::started_and_ready(context, spec, newest, &state);
    let size = resources::size(context, spec, newest, is_running);
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        last_state: Some(v1::ContainerState { terminated: last_exit, ..Default::default() }),
        state: Some(state),
        ready: Some(probes.is_ready),
        restart_count: Some(restart_count(newest, furthest_entry)),
        image: convert::text(if newest.image.is_empty() { spec.image } else { &newest.image }),
        image_id: convert::text(&newest.image_ref),
        container_id: Some(convert::container_id(context.inputs.runtime_name, newest)),
        started: probes.is_started,
        resources: size.resources,
        allocated_resources: size.allocated,
        volume_mounts: convert::volume_mounts(context, spec, &newest.mounts),
        user: user(context, spec, newest),
        allocated_resources_status: furthest_entry
            .map_or_else(Vec::new, |entry| entry.allocated_resources_status.clone()),
        stop_signal: stop_signal(context, spec, newest),
    }
}

/// The state of the runtime's `newest` container, including an exit that only an event has reported so far.
/// `furthest_entry` is the latest status that the kubelet has reported, or clients got, for that name.
fn state_in_runtime(
    context: &Context<'_>,
    newest: &Container,
    furthest_entry: Option<&v1::ContainerStatus>,
) -> v1::ContainerState {
    if has_runtime_lost_state(newest, furthest_entry) {
        return terminated_state(convert::exit(UNKNOWN_EXIT_CODE, UNKNOWN, LOST));
    }
    match (newest.state, newest.unconfirmed_exit) {
        (RunState::Exited, _) => terminated_state(messages::terminated(context, newest)),
        (_, Some(exit)) => terminated_state(exit::unconfirmed(newest, exit, context.inputs.runtime_name)),
        (RunState::Running, None) => convert::running_state(newest),
        (RunState::Created | RunState::Unknown, None) => not_started_state(newest, furthest_entry),
    }
}

/// Whether a container was running, and neither the runtime nor an event says what has become of it.
fn has_runtime_lost_state(newest: &Container, furthest_entry: Option<&v1::ContainerStatus>) -> bool {
    let is_state_unknown = newest.state == RunState::Unknown && newest.unconfirmed_exit.is_none();
    is_state_unknown && furthest_entry.is_some_and(entry::is_running)
}

/// The higher one of the runtime's restart count and the entry's. A lost state counts as one more restart.
fn restart_count(newest: &Container, furthest_entry: Option<&v1::ContainerStatus>) -> i32 {
    let in_entry = furthest_entry.map_or(0, |entry| entry.restart_count());
    let count = newest.restart_count.max(in_entry);
    if has_runtime_lost_state(newest, furthest_entry) { count + 1 } else { count }
}

/// The user of the runtime's `newest` container. Only some kubelets report users, so this is `None` if the
/// kubelet's next report could take the user away again.
fn user(context: &Context<'_>, spec: &SpecContainer<'_>, newest: &Container) -> Option<v1::ContainerUser> {
    let user = newest.user.as_ref()?;
    let shows_user =
        context.may_predict_settings() || context.entries_of(spec.name).any(|entry| entry.user.is_some());
    if shows_user { Some(convert::user(user)) } else { None }
}

/// The stop signal of the runtime's `newest` container. The kubelet reports it with the feature gate
/// `ContainerStopSignals`, which is on from 1.38. Only a signal in the spec or in an earlier status shows
/// that.
fn stop_signal(context: &Context<'_>, spec: &SpecContainer<'_>, newest: &Container) -> Option<String> {
    let signal = newest.stop_signal.as_deref()?;
    let shows_signal =
        spec.has_stop_signal || context.entries_of(spec.name).any(|entry| entry.stop_signal.is_some());
    shows_signal.then(|| signal.to_owned())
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

/// Returns the exit for `lastState`: how the container before the runtime's `newest` one has ended. `None` if
/// there was no such container, or no source has its exit.
///
/// `furthest_entry` is the latest status that the kubelet has reported, or clients got, for this name.
fn last_terminated(
    context: &Context<'_>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    furthest_entry: Option<&v1::ContainerStatus>,
) -> Option<v1::ContainerStateTerminated> {
    if let Some(second_newest) = context.inputs.runtime.named(spec.name).nth(1)
        && second_newest.state == RunState::Exited
    {
        return Some(messages::terminated(context, second_newest));
    }

    // The runtime does not have that exit, for example because it has removed the container. An earlier
    // status can still have it.
    let entry = entry_for_last_state(context, spec, newest, furthest_entry)?;
    let mut exit = exit_before(entry, newest)?.clone();
    guess_reason_unless_kubelet_reports(context, &mut exit);
    Some(exit)
}

/// Chooses the container status in which to look for the exit of the container before `newest`.
///
/// That is usually `furthest_entry`. But suppose that restart counts have begun at 0 again. That entry can
/// then be about a later container than `newest`, and have the exit of a wrong one. So the entry that clients
/// got last replaces it, if only that one is about `newest`.
fn entry_for_last_state<'a>(
    context: &Context<'a>,
    spec: &SpecContainer<'_>,
    newest: &Container,
    furthest_entry: Option<&'a v1::ContainerStatus>,
) -> Option<&'a v1::ContainerStatus> {
    let is_about_newest = |entry| ContainerProgress::of_container_in(entry, newest).is_some();
    let served_entry = entry::find(context.inputs.previous, spec.name);
    let is_only_served_about_newest =
        !furthest_entry.is_some_and(is_about_newest) && served_entry.is_some_and(is_about_newest);
    if is_only_served_about_newest { served_entry } else { furthest_entry }
}

/// Looks in the `state` and then the `lastState` of `entry` for the exit of a container that ran before
/// `newest`, which is the runtime's newest container with that name.
fn exit_before<'a>(
    entry: &'a v1::ContainerStatus,
    newest: &Container,
) -> Option<&'a v1::ContainerStateTerminated> {
    // If the entry is about another container, the exit in its `state` is usually the one. But that container
    // can also have started after `newest`, if someone has removed it with `crictl rm`.
    let is_of_earlier_container = |exit: &v1::ContainerStateTerminated| {
        !entry::is_about(entry, newest) && !is_later(exit.started_at, convert::time(newest.started_at))
    };
    let exit = match entry::terminated(entry) {
        Some(exit) if is_of_earlier_container(exit) => exit,
        _ => entry::last_terminated(entry)?,
    };

    // While the kubelet waits before it restarts `newest`, `lastState` has the exit of `newest` itself.
    let is_of_newest = bare_id(exit.container_id()) == newest.id.as_str();
    if is_of_newest { None } else { Some(exit) }
}

/// The state of a container that has never run. It keeps a reason such as `ContainerCreating`, because it
/// starts within milliseconds. An error from before it existed, such as `PostStartHookError`, is not its own.
fn not_started_state(newest: &Container, furthest_entry: Option<&v1::ContainerStatus>) -> v1::ContainerState {
    let is_own =
        furthest_entry.is_some_and(|entry| entry::is_about(entry, newest) && !entry::is_reset(entry));
    match furthest_entry.and_then(entry::waiting) {
        Some(waiting) if is_own || [CREATING, INITIALIZING].contains(&waiting.reason()) => {
            convert::waiting_state(waiting.reason(), waiting.message())
        }
        _ => convert::waiting_state("", ""),
    }
}

/// Derives the status of a container that ran, and is missing from the runtime. The kubelet may know how it
/// has ended.
fn lost(last: &v1::ContainerStatus) -> v1::ContainerStatus {
    let state = terminated_state(v1::ContainerStateTerminated {
        container_id: convert::text(last.container_id()),
        started_at: Some(entry::started_at(last).unwrap_or_default()),
        ..convert::exit(UNKNOWN_EXIT_CODE, UNKNOWN, LOST)
    });
    let started = last.started.and(Some(false));
    v1::ContainerStatus { state: Some(state), ready: Some(false), started, ..last.clone() }
}

/// The status of a container that was not created yet: the runtime lacks it, and no earlier status has it.
fn not_created(context: &Context<'_>, spec: &SpecContainer<'_>) -> v1::ContainerStatus {
    let has_init_containers = !context.facts.spec.init_containers.is_empty();
    let reason = if has_init_containers { INITIALIZING } else { CREATING };
    let started = if spec.role == Role::Ephemeral { None } else { Some(false) };
    v1::ContainerStatus {
        name: Some(spec.name.to_owned()),
        state: Some(convert::waiting_state(reason, "")),
        last_state: Some(v1::ContainerState::default()),
        ready: Some(false),
        restart_count: Some(0),
        image: convert::text(spec.image),
        image_id: convert::text(""),
        container_id: convert::text(""),
        started,
        volume_mounts: convert::volume_mounts(context, spec, &[]),
        ..Default::default()
    }
}

/// Marks the removed init containers of an initialized pod as completed: they succeeded, and then the kubelet
/// removed them.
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
