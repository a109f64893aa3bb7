//! Exits that an event has reported and that the runtime's status calls do not show yet.
//!
//! Such an exit changes the container's state, `ready` and `started`, and the conditions that depend on them. For the
//! phase, a regular container counts as running until the next read of the runtime. Restart count and `lastState` also
//! change only then.
//!
//! If the exit code is not known, the container is shown as the kubelet shows one that it cannot find.

use std::borrow::Cow;

use super::containers::DerivedContainer;
use super::entry::{self, ContainerProgress};
use super::facts::Role;
use super::view::{Container, Exit};
use super::{convert, v1};

/// The message of an exit without a code. [`without_unknown_exit`] recognizes such an exit by it.
const UNKNOWN_EXIT_MESSAGE: &str =
    "The container has ended. Its exit code is not known until the container runtime answers";

/// Applies the reported exits to the statuses of their containers. Returns whether any status has changed.
pub(super) fn apply(containers: &mut [DerivedContainer<'_>]) -> bool {
    let mut has_changed = false;
    for DerivedContainer { spec, newest, status, .. } in containers {
        if let Some(newest) = newest
            && let Some(exit) = newest.unconfirmed_exit
            && entry::is_about(status, newest)
            && !entry::shows_exit(status, newest)
        {
            set_exit(status, spec.role, newest, exit);
            has_changed = true;
        }
    }
    has_changed
}

/// Whether an event has reported the exit of a container whose start neither the runtime nor the kubelet shows yet.
pub(super) fn is_known_before_start(container: &DerivedContainer<'_>) -> bool {
    let status = &container.status;
    ContainerProgress::of_entry(status) == ContainerProgress::Waiting
        && container
            .newest
            .is_some_and(|newest| newest.unconfirmed_exit.is_some() && entry::is_about(status, newest))
}

/// If a served entry shows an exit without a known code, returns the entry as running again.
///
/// The other rules copy exits from the served status. They must not copy this one, because its code is a placeholder.
pub(super) fn without_unknown_exit(served: &v1::ContainerStatus) -> Cow<'_, v1::ContainerStatus> {
    let Some(exit) = entry::terminated(served).filter(|exit| exit.message() == UNKNOWN_EXIT_MESSAGE) else {
        return Cow::Borrowed(served);
    };
    let running = Some(v1::ContainerStateRunning { started_at: exit.started_at });
    let state = Some(v1::ContainerState { running, ..Default::default() });
    Cow::Owned(v1::ContainerStatus { state, ..served.clone() })
}

fn set_exit(status: &mut v1::ContainerStatus, role: Role, container: &Container, exit: Exit) {
    let running = status.state.as_ref().and_then(|state| state.running.as_ref());
    let shown_start = running.and_then(|running| running.started_at);
    let (code, reason, message) = match exit.code {
        Some(code) => (code, convert::early_reason(code), None),
        None => (
            convert::UNKNOWN_EXIT_CODE,
            Some(convert::UNKNOWN.to_owned()),
            Some(UNKNOWN_EXIT_MESSAGE.to_owned()),
        ),
    };
    let terminated = v1::ContainerStateTerminated {
        exit_code: Some(code),
        reason,
        message,
        started_at: shown_start.or_else(|| convert::time(container.started_at)),
        finished_at: convert::time(exit.at),
        container_id: status.container_id.clone(),
        ..Default::default()
    };
    status.state = Some(v1::ContainerState { terminated: Some(terminated), ..Default::default() });
    status.ready = Some(role == Role::Init && code == 0);
    if role != Role::Ephemeral {
        status.started = Some(false);
    }
}
