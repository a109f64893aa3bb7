//! The eBPF programs of pods-api. They report changes of the cgroups and processes of pods to the server, and check
//! its callers.
//!
//! The programs use raw tracepoints (see docs/design.md). The server reads the offsets of fields and
//! the types of arguments from the running kernel's BTF, and stores them in read-only globals (`kernel`). So the
//! programs do not depend on a kernel version. Events of other cgroups are filtered out before anything is sent. If an
//! event cannot be sent, it is counted (`events`).

#![no_std]
#![no_main]

mod events;
mod kernel;
mod maps;
mod path;
mod processes;

use aya_ebpf::helpers::bpf_get_current_pid_tgid;
use aya_ebpf::macros::raw_tracepoint;
use aya_ebpf::programs::RawTracePointContext;
use aya_log_ebpf::debug;
use pods_api_common::{EventKind, PeerState};

use crate::events::{count, report, report_path};
use crate::kernel::{Cgroup, Task, current_tracked_cgroup};
use crate::maps::{CGROUPS, FIRSTS, PROCESSES, TRACKED};

/// `cgroup_mkdir(struct cgroup *cgrp, const char *path)`
///
/// A new cgroup belongs to a pod if its path contains `kubepods`, as in every layout. Only this program reads the path:
/// it adds the cgroup's ID to `pods_tracked`, in which the other programs look up their cgroups.
///
/// Cgroups that other users create are ignored, even if they have such a path. Otherwise these users could fill the
/// maps and the ring buffer.
#[raw_tracepoint(tracepoint = "cgroup_mkdir")]
fn pods_mkdir(ctx: RawTracePointContext) -> Option<()> {
    if !kernel::is_of_node_user() {
        return None;
    }
    let cgroup = Cgroup::of_cgroup2(ctx.arg(0))?;
    let (event, length) = path::read(ctx.arg(1))?;
    if !path::is_of_pods(event) {
        return None;
    }
    let id = cgroup.id()?;
    if TRACKED.insert(id, 1, 0).is_err() {
        count(|counters| &mut counters.tracked_full);
    }
    report_path(event, length, id);
    debug!(&ctx, "cgroup {} created", id);
    Some(())
}

/// `cgroup_rmdir(struct cgroup *cgrp, const char *path)`
///
/// `cgroup_release` would be too late: it waits for the last reference, which the memory controller can keep for an
/// unlimited time.
#[raw_tracepoint(tracepoint = "cgroup_rmdir")]
fn pods_rmdir(ctx: RawTracePointContext) -> Option<()> {
    let id = Cgroup::of_cgroup2(ctx.arg(0))?.id()?;
    // This fails for cgroups without an entry.
    let _ = CGROUPS.remove(id);
    // Report only cgroups that were tracked.
    TRACKED.remove(id).ok()?;
    report(EventKind::CgroupReleased, id, 0, 0);
    debug!(&ctx, "cgroup {} removed", id);
    Some(())
}

/// `cgroup_notify_populated(struct cgroup *cgrp, const char *path, int val)`
#[raw_tracepoint(tracepoint = "cgroup_notify_populated")]
fn pods_populated(ctx: RawTracePointContext) -> Option<()> {
    let id = Cgroup::of_cgroup2(ctx.arg(0))?.tracked_id()?;
    let value = u32::from(ctx.arg::<u32>(2) != 0);
    report(EventKind::CgroupPopulated, id, 0, value);
    debug!(&ctx, "cgroup {} populated {}", id, value);
    Some(())
}

/// `cgroup_attach_task(struct cgroup *dst_cgrp, const char *path, struct task_struct *task, bool threadgroup)`
///
/// Fires once if a whole process is moved, with its first thread as `task`. Also fires for a thread that is moved
/// alone. Then the process itself stays in its cgroup.
#[raw_tracepoint(tracepoint = "cgroup_attach_task")]
fn pods_attach(ctx: RawTracePointContext) -> Option<()> {
    let cgroup = Cgroup::of_cgroup2(ctx.arg(0))?;
    let id = cgroup.id()?;
    let pid = Task(ctx.arg(2)).tgid()?;
    if ctx.arg::<u8>(3) == 0 {
        return None;
    }
    if kernel::is_tracked(id) {
        processes::remember(pid, id);
    } else {
        // Without an entry, the process was not in a pod, and there is nothing to report.
        PROCESSES.remove(pid).ok()?;
    }
    report(EventKind::ProcessAttached, id, pid, 0);
    debug!(&ctx, "process {} attached to cgroup {}", pid, id);
    Some(())
}

