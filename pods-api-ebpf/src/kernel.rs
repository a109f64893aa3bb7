//! Reads structures of the kernel. One build works on all kernels, because the server sets the read-only globals below
//! before it loads the programs (`source/kernel/offsets.rs`).

use core::ffi::c_void;

use aya_ebpf::Global;
use aya_ebpf::helpers::generated::{bpf_get_current_cgroup_id, bpf_get_current_task};
use aya_ebpf::helpers::{bpf_get_current_uid_gid, bpf_probe_read_kernel};
use aya_ebpf::programs::RawTracePointContext;

use crate::events::count;
use crate::maps::TRACKED;
use crate::processes;

/// In `signal_struct.flags`: all threads exit with `group_exit_code` (include/linux/sched/signal.h).
const SIGNAL_GROUP_EXIT: u32 = 4;

macro_rules! globals {
    ($($name:ident),* $(,)?) => {
        $(
            #[unsafe(no_mangle)]
            static $name: Global<u32> = Global::new(0);
        )*
    };
}

globals!(
    // Offsets of fields in bytes.
    CGROUP_KN,
    CGROUP_ROOT,
    ROOT_HIERARCHY,
    KN_ID,
    TASK_PID,
    TASK_TGID,
    TASK_LEADER,
    TASK_EXIT_CODE,
    TASK_FILES,
    TASK_PID_LINKS,
    TASK_SIGNAL,
    TASK_CGROUPS,
    CSS_DFL_CGRP,
    SIGNAL_LIVE,
    SIGNAL_FLAGS,
    SIGNAL_EXIT_CODE,
    FILES_TABLE,
    TABLE_LENGTH,
    TABLE_FILES,
    FILE_PRIVATE,
    SOCKET_SOCK,
    SOCK_PEER_PID,
    PID_TASKS,
    // The ID of the user who creates the cgroups of pods. Root can create some, too.
    NODE_USER,
    // 1 if the tracepoint `sched_process_exit` has the argument `group_dead`.
    EXIT_HAS_GROUP_DEAD,
    // 1 if the first argument of the tracepoint `mark_victim` is the task, 0 if it is the process ID.
    VICTIM_IS_TASK,
);

/// A `struct cgroup`.
#[derive(Clone, Copy)]
pub struct Cgroup(*const c_void);

impl Cgroup {
    /// Returns `None` for cgroups of v1 hierarchies. On a hybrid node the tracepoints fire for every hierarchy, and the
    /// IDs of cgroups are unique only within one hierarchy.
    #[inline(always)]
    pub fn of_cgroup2(cgroup: *const c_void) -> Option<Self> {
        let root: *const c_void = read(cgroup, &CGROUP_ROOT)?;
        let hierarchy: u32 = read(root, &ROOT_HIERARCHY)?;
        (hierarchy == 0).then_some(Self(cgroup))
    }

    /// The ID of the cgroup, which is the inode number of its directory.
    #[inline(always)]
    pub fn id(self) -> Option<u64> {
        let node: *const c_void = read(self.0, &CGROUP_KN)?;
        read(node, &KN_ID)
    }

    /// The ID of the cgroup, if it is tracked.
    #[inline(always)]
    pub fn tracked_id(self) -> Option<u64> {
        self.id().filter(|id| is_tracked(*id))
    }
}

/// A `struct task_struct`.
#[derive(Clone, Copy)]
pub struct Task(pub *const c_void);

impl Task {
    #[inline(always)]
    pub fn current() -> Self {
        // SAFETY: the helper takes nothing and cannot fail.
        Self(unsafe { bpf_get_current_task() } as *const c_void)
    }

    /// The thread ID in the initial PID namespace.
    #[inline(always)]
    pub fn tid(self) -> Option<u32> {
        read(self.0, &TASK_PID)
    }

    /// The thread group ID in the initial PID namespace.
    #[inline(always)]
    pub fn tgid(self) -> Option<u32> {
        read(self.0, &TASK_TGID)
    }

    /// The cgroup of the task in the cgroup2 hierarchy.
    #[inline(always)]
    pub fn cgroup(self) -> Option<Cgroup> {
        let set: *const c_void = read(self.0, &TASK_CGROUPS)?;
        read(set, &CSS_DFL_CGRP).map(Cgroup)
    }

    /// The status that `waitpid` will report for its process, whose last thread exits. See `wait_task_zombie` in
    /// kernel/exit.c.
    #[inline(always)]
    pub fn wait_status(self) -> Option<u32> {
        let signal: *const c_void = read(self.0, &TASK_SIGNAL)?;
        if read::<u32>(signal, &SIGNAL_FLAGS)? & SIGNAL_GROUP_EXIT != 0 {
            return read(signal, &SIGNAL_EXIT_CODE);
        }
        read(read(self.0, &TASK_LEADER)?, &TASK_EXIT_CODE)
    }

