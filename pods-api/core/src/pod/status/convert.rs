//! Converts the runtime's values to the types of a pod status.
//!
//! Go encodes each field that is not a pointer, even if it is empty, and so do these values. Otherwise the
//! kubelet's next report would differ from an equal status of ours, and watchers would get a second event for
//! the same change.

use pods_api_proto::runtime::v1::LinuxContainerUser;

use super::facts::SpecContainer;
use super::view::{Container, ContainerMount, UnixNanos};
use super::{Context, Time, v1};

pub(super) const COMPLETED: &str = "Completed";
const ERROR: &str = "Error";
pub(super) const OOM_KILLED: &str = "OOMKilled";
/// The kubelet's reason for a container that is missing from the runtime.
pub(super) const UNKNOWN: &str = "ContainerStatusUnknown";
/// The kubelet's exit code with the reason [`UNKNOWN`].
pub(super) const UNKNOWN_EXIT_CODE: i32 = 137;

pub(super) fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

/// The status that is edited if the kubelet has reported none.
pub(super) fn empty_status() -> v1::PodStatus {
    v1::PodStatus { host_ip: text(""), nominated_node_name: text(""), resize: text(""), ..Default::default() }
}

pub(super) fn time(at: Option<UnixNanos>) -> Option<Time> {
    at.map(|at| time_from_seconds(at.seconds()))
}

/// Returns the start or end time of an ended container. If there is none, the kubelet shows the start
/// of 1970.
fn time_or_epoch(at: Option<UnixNanos>) -> Time {
    time_from_seconds(at.map_or(0, UnixNanos::seconds))
}

pub(super) fn time_from_seconds(seconds: i64) -> Time {
    Time { seconds: Some(seconds), nanos: Some(0) }
}

/// `containerID`: the runtime's name and the container's ID.
pub(super) fn container_id(runtime_name: &str, container: &Container) -> String {
    format!("{runtime_name}://{}", container.id)
}

/// Returns an exit of an unknown container at an unknown time.
pub(super) fn exit(exit_code: i32, reason: &str, message: &str) -> v1::ContainerStateTerminated {
    v1::ContainerStateTerminated {
        exit_code: Some(exit_code),
        signal: Some(0),
        reason: text(reason),
        message: text(message),
        started_at: Some(Time::default()),
        finished_at: Some(Time::default()),
        container_id: text(""),
    }
}

/// Returns how a container ended. Exit code 137 means that it was killed. Only the runtime's reason says
/// whether it was out of memory.
pub(super) fn terminated(container: &Container, runtime_name: &str) -> v1::ContainerStateTerminated {
    v1::ContainerStateTerminated {
        started_at: Some(time_or_epoch(container.started_at)),
        finished_at: Some(time_or_epoch(container.finished_at)),
        container_id: Some(container_id(runtime_name, container)),
        ..exit(container.exit_code, reason(&container.reason, container.exit_code), &container.message)
    }
}

/// The runtime's reason for an exit, or else one that follows from the exit code.
pub(super) fn reason(reported: &str, exit_code: i32) -> &str {
    match (reported, exit_code) {
        ("", 0) => COMPLETED,
        ("", _) => ERROR,
        (reason, _) => reason,
    }
}

/// Sets the missing reason of an exit that only an event reported, after the runtime has removed the
/// container.
pub(super) fn set_missing_reason(terminated: &mut v1::ContainerStateTerminated) {
    terminated.reason = text(reason(terminated.reason(), terminated.exit_code()));
}

pub(super) fn running_state(container: &Container) -> v1::ContainerState {
    let running =
        v1::ContainerStateRunning { started_at: Some(time(container.started_at).unwrap_or_default()) };
    v1::ContainerState { running: Some(running), ..Default::default() }
}

pub(super) fn terminated_state(exit: v1::ContainerStateTerminated) -> v1::ContainerState {
    v1::ContainerState { terminated: Some(exit), ..Default::default() }
}

pub(super) fn waiting_state(reason: &str, message: &str) -> v1::ContainerState {
    v1::ContainerState {
        waiting: Some(v1::ContainerStateWaiting { reason: text(reason), message: text(message) }),
        ..Default::default()
    }
}

pub(super) fn user(user: &LinuxContainerUser) -> v1::ContainerUser {
    let linux = v1::LinuxContainerUser {
        uid: Some(user.uid),
        gid: Some(user.gid),
        supplemental_groups: user.supplemental_groups.clone(),
    };
    v1::ContainerUser { linux: Some(linux) }
}

/// Returns the `volumeMounts` of a container's status. `runtime_mounts` are its mounts in the runtime.
pub(super) fn volume_mounts(
    context: &Context<'_>,
    container: &SpecContainer<'_>,
    runtime_mounts: &[ContainerMount],
) -> Vec<v1::VolumeMountStatus> {
    // Keep the mounts that the kubelet has reported, or else those that clients got last.
    let entry_with_mounts = context.entries_of(container.name).find(|entry| !entry.volume_mounts.is_empty());
    if let Some(entry) = entry_with_mounts {
        return entry.volume_mounts.clone();
    }
    // Only some kubelets report mounts. If a kubelet reports this pod, derived mounts could vanish again.
    if context.follows_kubelet() {
        return Vec::new();
    }
    container.volume_mounts.iter().map(|mount| volume_mount_status(mount, runtime_mounts)).collect()
}

/// The status of one mount of the spec. For a read-only mount, it says whether the runtime has made the
/// mounts below it read-only, too.
fn volume_mount_status(mount: &v1::VolumeMount, runtime_mounts: &[ContainerMount]) -> v1::VolumeMountStatus {
    let is_recursive =
        runtime_mounts.iter().any(|it| &*it.path == mount.mount_path() && it.is_recursive_read_only);
    let recursive = if is_recursive { "Enabled" } else { "Disabled" };
    v1::VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only: Some(mount.read_only()),
        recursive_read_only: if mount.read_only() { text(recursive) } else { None },
        volume_status: None,
    }
}
