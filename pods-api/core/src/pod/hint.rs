//! Hints to read something from the container runtime. The module `kernel` sends them to the module
//! `runtime`, which names the processes to watch.

use std::fmt::Debug;

use super::id::{ContainerId, Pid, PodUid};

/// Watches processes in the kernel. The module `kernel` implements it.
pub trait WatchExits: Debug + Send + Sync {
    /// Sends [`RuntimeHint::Exited`] when this process has ended, if the kernel can know how. Never blocks.
    fn watch(&self, container: ContainerId, first_process: Pid);
}

/// A change that the container runtime may show now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuntimeHint {
    /// A container or sandbox of this pod has a new cgroup.
    Appeared(PodUid, ContainerId),
    /// The last process of a container or sandbox has exited.
    Ended(ContainerId),
    /// The first process of a container has exited with this code.
    Exited(ContainerId, i32),
    /// The OOM killer chose a process of this container.
    OutOfMemory(ContainerId),
    /// Every container may have changed, because events were lost.
    Everything,
    /// The kubelet knows a container of this pod that the runtime has not shown. The store needs the pod even
    /// if it has not changed.
    UnknownContainer(PodUid),
}
