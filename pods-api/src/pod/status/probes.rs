//! `started` and `ready` of a container.
//!
//! Only the kubelet runs probes and `postStart` hooks, so their results come from its last status.

use super::entry;
use super::facts::{Role, SpecContainer};
use super::view::Container;
use super::{Context, v1};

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
    let is_same_container =
        |entry: &&v1::ContainerStatus| entry::is_running(entry) && entry::is_about(entry, newest);
    let previous = entry::find(context.inputs.previous, container.name).filter(is_same_container);
    let reported = match entry::find(context.inputs.base, container.name) {
        // After its outage, the API server can have a status from before this container. Keep the last results.
        Some(old) if !entry::is_about(old, newest) => previous,
        reported => reported.filter(is_same_container),
    };
    // A started container stays started until it exits.
    let was_started = previous.is_some_and(|previous| previous.started());
    // The kubelet does not report a container as running before its hook has ended.
    let is_started = was_started
        || reported.is_some_and(|entry| entry.started())
        || !(container.has_startup_probe || container.has_start_hook);
    let is_probed_ready = !container.has_readiness_probe || reported.is_some_and(|entry| entry.ready());
    Probes { is_started: Some(is_started), is_ready: is_started && is_probed_ready }
}
