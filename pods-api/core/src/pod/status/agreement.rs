//! Finds the status on which kubelet and runtime agree, if what was shown before contradicts it.
//!
//! Such a report is usually just late. But a kubelet also forgets: after a reboot, it can run a failed pod
//! again, wait for a container that had ended, or count restarts from zero. And a newer kubelet can have
//! other rules. The cases can look the same, so the store waits for a newer report, and follows the kubelet
//! if none comes.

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

/// Returns the status on which the kubelet's report and the runtime agree, if the derived `status` differs
/// from it only because of what this server has served before.
///
/// For example, this server has served a restart count of 3, and the kubelet counts from 0 after a reboot.
/// `status` then still has 3, and the result has 0. The caller switches to the result after a [`wait`].
///
/// `None` means that `status` stays: nothing contradicts it, or the kubelet's report may not overrule it.
pub(super) fn other_status(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> Option<v1::PodStatus> {
    // Only a current report can overrule `status`. That of a disconnected source can be of any age, and one
    // without a start time is from before the kubelet began the pod.
    let report = inputs.base?;
    let is_from_connected_source = inputs.origin != BaseOrigin::LastKnown;
    let has_kubelet_begun = report.start_time.is_some();
    if !is_from_connected_source || !has_kubelet_begun {
        return None;
    }

    let has_served_before = inputs.previous.is_some();
    if !has_served_before || has_same_states(report, status) {
        return None;
    }
    if may_have_ended_unreported(inputs, report) {
        return None;
    }

    // From here on, the rules get the inputs of a server that has served nothing yet.
    let fresh_inputs = StatusInputs { previous: None, ..*inputs };
    let may_replace_all = entry::all(status).all(|entry| may_report_replace(&fresh_inputs, entry));
    if !may_replace_all || is_kubelet_ending_pod(&fresh_inputs, report) {
        return None;
    }

    let agreed = derive(&fresh_inputs);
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

/// Whether the kubelet may have ended the pod and removed its containers, without being able to report that.
///
/// The kubelet's reports can wait for the API server without a limit. Meanwhile, the empty runtime would
/// agree with an old `report` from before the first container.
fn may_have_ended_unreported(inputs: &StatusInputs<'_>, report: &v1::PodStatus) -> bool {
    let may_report_be_stuck = inputs.origin == BaseOrigin::ApiServer && !phase::is_terminal(report.phase());
    let lacks_sandbox = inputs.has_runtime && inputs.runtime.active_sandbox().is_none();
    if !may_report_be_stuck || !lacks_sandbox {
        return false;
    }

    // Look for a served container that the runtime no longer has. One that started before the boot does not
    // count, because the runtime can drop containers in a reboot.
    let booted_at = inputs.booted_at.unwrap_or_default();
    let started_since_boot =
        |entry| entry::started_at(entry).is_some_and(|start| start.seconds() > booted_at);
    let mut served = inputs.previous.into_iter().flat_map(entry::all);
    served.any(|entry| entry::names_unknown_container(entry, inputs.runtime) && started_since_boot(entry))
}

/// Whether the kubelet is about to end the pod, so that a newer report will follow `report`.
fn is_kubelet_ending_pod(inputs: &StatusInputs<'_>, report: &v1::PodStatus) -> bool {
    // In a final phase, the kubelet still has to stop the containers that run.
    if phase::is_terminal(report.phase()) {
        return entry::all(report).any(entry::is_running);
    }
    // The kubelet's own socket would show a final phase at once.
    if inputs.origin != BaseOrigin::ApiServer {
        return false;
    }

    // The API server gets the final phase only after the kubelet has stopped the sandbox, which can take
    // long. Until then, only the exits of the containers show that the pod is over.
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
