//! `started` and `ready` of a container.
//!
//! The results of probes and `postStart` hooks come from the kubelet's last status. In an outage, the results of this
//! server's own probes replace them.

use super::entry;
use super::facts::{Role, SpecContainer};
use super::view::Container;
use super::{Context, ProbeKind, v1};
use crate::pod::ContainerId;

/// The result of a probe that this server runs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProbeResult {
    pub(crate) container: ContainerId,
    pub(crate) kind: ProbeKind,
    pub(crate) has_passed: bool,
}

/// The fields of a container status that depend on probes and hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Probes {
    /// `None` for ephemeral containers, whose status does not have the field.
    pub(super) is_started: Option<bool>,
    pub(super) is_ready: bool,
}

/// Derives `started` and `ready` from a container's new state.
///
/// A probe's result counts only if the kubelet reported it for this container, and as running. So a new container never
/// inherits the readiness of the one that it replaces.
pub(super) fn started_and_ready(
    context: &Context<'_>,
    container: &SpecContainer<'_>,
    newest: &Container,
    state: &v1::ContainerState,
) -> Probes {
    let is_running = state.running.is_some();
    match container.role {
        Role::Ephemeral => return Probes { is_started: None, is_ready: false },
        Role::Init => {
            let is_done = state.terminated.as_ref().is_some_and(|terminated| terminated.exit_code() == 0);
            return Probes { is_started: Some(is_running), is_ready: is_done };
        }
        Role::Sidecar | Role::Regular => {}
    }
    if !is_running {
        return Probes { is_started: Some(false), is_ready: false };
    }

    let shows_newest_running =
        |entry: &&v1::ContainerStatus| entry::is_running(entry) && entry::is_about(entry, newest);
    let previous = entry::find(context.inputs.previous, container.name).filter(shows_newest_running);
    let with_results = match entry::find(context.inputs.base, container.name) {
        // After its outage, the API server can have a status from before this container. Keep the last results.
        Some(old) if !entry::is_about(old, newest) => previous,
        // A static pod without a mirror has only what the probes have found, also before a restart.
        None if context.inputs.expects_report => previous,
        reported => reported.filter(shows_newest_running),
    };

    // A started container stays started until it exits.
    let was_started = previous.is_some_and(|previous| previous.started());
    // The kubelet does not report a container as running before its hook has ended.
    let starts_at_once = !container.has_startup_probe && !container.has_start_hook;
    let is_started = was_started || starts_at_once || with_results.is_some_and(|entry| entry.started());
    let is_probed_ready = !container.has_readiness_probe || with_results.is_some_and(|entry| entry.ready());
    Probes { is_started: Some(is_started), is_ready: is_started && is_probed_ready }
}

/// Writes the result of this server's own probe into the status of a running container.
pub(super) fn apply_own_result(
    context: &Context<'_>,
    container: &SpecContainer<'_>,
    status: &mut v1::ContainerStatus,
) {
    let Some(results) = context.inputs.probe_results else { return };
    if !entry::is_running(status) {
        return;
    }
    let result = results.iter().find(|it| it.container.as_str() == entry::bare_id(status.container_id()));
    let result_of = |kind| result.filter(|result| result.kind == kind).map(|result| result.has_passed);
    let shown = entry::find(context.inputs.previous, container.name)
        .filter(|shown| shown.container_id == status.container_id);

    // A startup probe ends with its first success. From then on, only the served status has that result.
    let was_started = shown.is_some_and(|shown| shown.started());
    let has_started = was_started || result_of(ProbeKind::Startup) == Some(true);
    if has_started && !status.started() {
        status.started = Some(true);
        status.ready = Some(container.role != Role::Init && !container.has_readiness_probe);
    }

    // After a restart of this server, a marked report must not undo what the probes have found.
    let keeps_shown_readiness = context.inputs.is_marked && container.has_readiness_probe && was_started;
    let is_ready = match (result_of(ProbeKind::Readiness), shown) {
        (Some(has_passed), _) => has_passed,
        (None, Some(shown)) if keeps_shown_readiness => shown.ready(),
        (None, _) => return,
    };
    status.started = Some(true);
    status.ready = Some(is_ready);
}