    /// The first thread of the process that connected a UNIX socket of this task. `None` if its parent has waited for
    /// it, which frees its ID.
    ///
    /// The socket refers to the `struct pid` of that process. A later process with the same number has another one.
    #[inline(always)]
    pub fn peer_of(self, descriptor: u32) -> Option<Self> {
        let table: *const c_void = read(read(self.0, &TASK_FILES)?, &FILES_TABLE)?;
        if descriptor >= read(table, &TABLE_LENGTH)? {
            return None;
        }
        let files: *const *const c_void = read(table, &TABLE_FILES)?;
        let file = non_null(read_at(files.wrapping_add(descriptor as usize))?)?;
        let sock: *const c_void = read(read(file, &FILE_PRIVATE)?, &SOCKET_SOCK)?;
        let pid = non_null(read(sock, &SOCK_PEER_PID)?)?;
        // The first elements of both arrays are those for `PIDTYPE_PID`.
        let link = non_null(read(pid, &PID_TASKS)?)?;
        Some(Self(link.wrapping_byte_sub(TASK_PID_LINKS.load() as usize)))
    }

    /// The number of threads of its process that have not exited.
    #[inline(always)]
    fn live_threads(self) -> Option<u32> {
        let signal: *const c_void = read(self.0, &TASK_SIGNAL)?;
        read(signal, &SIGNAL_LIVE)
    }
}

/// The ID of the current task's cgroup, if it is tracked.
///
/// There is no need to check the cgroups above it: if the node's user creates cgroups below that of a container, they
/// are tracked, too.
#[inline(always)]
pub fn current_tracked_cgroup() -> Option<u64> {
    // SAFETY: the helper takes nothing and cannot fail.
    let id = unsafe { bpf_get_current_cgroup_id() };
    is_tracked(id).then_some(id)
}

/// Whether the exiting thread is the last one of its process. `ctx` is the context of `sched_process_exit`.
#[inline(always)]
pub fn is_group_dead(ctx: &RawTracePointContext) -> Option<bool> {
    // The global is constant, so the verifier removes the other branch. This is necessary, because the kernel does not
    // attach a program that reads an argument which the tracepoint does not have.
    if EXIT_HAS_GROUP_DEAD.load() == 1 {
        return Some(ctx.arg::<u8>(1) != 0);
    }
    // The kernel decrements the number of live threads before the tracepoint.
    Task(ctx.arg(0)).live_threads().map(|live| live == 0)
}

/// The cgroup and the thread group ID of the process that the OOM killer has chosen, if the cgroup is tracked.
#[inline(always)]
pub fn oom_victim(ctx: &RawTracePointContext) -> Option<(u64, u32)> {
    if VICTIM_IS_TASK.load() == 1 {
        let task = Task(ctx.arg(0));
        let id = task.cgroup()?.id()?;
        return is_tracked(id).then_some((id, task.tgid()?));
    }
    let pid = ctx.arg::<u32>(0);
    // The map can be full. The current task has exceeded the memory limit, so it is probably in the same container.
    processes::cgroup_of(pid).or_else(current_tracked_cgroup).map(|id| (id, pid))
}

/// Whether the current process can create cgroups of pods: it runs as root or as the node's user.
#[inline(always)]
pub fn is_of_node_user() -> bool {
    let user = bpf_get_current_uid_gid() as u32;
    user == 0 || user == NODE_USER.load()
}

/// Whether the cgroup with this ID is tracked.
#[inline(always)]
pub fn is_tracked(id: u64) -> bool {
    TRACKED.get_ptr(id).is_some()
}

/// Reads a field of a kernel structure.
#[inline(always)]
fn read<T>(structure: *const c_void, offset: &Global<u32>) -> Option<T> {
    read_at(structure.wrapping_byte_add(offset.load() as usize).cast())
}

#[inline(always)]
fn non_null(pointer: *const c_void) -> Option<*const c_void> {
    (!pointer.is_null()).then_some(pointer)
}

#[inline(always)]
fn read_at<T>(address: *const T) -> Option<T> {
    // SAFETY: the helper checks the address and returns an error if it is invalid.
    let value = unsafe { bpf_probe_read_kernel(address) };
    if value.is_err() {
        count(|counters| &mut counters.read_failed);
    }
    value.ok()
}
