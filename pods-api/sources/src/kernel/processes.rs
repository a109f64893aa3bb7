//! Asks the eBPF programs about processes: in which cgroup one runs, how one has ended, and whether the
//! process that connected a socket still has its ID. Every thread can ask. Each question is one system call
//! that does not wait.
//!
//! The kernel can skip a program, so an entry does not prove that a process runs, nor a slot that it has
//! ended.

use std::fmt;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use aya::Ebpf;
use aya::maps::{Array, HashMap, MapData};
use aya::programs::{RawTracePoint, RawTracePointRunOptions, TestRun as _};
use pods_api_common::{CgroupCount, ENDED_KEEP_NANOS, EndedProcess, OUTSIDE_SLOTS, PeerState, ProcessEntry};
use pods_api_core::pod::{CgroupId, Pid};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use super::object::PEER_PROGRAM;

/// The maps of processes, and the program that checks peers.
pub struct ProcessMaps {
    pub(super) running: HashMap<MapData, u32, ProcessEntry>,
    pub(super) ended: Array<MapData, EndedProcess>,
    pub(super) created: Array<MapData, u64>,
    pub(super) outside: Array<MapData, u64>,
    /// Keeps the programs attached, so that the maps are current for as long as they can be read.
    pub(super) programs: Arc<Ebpf>,
    /// Whether the server is in the node's PID namespace, so that the maps have the PIDs that the runtime
    /// reports.
    pub(super) sees_pods: bool,
}

impl ProcessMaps {
    /// The cgroup of a process that runs in a pod. `None` does not mean that it runs in no pod: the map can
    /// be full.
    pub(super) fn cgroup_of_running(&self, pid: Pid) -> Option<CgroupId> {
        self.running.get(&pid.as_raw().cast_unsigned(), 0).ok().map(|entry| CgroupId(entry.cgroup_id))
    }

    /// The last cgroup of a process that has just ended in a pod.
    pub(super) fn cgroup_of_ended(&self, pid: Pid) -> Option<CgroupId> {
        let end = self.end_of(pid)?;
        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).ok()?;
        let kept_until = Duration::from_nanos(end.ended_at.saturating_add(ENDED_KEEP_NANOS));
        (now < kept_until).then_some(CgroupId(end.cgroup_id))
    }

    /// How the last process with this ID has ended, if it ran in a pod.
    pub(super) fn end_of(&self, pid: Pid) -> Option<EndedProcess> {
        let key = pid.as_raw().cast_unsigned();
        self.ended.get(&(key % self.ended.len()), 0).ok().filter(|end| end.is_of(key))
    }

    /// Reads a number about new cgroups.
    pub(super) fn cgroup_count(&self, which: CgroupCount) -> Option<u64> {
        self.created.get(&(which as u32), 0).ok()
    }

    /// Whether the programs have seen that a new cgroup belongs to no pod.
    pub(super) fn is_outside_of_pods(&self, CgroupId(id): CgroupId) -> bool {
        let slot = (id % u64::from(OUTSIDE_SLOTS)) as u32;
        self.outside.get(&slot, 0).is_ok_and(|newest| newest == id)
    }

    /// Whether the process that connected a UNIX socket still has its ID. This works in every PID namespace.
    /// `None` if the program cannot run.
    pub(super) fn has_peer_its_pid(&self, socket: BorrowedFd<'_>) -> Option<bool> {
        // No cgroup has the ID 0.
        Some(self.check_peer(socket, CgroupId(0))? == PeerState::Elsewhere as u32)
    }

    /// Whether the process that connected a UNIX socket is in this container now. The answer does not depend
    /// on a map.
    pub(super) fn is_peer_in(&self, socket: BorrowedFd<'_>, cgroup: CgroupId) -> bool {
        self.check_peer(socket, cgroup) == Some(PeerState::InCgroup as u32)
    }

    /// Runs the program that checks the peer of a socket. Returns its [`PeerState`], or `None` if it cannot
    /// run.
    fn check_peer(&self, socket: BorrowedFd<'_>, cgroup: CgroupId) -> Option<u32> {
        let program: &RawTracePoint = self.programs.program(PEER_PROGRAM)?.try_into().ok()?;
        let mut options = RawTracePointRunOptions::new();
        options.args[..2].copy_from_slice(&[socket.as_raw_fd().try_into().ok()?, cgroup.0]);
        program.test_run(options).ok().map(|result| result.return_value)
    }
}

impl fmt::Debug for ProcessMaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessMaps").finish_non_exhaustive()
    }
}

/// Whether a process or thread has this ID, even if it has exited. Unlike a path in `/proc`, this call
/// allocates nothing in the kernel.
pub(super) fn exists(pid: Pid) -> bool {
    rustix::process::getpriority_process(rustix::process::Pid::from_raw(pid.as_raw())) != Err(Errno::SRCH)
}
