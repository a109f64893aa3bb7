//! Events of cgroups and processes, and the interfaces of the `kernel` thread to the sources of events and to
//! the kernel's map of cgroups.
//!
//! An event can be outdated when it arrives. Check the current state before relying on it.
//!
//! The event of a process names the cgroup of its container, also if the process runs in a cgroup below that.
//! The eBPF programs only count the attachments, executions and exits of ordinary processes, and do not send
//! them.

use std::os::fd::BorrowedFd;

use pods_api_core::pod::{CgroupId, ContainerId, Namespace, Pid, PodName, PodUid};

/// An event of a cgroup or a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KernelEvent {
    /// A cgroup was created.
    CgroupCreated {
        /// The cgroup.
        id: CgroupId,
        /// Its path in the hierarchy. Begins with `/`.
        path: String,
    },
    /// A cgroup got its first process or lost its last one. This includes the processes of the cgroups below
    /// it.
    CgroupPopulated {
        /// The cgroup.
        id: CgroupId,
        /// Whether there are processes now.
        is_populated: bool,
    },
    /// A cgroup was removed.
    CgroupReleased(CgroupId),
    /// A process was moved into a cgroup of pods, or out of one. This is its new cgroup.
    ProcessAttached(CgroupId, Pid),
    /// A process in this cgroup executed a program.
    ProcessExecuted(CgroupId, Pid),
    /// The last thread of a process exited. This was its last cgroup.
    ProcessExited(CgroupId, Pid),
    /// The first process of a container exited, in this cgroup and with this wait status.
    FirstProcessExited(CgroupId, Pid, u32),
    /// The OOM killer chose a process in this cgroup.
    OomKilled(CgroupId, Pid),
    /// Events were lost, this many as far as it is known. A scan must find what they would have reported.
    EventsLost(u64),
}

/// A source of events with a file descriptor to wait on.
pub trait Feed: Send {
    /// The descriptor, which becomes readable for each event.
    fn fd(&self) -> BorrowedFd<'_>;

    /// Calls `apply` with the pending events, in order. Never waits.
    ///
    /// Returns `false` if more events are pending, so that the caller can do other work in between. In this
    /// case, [`KernelEvent::EventsLost`] is reported only by a later call.
    fn drain(&mut self, apply: &mut dyn FnMut(KernelEvent)) -> bool;
}

/// The kernel's map `pods_cgroups`, from which other programs read the pod of a cgroup.
pub trait CgroupMap: Send {
    /// Writes the entry of a cgroup. Returns `false` if the map is full.
    fn put(&mut self, id: CgroupId, owner: &CgroupOwner) -> bool;

    /// Makes the eBPF programs report the events of a pod or a container, if they have missed its creation.
    /// Returns `false` if their map is full.
    fn track(&mut self, _id: CgroupId, _is_container: bool) -> bool {
        true
    }

    /// Removes the entry of a cgroup.
    fn remove(&mut self, id: CgroupId);

    /// Removes the processes for which `is_alive` returns `false`.
    fn sweep_processes(&mut self, is_alive: &dyn Fn(Pid) -> bool);
}

/// The pod and the container that a cgroup belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupOwner {
    /// The pod.
    pub pod: PodUid,
    /// The container or sandbox. `None` for the pod's own cgroup.
    pub container: Option<ContainerId>,
    /// The pod's namespace and name. `None` until a source reports the pod.
    pub name: Option<(Namespace, PodName)>,
}
