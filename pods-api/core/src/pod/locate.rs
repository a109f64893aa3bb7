//! The interface through which Lookup finds the pod of a process, a cgroup or a container. The module
//! `kernel` implements it.

use std::fmt::Debug;
use std::task::Waker;

use super::id::{CgroupId, ContainerId, Pid, PodUid};
use super::snapshot::Snapshot;

/// The start of the reason if a cgroup may belong to a pod, but is not found. The libraries depend on it
/// (docs/reference/grpc.md).
pub const UNKNOWN_CGROUP: &str = "unknown cgroup";

/// A pod, or one container of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodLocation {
    /// The pod. The sources may not have it yet, or no longer.
    pub pod: PodUid,
    /// The container or sandbox, if the key identifies one.
    pub container: Option<ContainerId>,
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Located {
    /// The key belongs to this pod.
    Found(PodLocation),
    /// The key belongs to no pod, with the reason. A later search may find one.
    NotYet(String),
    /// The key belongs to no pod and never will, with the reason.
    Never(String),
    /// The key certainly belongs to the host, with the reason. Only a process can still enter a pod.
    Host(String),
}

/// Finds pods by what the kernel knows of them. May read `/proc`, and does not block otherwise.
pub trait Locate: Debug + Send + Sync {
    /// Finds the pod in which a process runs, or ran a moment ago. Cgroup paths can contain a changed form of
    /// a UID; `pods` shows which UID is meant.
    fn process(&self, pid: Pid, pods: &Snapshot) -> Located;

    /// Like [`Locate::process`], but never reads `/proc`. `None` if the kernel's maps do not have the answer.
    fn recorded_process(&self, _pid: Pid, _pods: &Snapshot) -> Option<PodLocation> {
        None
    }

    /// Finds the pod of a cgroup.
    fn cgroup(&self, id: CgroupId, pods: &Snapshot) -> Located;

    /// Finds the pod of a cgroup path, or of a line of `/proc/PID/cgroup`.
    fn cgroup_path(&self, path: &str, pods: &Snapshot) -> Located;

    /// Returns up to `limit` containers and sandboxes whose IDs begin with `prefix`, in order.
    fn containers(&self, prefix: &str, limit: usize, pods: &Snapshot) -> Vec<PodLocation>;

    /// Whether the kernel has reported a cgroup that searches do not find yet. The waker is woken when they
    /// do.
    fn is_behind(&self) -> bool {
        false
    }

    /// Wakes `waker` whenever a search may have another result.
    fn add_waker(&self, waker: &Waker);
}
