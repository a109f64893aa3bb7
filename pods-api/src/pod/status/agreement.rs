//! Finds the status on which kubelet and runtime agree, if what was shown before contradicts it.
//!
//! Such a report is usually just late. But a kubelet also forgets: after a reboot, it can run a failed pod again, wait
//! for a container that had ended, or count restarts from zero. And a newer kubelet can have other rules. The cases can
//! look the same, so the store waits for a newer report, and follows the kubelet if none comes.

use std::time::Duration;

use super::choice::{Witness, choose, is_ahead};
use super::conditions::{is_initialized, is_sandbox_ready};
use super::facts::PodFacts;
use super::{Context, StatusInputs, containers, derive, entry, phase, v1};
use crate::pod::BaseOrigin;

/// How long the store waits for a newer report before it follows a kubelet that contradicts what was shown.
const MAX_REPORT_DELAY: Duration = Duration::from_secs(10);
/// The same wait for the report that the sandbox of a finished pod has stopped.
const MAX_SANDBOX_REPORT_DELAY: Duration = Duration::from_secs(120);

/// Returns the status on which kubelet and runtime agree, if only what was shown before makes `status` differ
/// from it. That is the status that a server would derive if it had shown nothing yet.
///
/// `None` means that `status` stays: nothing contradicts it, or the kubelet's report may not overrule it.
pub(super) fn other_status(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> Option<v1::PodStatus> {
    let base = inputs.base?;
    let is_from_connected_source = inputs.origin != BaseOrigin::LastKnown;
    let has_kubelet_begun = base.start_time.is_some();
    if !is_from_connected_source || !has_kubelet_begun {
        return None;
    }
    let is_contradicted = inputs.previous.is_some() && !has_same_states(base, status);
    if !is_contradicted || may_be_removed(inputs, base) {
        return None;
    }

    let nothing_shown = StatusInputs { previous: None, ..*inputs };
    let may_replace_all = entry::all(status).all(|shown| may_report_replace(&nothing_shown, shown));
    if !may_replace_all || is_ending(&nothing_shown, base) {
        return None;
    }

    let agreed = derive(&nothing_shown);
    if has_same_states(&agreed, status) { None } else { Some(agreed) }
}

/// Whether the kubelet's entry of a container may replace the `shown` one. The runtime must know nothing
/// newer.
fn may_report_replace(inputs: &StatusInputs<'_>, shown: &v1::ContainerStatus) -> bool {
    let Witness::Kubelet(reported) = choose(inputs, shown.name()).witness else { return false };
    // However long the kubelet reports a container as running, an exit stays.
    let undoes_exit = entry::is_running(reported)
        && is_ahead(shown, reported)
        && shown.restart_count() >= reported.restart_count();
    !undoes_exit
}

/// How long to wait for a newer report before `agreed` replaces `status`.
pub(super) fn wait(origin: BaseOrigin, status: &v1::PodStatus, agreed: &v1::PodStatus) -> Duration {
    if awaits_end_of_sandbox(origin, status, agreed) { MAX_SANDBOX_REPORT_DELAY } else { MAX_REPORT_DELAY }
}

/// Whether the API server has the final phase of a pod, but not yet the end of its sandbox that `status`
/// shows.
///
/// The kubelet writes a final phase to the API server first, and the end of the sandbox in a second report.
/// On a busy node, the second report can come over 10 seconds later, so it gets a longer wait.
fn awaits_end_of_sandbox(origin: BaseOrigin, status: &v1::PodStatus, agreed: &v1::PodStatus) -> bool {
    let revives_sandbox = is_sandbox_ready(status) == Some(false) && is_sandbox_ready(agreed) == Some(true);
    origin == BaseOrigin::ApiServer && phase::is_terminal(agreed.phase()) && revives_sandbox
}

/// Whether the kubelet may have ended the pod and removed its containers, while its reports wait for the API server. That
/// wait has no limit, and the empty runtime would agree with a report from before the first container.
fn may_be_removed(inputs: &StatusInputs<'_>, base: &v1::PodStatus) -> bool {
    let may_report_be_stuck = inputs.origin == BaseOrigin::ApiServer && !phase::is_terminal(base.phase());
    let lacks_sandbox = inputs.has_runtime && inputs.runtime.active_sandbox().is_none();
    if !may_report_be_stuck || !lacks_sandbox {
        return false;
    }

    let booted_at = inputs.booted_at.unwrap_or_default();
    let started_since_boot =
        |entry| entry::started_at(entry).is_some_and(|start| start.seconds() > booted_at);
    let mut shown = inputs.previous.into_iter().flat_map(entry::all);
    shown.any(|entry| entry::names_unknown_container(entry, inputs.runtime) && started_since_boot(entry))
}

/// Whether the kubelet is about to end the pod. It reports the final phase to the API server only after it has stopped
/// the sandbox, which can take long. Its own socket shows that phase at once.
fn is_ending(inputs: &StatusInputs<'_>, base: &v1::PodStatus) -> bool {
    if phase::is_terminal(base.phase()) {
        return entry::all(base).any(entry::is_running);
    }
    if inputs.origin != BaseOrigin::ApiServer {
        return false;
    }

    let context = Context { inputs: *inputs, facts: &PodFacts::new(inputs.pod) };
    let containers = containers::derive(&context, |name| choose(inputs, name));
    phase::final_phase(&containers).is_some()
}

/// Whether two statuses agree in all that a dispute can be about. That is the progress which a late report
/// must not take back: the phase, the sandbox, `Initialized`, and the attempt and state of each container.
fn has_same_states(one: &v1::PodStatus, other: &v1::PodStatus) -> bool {
    fn attempt_and_state(entry: &v1::ContainerStatus) -> impl PartialEq {
        (entry.container_id(), entry.restart_count(), &entry.state)
    }
    one.phase() == other.phase()
        && is_sandbox_ready(one) == is_sandbox_ready(other)
        && is_initialized(one) == is_initialized(other)
        && entry::all(one).map(attempt_and_state).eq(entry::all(other).map(attempt_and_state))
}