/// `sched_process_fork(struct task_struct *parent, struct task_struct *child)`
///
/// Fires for threads, too, and before the child runs. The child can start in another cgroup than its parent
/// (`CLONE_INTO_CGROUP`).
#[raw_tracepoint(tracepoint = "sched_process_fork")]
fn pods_fork(ctx: RawTracePointContext) -> Option<()> {
    let child = Task(ctx.arg(1));
    let pid = child.tid()?;
    processes::forget(pid);
    if child.tgid()? == pid {
        processes::remember(pid, child.cgroup()?.tracked_id()?);
    }
    Some(())
}

/// `sched_process_exec(struct task_struct *p, pid_t old_pid, struct linux_binprm *bprm)`
///
/// `p` is the current task.
#[raw_tracepoint(tracepoint = "sched_process_exec")]
fn pods_exec(ctx: RawTracePointContext) -> Option<()> {
    let id = current_tracked_cgroup()?;
    let pid = current_tgid();
    // The map may have been full at the fork.
    if processes::cgroup_of(pid).is_none() {
        processes::remember(pid, id);
    }
    report(EventKind::ProcessExecuted, id, pid, 0);
    debug!(&ctx, "process {} executed in cgroup {}", pid, id);
    Some(())
}

/// `sched_process_exit(struct task_struct *p, bool group_dead)`. Older kernels do not have the second argument.
///
/// Fires for each thread. The process ends with its last thread, which is not always the first one.
#[raw_tracepoint(tracepoint = "sched_process_exit")]
fn pods_exit(ctx: RawTracePointContext) -> Option<()> {
    let pid = current_tgid();
    let known = processes::cgroup_of(pid);
    // The map can be full.
    let Some(id) = known.or_else(current_tracked_cgroup) else { return None };
    if !kernel::is_group_dead(&ctx)? {
        return None;
    }
    let wait_status = Task(ctx.arg(0)).wait_status()?;
    // The server adds a first process and then reads its slot. This is the opposite order, so one side finds the exit.
    processes::record_end(pid, id, wait_status);
    // If the last two threads exit at the same time on two CPUs, both can find no live thread. Only the one that
    // removes an entry reports the exit.
    if FIRSTS.remove(pid).is_ok() {
        report(EventKind::FirstProcessExited, id, pid, wait_status);
    }
    if known.is_some() {
        PROCESSES.remove(pid).ok()?;
    }
    report(EventKind::ProcessExited, id, pid, 0);
    debug!(&ctx, "process {} of cgroup {} exited", pid, id);
    Some(())
}

/// `mark_victim(struct task_struct *task, uid_t uid)`, or `mark_victim(int pid)` on older kernels.
#[raw_tracepoint(tracepoint = "mark_victim")]
fn pods_oom(ctx: RawTracePointContext) -> Option<()> {
    let (id, pid) = kernel::oom_victim(&ctx)?;
    report(EventKind::OomKilled, id, pid, 0);
    debug!(&ctx, "process {} of cgroup {} chosen by the OOM killer", pid, id);
    Some(())
}

/// Checks the process that connected a UNIX socket, and returns a [`PeerState`]. The arguments are the server's
/// descriptor of the socket, and the ID of the cgroup in which the server expects the process.
///
/// This program is not attached. The server runs it on its own thread (`BPF_PROG_RUN`). The attribute `raw_tracepoint`
/// would drop the result.
#[unsafe(no_mangle)]
#[unsafe(link_section = "raw_tp")]
fn pods_peer(ctx: *mut core::ffi::c_void) -> u32 {
    let ctx = RawTracePointContext::new(ctx);
    let state = match Task::current().peer_of(ctx.arg(0)) {
        Some(peer) if peer.cgroup().and_then(Cgroup::id) == Some(ctx.arg(1)) => PeerState::InCgroup,
        Some(_) => PeerState::Elsewhere,
        None => PeerState::Unknown,
    };
    state as u32
}

#[inline(always)]
fn current_tgid() -> u32 {
    (bpf_get_current_pid_tgid() >> 32) as u32
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    // The verifier rejects programs that can reach this loop.
    loop {}
}

/// The kernel lets only programs under the GPL read its memory.
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 4] = *b"GPL\0";
