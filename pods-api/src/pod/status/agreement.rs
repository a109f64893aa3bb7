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

/// Returns the status of a server that has shown nothing yet, if kubelet and runtime agree and `status` differs from it.
pub(super) fn other_status(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> Option<v1::PodStatus> {
    let base =
        inputs.base.filter(|base| inputs.origin != BaseOrigin::LastKnown && base.start_time.is_some())?;
    if inputs.previous.is_none() || has_same_states(base, status) || may_be_removed(inputs, base) {
        return None;
    }
    let inputs = StatusInputs { previous: None, ..*inputs };
    let is_confirmed = |shown: &v1::ContainerStatus| match choose(&inputs, shown.name()).witness {
        // However long the kubelet reports a container as running, an exit stays.
        Witness::Kubelet(reported) => {
            !(entry::is_running(reported)
                && is_ahead(shown, reported)
                && shown.restart_count() >= reported.restart_count())
        }
        _ => false,
    };
    if !entry::all(status).all(is_confirmed) || is_ending(&inputs, base) {
        return None;
    }
    Some(derive(&inputs)).filter(|agreed| !has_same_states(agreed, status))
}

/// How long to wait for a newer report before `agreed` replaces `status`.
///
/// The kubelet writes a final phase to the API server first, and the end of the sandbox in a second report. On a busy node, the
/// second report can come over 10 seconds later, so it gets a longer wait.
pub(super) fn wait(origin: BaseOrigin, status: &v1::PodStatus, agreed: &v1::PodStatus) -> Duration {
    let revives_sandbox = [status, agreed].map(is_sandbox_ready) == [Some(false), Some(true)];
    if origin == BaseOrigin::ApiServer && revives_sandbox && phase::is_terminal(agreed.phase()) {
        MAX_SANDBOX_REPORT_DELAY
    } else {
        MAX_REPORT_DELAY
    }
}

/// Whether the kubelet may have ended the pod and removed its containers, while its reports wait for the API server. That
/// wait has no limit, and the empty runtime would agree with a report from before the first container.
fn may_be_removed(inputs: &StatusInputs<'_>, base: &v1::PodStatus) -> bool {
    let shown = inputs.previous.into_iter().flat_map(entry::all);
    let removed = shown.filter(|entry| entry::names_unknown_container(entry, inputs.runtime));
    let mut starts = removed.filter_map(entry::started_at);
    inputs.origin == BaseOrigin::ApiServer
        && !phase::is_terminal(base.phase())
        && inputs.has_runtime
        && inputs.runtime.active_sandbox().is_none()
        && starts.any(|start| start.seconds() > inputs.booted_at.unwrap_or_default())
}

/// Whether the kubelet is about to end the pod. It reports the final phase to the API server only after it has stopped
/// the sandbox, which can take long. Its own socket shows that phase at once.
fn is_ending(inputs: &StatusInputs<'_>, base: &v1::PodStatus) -> bool {
    if phase::is_terminal(base.phase()) {
        return entry::all(base).any(entry::is_running);
    }
    let context = Context { inputs: *inputs, facts: &PodFacts::new(inputs.pod) };
    inputs.origin == BaseOrigin::ApiServer
        && phase::final_phase(&containers::derive(&context, |name| choose(inputs, name))).is_some()
}

fn has_same_states(one: &v1::PodStatus, other: &v1::PodStatus) -> bool {
    fn state(entry: &v1::ContainerStatus) -> impl PartialEq {
        (entry.container_id(), entry.restart_count(), &entry.state)
    }
    (one.phase(), is_sandbox_ready(one), is_initialized(one))
        == (other.phase(), is_sandbox_ready(other), is_initialized(other))
        && entry::all(one).map(state).eq(entry::all(other).map(state))
}
