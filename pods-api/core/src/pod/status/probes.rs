//! `started` and `ready` of a container.
//!
//! The results of probes and `postStart` hooks come from the kubelet's last status. In an outage, the results
//! of this server's own probes replace them.

use super::entry;
use super::facts::{Role, SpecContainer};
use super::view::Container;
use super::{Context, ProbeKind, v1};
use crate::pod::ContainerId;

/// The result of a probe that this server runs.
#[derive(Debug, Clone, PartialEq)]
pub struct ProbeResult {
    pub(crate) container: ContainerId,
    pub(crate) kind: ProbeKind,
    pub has_passed: bool,
}

/// The fields of a container status that depend on probes and hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Probes {
    /// `None` for ephemeral containers, whose status does not have the field.
    pub(super) is_started: Option<bool>,
    pub(super) is_ready: bool,
}

/// Derives `started` and `ready` for `newest`, which is the runtime's newest container for the spec's
/// `container`. `state` is the state that will be served for it.
///
/// The runtime does not know the results of probes, so they come from a status that shows this very container
/// as running. A new container therefore never inherits the readiness of the one that it replaces.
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
            // An init container is ready once it has succeeded.
            let is_done = state.terminated.as_ref().is_some_and(|terminated| terminated.exit_code() == 0);
            return Probes { is_started: Some(is_running), is_ready: is_done };
        }
        Role::Sidecar | Role::Regular => {}
    }
    if !is_running {
        return Probes { is_started: Some(false), is_ready: false };
    }

    // Choose the container status that has the results of the probes: the kubelet's, or the one that clients
    // got last.
    let shows_newest_running =
        |entry: &&v1::ContainerStatus| entry::is_running(entry) && entry::is_about(entry, newest);
    let last_served = entry::find(context.inputs.previous, container.name).filter(shows_newest_running);
    let with_results = match entry::find(context.inputs.base, container.name) {
        Some(reported) if entry::is_about(reported, newest) => Some(reported).filter(shows_newest_running),
        // The report is about another container. For example, the API server can have an old status after an
        // outage.
        Some(_) => last_served,
        // The kubelet's report has not arrived, as for a static pod without a mirror pod. Only the served
        // status has what this server's own probes have found, also before a restart.
        None if context.inputs.expects_report => last_served,
        None => None,
    };

    // A started container stays started until it exits.
    let was_started = last_served.is_some_and(|entry| entry.started());
    // Otherwise, it must first pass its startup probe and its `postStart` hook, if it has them. The kubelet
    // does not report a container as running before the hook has ended.
    let starts_at_once = !container.has_startup_probe && !container.has_start_hook;
    let is_started = was_started || starts_at_once || with_results.is_some_and(|entry| entry.started());

    let passes_readiness = !container.has_readiness_probe || with_results.is_some_and(|entry| entry.ready());
    Probes { is_started: Some(is_started), is_ready: is_started && passes_readiness }
}

/// Corrects `started` and `ready` in the `status` of a running container with the results of this server's
/// own probes.
///
/// This server probes a pod only while the kubelet's reports of it cannot arrive. For other pods, `status`
/// stays as it is.
pub(super) fn apply_own_result(
    context: &Context<'_>,
    container: &SpecContainer<'_>,
    status: &mut v1::ContainerStatus,
) {
    let Some(results) = context.inputs.probe_results else { return };
    if !entry::is_running(status) {
        return;
    }

    // A container has at most one result: first that of its startup probe, and later that of its readiness
    // probe.
    let result = results.iter().find(|it| it.container.as_str() == entry::bare_id(status.container_id()));
    if let Some(result) = result
        && result.kind == ProbeKind::Readiness
    {
        // Only a started container gets a readiness probe.
        status.started = Some(true);
        status.ready = Some(result.has_passed);
        return;
    }

    // What clients got last for this very container.
    let last_served = entry::find(context.inputs.previous, container.name)
        .filter(|entry| entry.container_id == status.container_id);
    // A startup probe ends with its first success. From then on, only the served status has that result.
    let was_started = last_served.is_some_and(|entry| entry.started());
    let has_passed_startup = result.is_some_and(|it| it.kind == ProbeKind::Startup && it.has_passed);
    if (was_started || has_passed_startup) && !status.started() {
        // A container is ready as soon as it has started, with two exceptions. An init container is ready
        // only after it has exited with 0, and a container with a readiness probe must first pass it.
        let is_ready_at_start = container.role != Role::Init && !container.has_readiness_probe;
        status.started = Some(true);
        status.ready = Some(is_ready_at_start);
    }

    // Suppose that the readiness probe has no result yet, as after a restart of this server. If the node
    // controller has marked the pod as not ready because the kubelet is silent, the kubelet's report is older
    // than what earlier probes have found. So the readiness that clients got last stays.
    let is_report_outdated = context.inputs.is_marked;
    if is_report_outdated && container.has_readiness_probe && was_started {
        status.started = Some(true);
        status.ready = Some(last_served.is_some_and(|entry| entry.ready()));
    }
}
