//! Exits that the runtime's status calls do not show: not yet, or no longer.

use super::view::{Container, Exit};
use super::{convert, v1};

/// The exit code of a process that SIGKILL has ended.
const SIGKILL_EXIT_CODE: i32 = 137;
const UNKNOWN_EXIT_MESSAGE: &str =
    "The container has ended. Its exit code is not known until the container runtime answers";
/// The kubelet's message for a container that is missing from the runtime.
pub(super) const LOST: &str = "The container could not be located when the pod was terminated";
/// The kubelet's message for such an init container.
pub(super) const INIT_REMOVED: &str = "Unable to get init container status from container runtime and pod has been \
                                       initialized, treat it as exited normally";

/// Returns the terminated state for an `exit` that an event has reported, and that the runtime's status of
/// `container` does not show yet.
pub(super) fn unconfirmed(
    container: &Container,
    exit: Exit,
    runtime_name: &str,
) -> v1::ContainerStateTerminated {
    let (code, reason, message) = match exit.code {
        // The runtime can have this reason before it shows the exit.
        Some(code) if &*container.reason == convert::OOM_KILLED => (code, convert::OOM_KILLED, ""),
        // The container may have run out of memory. Only the runtime decides whether the reason is
        // `OOMKilled`, so the reason stays empty until then.
        Some(code) if code == SIGKILL_EXIT_CODE || container.had_oom_kill => (code, "", ""),
        // The reason follows from the code: `Completed` or `Error`.
        Some(code) => (code, convert::reason("", code), ""),
        // Without a code, use the kubelet's placeholders for a container whose exit it has missed.
        None => (convert::UNKNOWN_EXIT_CODE, convert::UNKNOWN, UNKNOWN_EXIT_MESSAGE),
    };
    v1::ContainerStateTerminated {
        started_at: Some(convert::time(container.started_at).unwrap_or_default()),
        finished_at: Some(convert::time(exit.at).unwrap_or_default()),
        container_id: Some(convert::container_id(runtime_name, container)),
        ..convert::exit(code, reason, message)
    }
}

/// Whether the code of this exit is only a placeholder.
pub(super) fn is_made_up(exit: &v1::ContainerStateTerminated) -> bool {
    exit.reason() == convert::UNKNOWN
}

/// Whether nobody has seen this exit, and this server has concluded it from a reboot or an empty runtime. The
/// kubelet's own conclusions have no container ID.
pub(super) fn is_presumed(exit: &v1::ContainerStateTerminated) -> bool {
    is_made_up(exit) && exit.message() == LOST && !exit.container_id().is_empty()
}
