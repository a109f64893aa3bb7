//! Reads structures of the kernel. One build works on all kernels, because the server sets the read-only
//! globals below before it loads the programs (`sources/kernel/offsets.rs`).

use core::ffi::c_void;

use aya_ebpf::Global;
use aya_ebpf::helpers::generated::{bpf_get_current_task, bpf_ktime_get_ns};
use aya_ebpf::helpers::{bpf_get_current_pid_tgid, bpf_get_current_uid_gid, bpf_probe_read_kernel};
use aya_ebpf::programs::RawTracePointContext;

use crate::events::count;

/// In `signal_struct.flags`: all threads exit with `group_exit_code` (include/linux/sched/signal.h).
const SIGNAL_GROUP_EXIT: u32 = 4;
/// The wait status after `SIGKILL`.
const KILLED: u32 = 9;
/// The size of a `struct upid`: a number and a pointer.
const UPID_BYTES: usize = 16;
/// How deeply the server's PID namespace can be nested.
const MAX_NODE_LEVEL: u32 = 8;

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
    CGROUP_LEVEL,
    CSS_PARENT,
    ROOT_HIERARCHY,
    KN_ID,
    KN_NAME,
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
    TASK_THREAD_PID,
    PID_LEVEL,
    PID_NUMBERS,
    UPID_NUMBER,
    UPID_NAMESPACE,
    NAMESPACE_REBOOT,
    NAMESPACE_INODE,
    // The inode of the server's PID namespace, or 0 if that is the initial one.
    NODE_PID_NAMESPACE,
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
    /// Returns `None` for cgroups of v1 hierarchies. On a hybrid node the tracepoints fire for every
    /// hierarchy, and the IDs of cgroups are unique only within one hierarchy.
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

    /// The name of its directory.
    #[inline(always)]
    pub fn name(self) -> Option<*const u8> {
        read(read(self.0, &CGROUP_KN)?, &KN_NAME)
    }

    /// The cgroup above this one. A `struct cgroup` begins with its `cgroup_subsys_state`, which points to
    /// that of the parent.
    #[inline(always)]
    pub fn parent(self) -> Option<Self> {
        non_null(read(self.0, &CSS_PARENT)?).map(Self)
    }

    /// The number of cgroups above this one.
    #[inline(always)]
    pub fn level(self) -> Option<u32> {
        read(self.0, &CGROUP_LEVEL)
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

    /// The thread ID on the node. `None` if the task is outside of the server's PID namespace.
    #[inline(always)]
    pub fn tid(self) -> Option<u32> {
        if has_initial_pids() {
            return read(self.0, &TASK_PID);
        }
        let pid = non_null(read(self.0, &TASK_THREAD_PID)?)?;
        let innermost: u32 = read(pid, &PID_LEVEL)?;
        for level in (1..MAX_NODE_LEVEL + 1).take_while(|level| *level <= innermost) {
            let namespace = read(upid(pid, level), &UPID_NAMESPACE)?;
            if read::<u32>(namespace, &NAMESPACE_INODE)? == NODE_PID_NAMESPACE.load() {
                return read(upid(pid, level), &UPID_NUMBER);
            }
        }
        None
    }

    /// The [`Task::tid`] of the first thread of its process.
    #[inline(always)]
    pub fn tgid(self) -> Option<u32> {
        if has_initial_pids() { read(self.0, &TASK_TGID) } else { Self(read(self.0, &TASK_LEADER)?).tid() }
    }

    /// The cgroup of the task in the cgroup2 hierarchy.
    #[inline(always)]
    pub fn cgroup(self) -> Option<Cgroup> {
        let set: *const c_void = read(self.0, &TASK_CGROUPS)?;
        read(set, &CSS_DFL_CGRP).map(Cgroup)
    }

    /// The status that `waitpid` will report for its process, whose last thread exits. See `wait_task_zombie`
    /// in kernel/exit.c.
    #[inline(always)]
    pub fn wait_status(self) -> Option<u32> {
        let signal: *const c_void = read(self.0, &TASK_SIGNAL)?;
        if read::<u32>(signal, &SIGNAL_FLAGS)? & SIGNAL_GROUP_EXIT != 0 {
            let status = read(signal, &SIGNAL_EXIT_CODE)?;
            return Some(if status == KILLED { self.reboot_signal().unwrap_or(status) } else { status });
        }
        read(read(self.0, &TASK_LEADER)?, &TASK_EXIT_CODE)
    }

    /// If the process is the first of a PID namespace in which `reboot` was called, the signal that stands
    /// for this. The kernel kills the process, and replaces its status only after the tracepoint
    /// (`zap_pid_ns_processes`).
    #[inline(always)]
    fn reboot_signal(self) -> Option<u32> {
        let pid = non_null(read(read(self.0, &TASK_LEADER)?, &TASK_THREAD_PID)?)?;
        let level: u32 = read(pid, &PID_LEVEL)?;
        let innermost = upid(pid, level);
        if read::<u32>(innermost, &UPID_NUMBER)? != 1 {
            return None;
        }
        read(read(innermost, &UPID_NAMESPACE)?, &NAMESPACE_REBOOT).filter(|signal| *signal != 0)
    }

    /// The first thread of the process that connected a UNIX socket of this task. `None` if its parent has
    /// waited for it, which frees its ID.
    ///
    /// The socket refers to the `struct pid` of that process. A later process with the same number has
    /// another one.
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

/// The [`Task::tgid`] of the current task.
#[inline(always)]
pub fn current_tgid() -> Option<u32> {
    if has_initial_pids() { Some((bpf_get_current_pid_tgid() >> 32) as u32) } else { Task::current().tgid() }
}

/// Whether the node has the kernel's own PIDs. This is constant, so the verifier removes the other branch.
#[inline(always)]
fn has_initial_pids() -> bool {
    NODE_PID_NAMESPACE.load() == 0
}

/// The `struct upid` of a `struct pid` for the PID namespace of this level.
#[inline(always)]
fn upid(pid: *const c_void, level: u32) -> *const c_void {
    pid.wrapping_byte_add(PID_NUMBERS.load() as usize + level as usize * UPID_BYTES)
}

/// The time of `CLOCK_MONOTONIC` in nanoseconds.
#[inline(always)]
pub fn now() -> u64 {
    // SAFETY: the helper takes nothing and cannot fail.
    unsafe { bpf_ktime_get_ns() }
}

/// Whether the exiting thread is the last one of its process. `ctx` is the context of `sched_process_exit`.
#[inline(always)]
pub fn is_group_dead(ctx: &RawTracePointContext) -> Option<bool> {
    // The global is constant, so the verifier removes the other branch. This is necessary, because the kernel
    // does not attach a program that reads an argument which the tracepoint does not have.
    if EXIT_HAS_GROUP_DEAD.load() == 1 {
        return Some(ctx.arg::<u8>(1) != 0);
    }
    // The kernel decrements the number of live threads before the tracepoint.
    Task(ctx.arg(0)).live_threads().map(|live| live == 0)
}

/// The task that the OOM killer has chosen. Older kernels give only its ID, which is the error, unless it is
/// of the current process. That ID is the kernel's, so a node in a container gets `None`.
#[inline(always)]
pub fn oom_victim(ctx: &RawTracePointContext) -> Result<Task, Option<u32>> {
    if VICTIM_IS_TASK.load() == 1 {
        return Ok(Task(ctx.arg(0)));
    }
    let current = Task::current();
    let id = ctx.arg::<u32>(0);
    let own = bpf_get_current_pid_tgid();
    if id == own as u32 || id == (own >> 32) as u32 {
        Ok(current)
    } else {
        Err(has_initial_pids().then_some(id))
    }
}

/// Whether the current process can create cgroups of pods: it runs as root or as the node's user.
#[inline(always)]
pub fn is_of_node_user() -> bool {
    let user = bpf_get_current_uid_gid() as u32;
    user == 0 || user == NODE_USER.load()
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
