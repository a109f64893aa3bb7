//! Termination messages: keeps those that were shown, and limits their size, so that a pod's status does not
//! grow with what its containers write.

use super::view::Container;
use super::{Context, convert, entry, v1};

/// The limit for all termination messages of a pod together.
const MAX_POD_BYTES: usize = 12 * 1024;

/// Returns how a container ended, with the message that is known for it.
///
/// The message is in files of the kubelet, which this server cannot read in a DaemonSet, and which are
/// removed some time. So the kubelet's message comes first, and one that was shown does not get shorter.
pub(super) fn terminated(context: &Context<'_>, container: &Container) -> v1::ContainerStateTerminated {
    let mut terminated = convert::terminated(container, context.inputs.runtime_name);
    if let Some(reported) = message_in(context.inputs.base, container) {
        terminated.message = Some(reported.to_owned());
    } else if let Some(shown) = message_in(context.inputs.previous, container)
        && shown.starts_with(&*container.message)
    {
        terminated.message = Some(shown.to_owned());
    }
    terminated
}

/// The message that a status has for the exit of this container. That of an unknown exit is only a
/// placeholder.
fn message_in<'a>(status: Option<&'a v1::PodStatus>, container: &Container) -> Option<&'a str> {
    let entry = entry::find(status, &container.name)?;
    let exits = [entry::terminated(entry), entry::last_terminated(entry)].into_iter().flatten();
    exits
        .filter(|exit| entry::bare_id(exit.container_id()) == container.id.as_str())
        .find(|exit| exit.reason() != convert::UNKNOWN && !exit.message().is_empty())
        .map(|exit| exit.message())
}

/// Truncates every termination message of the pod to an equal share of the limit.
pub(super) fn limit(status: &mut v1::PodStatus) {
    // Like the kubelet, this does not count ephemeral containers.
    let count = status.init_container_statuses.len() + status.container_statuses.len();
    let share = MAX_POD_BYTES / count.max(1);
    for entry in entry::all_mut(status) {
        for state in [&mut entry.state, &mut entry.last_state].into_iter().flatten() {
            if let Some(message) =
                state.terminated.as_mut().and_then(|terminated| terminated.message.as_mut())
            {
                message.truncate(message.floor_char_boundary(share));
            }
        }
    }
}
