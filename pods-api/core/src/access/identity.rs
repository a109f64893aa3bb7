//! Where a process runs: in a pod, outside of all pods, or unknown.
//!
//! The module `access` calls the trait [`Identify`], and the module `kernel`, which knows the cgroups,
//! implements it. No I/O here.

use std::os::fd::BorrowedFd;

use crate::pod::{ContainerId, Pid, PodUid};

/// Finds where a process runs. The module `kernel` implements it.
pub trait Identify: std::fmt::Debug + Send + Sync {
    /// Identifies the process `pid`, to which `pidfd` refers. If that process is still alive afterwards, the
    /// answer is not about another process that has got the same ID.
    ///
    /// Workers call this for each connection that they accept, so it must not block.
    fn identify(&self, pid: Pid, pidfd: BorrowedFd<'_>) -> Identity;

    /// Identifies the process that connected a UNIX socket and had the ID `pid`, without `/proc`. An answer
    /// is certainly about that process. `None` says nothing about it.
    fn identify_in_kernel(&self, _socket: BorrowedFd<'_>, _pid: Pid) -> Option<Identity> {
        None
    }

    /// Whether the process that connected a UNIX socket still has its ID. If so, everything that was read by
    /// this ID until now is about that process. `None` if the kernel cannot be asked.
    fn has_peer_its_pid(&self, _socket: BorrowedFd<'_>) -> Option<bool> {
        None
    }

    /// Whether a process is in the PID namespace of the server. `None` if that cannot be read.
    fn shares_pid_namespace(&self, _pid: Pid) -> Option<bool> {
        None
    }
}

/// Where a process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// In a pod.
    Pod {
        /// The pod: the outermost one of the process's cgroup path.
        uid: PodUid,
        /// The container; `None` where the cgroup names none.
        container: Option<ContainerId>,
    },
    /// In no pod: a process of the host.
    Host,
    /// Not certain. The process counts neither as one of the host nor as one of a pod.
    Unknown,
}
