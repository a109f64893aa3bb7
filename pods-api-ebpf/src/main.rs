//! The eBPF programs of pods-api. They report changes of the cgroups and processes of pods to the server, and
//! check its callers.
//!
//! | Program | Purpose | Without eBPF, the server uses |
//! |---|---|---|
//! | `pods_mkdir` | Reports a new pod or container, and records the host's cgroups | inotify, and scans |
//! | `pods_rmdir` | Reports a removed cgroup, and deletes its entry in the pinned map | The same |
//! | `pods_populated` | Reports that a container has its first process, or none | inotify on `cgroup.events` |
//! | `pods_attach` | Records a process that enters or leaves a pod | `/proc/PID/cgroup` |
//! | `pods_fork` | Records the cgroup of a pod's new process | The same |
//! | `pods_exec` | Records a process that the map had no room for at its fork | The same |
//! | `pods_exit` | Reports a container's exit code, and remembers ended processes | The runtime |
//! | `pods_oom` | Reports an OOM kill in a pod | The runtime's status |
//! | `pods_peer` | Checks the process that has connected to a socket | A pidfd and `/proc` |
//!
//! Each pod has a quota in the maps, so that a fork bomb in one pod cannot crowd out the others. The exit of
//! a container is always reported. A privileged container can evade its quota with cgroups outside of its pod.
//!
//! | For each pod, the programs track | Beyond that |
//! |---|---|
//! | 2,048 running processes | A lookup reads `/proc` |
//! | About 120 ended processes a second | A lookup does not find the process after its end |
//! | 256 cgroups that are created at once | A lookup scans for the cgroup, up to 1,024 for each pod |
//!
//! The server itself runs `pods_peer`. The others use raw tracepoints (see docs/contributing/design.md).
//! The server reads the offsets of fields and the types of arguments from the running kernel's BTF, and
//! stores them in read-only globals (`kernel`). So the programs do not depend on a kernel version. Events of
//! other cgroups are filtered out before anything is sent. If an event cannot be sent, it is counted
//! (`events`).
//!
//! From Linux 7.0 on, a task can be preempted in a program. Until it continues, the kernel skips that program
//! for the other tasks of its CPU, but runs the other programs. The server reads how often that has happened,
//! and repairs the maps (`sources/kernel/skips.rs`).

#![no_std]
#![no_main]
// For the atomic addition in `events`.
#![cfg_attr(target_arch = "bpf", feature(asm_experimental_arch))]

mod cgroups;
mod events;
mod kernel;
mod maps;
mod path;
mod processes;

use aya_ebpf::macros::raw_tracepoint;
use aya_ebpf::programs::RawTracePointContext;
use aya_log_ebpf::debug;
use pods_api_common::{CgroupCount, EventKind, PATH_BYTES, PeerState, Role};

use crate::events::{cgroup_count, count, count_unsent, report, report_path};
use crate::kernel::{Cgroup, Task, current_tgid};
use crate::maps::{CGROUPS, FIRSTS, LARGE_CGROUPS};

/// `cgroup_mkdir(struct cgroup *cgrp, const char *path)`
///
/// A new cgroup belongs to a pod if it is on this node, and its path contains `kubepods`, as in every layout.
/// Only this program reads the path: it adds the cgroup's ID to `pods_tracked`, in which the other programs
/// look up their cgroups.
///
/// Outside of pods, cgroups that other users create are ignored, even if they have such a path. Otherwise
/// these users could fill the maps and the ring buffer.
///
/// A cgroup whose path proves that it belongs to no pod goes into `pods_outside`.
#[raw_tracepoint(tracepoint = "cgroup_mkdir")]
fn pods_mkdir(ctx: RawTracePointContext) -> Option<()> {
    let cgroup = Cgroup::of_cgroup2(ctx.arg(0))?;
    let id = cgroup.id()?;
    report_cgroup(&ctx, cgroup, id);
    // This comes last, so that the other counts include each cgroup up to the newest.
    *cgroup_count(CgroupCount::Newest)? = id;
    Some(())
}

#[inline(always)]
fn report_cgroup(ctx: &RawTracePointContext, cgroup: Cgroup, id: u64) -> Option<()> {
    // A deeper cgroup could be in a container although no owner is found.
    if cgroup.level()? > cgroups::MAX_DEPTH {
        return None;
    }
    let parent = cgroup.parent()?;
    let Some(path) = path::on_node(cgroup, ctx.arg(1))? else { return cgroups::note_outside(id) };
    let Some(role) = path::role(path)? else { return cgroups::note_outside(id) };
    if role == Role::AbovePods {
        cgroups::note_outside(id);
    }
    let (event, length) = path::read(path)?;
    match cgroups::owner(parent) {
        None if kernel::is_of_node_user() => cgroups::track(id, role, id),
        None => return None,
        Some(_) if kernel::is_of_node_user() && cgroups::track_container(id, parent.id()?) => {}
        // This is no loss, because a loss makes the server read all cgroups and containers.
        Some(_) if length >= PATH_BYTES => {
            count(|counters| &mut counters.over_share);
            return None;
        }
        Some(owner) => cgroups::admit_nested_event(owner)?,
    }
    report_path(event, length, id)?;
    debug!(ctx, "cgroup {} created", id);
    Some(())
}

/// `cgroup_rmdir(struct cgroup *cgrp, const char *path)`
///
/// `cgroup_release` would be too late: it waits for the last reference, which the memory controller can keep
/// for an unlimited time.
#[raw_tracepoint(tracepoint = "cgroup_rmdir")]
fn pods_rmdir(ctx: RawTracePointContext) -> Option<()> {
    let cgroup = Cgroup::of_cgroup2(ctx.arg(0))?;
    let id = cgroup.id()?;
    // These calls fail for cgroups without an entry.
    let _ = CGROUPS.remove(id);
    let _ = LARGE_CGROUPS.remove(id);
    if !cgroups::untrack(id) {
        cgroups::admit_nested_event(cgroups::owner(cgroup)?)?;
    }
    report(EventKind::CgroupReleased, id, 0, 0);
    debug!(&ctx, "cgroup {} removed", id);
    Some(())
}

/// `cgroup_notify_populated(struct cgroup *cgrp, const char *path, int val)`
#[raw_tracepoint(tracepoint = "cgroup_notify_populated")]
fn pods_populated(ctx: RawTracePointContext) -> Option<()> {
    let id = Cgroup::of_cgroup2(ctx.arg(0))?.id()?;
    cgroups::entry(id)?;
    let value = u32::from(ctx.arg::<u32>(2) != 0);
    report(EventKind::CgroupPopulated, id, 0, value);
    debug!(&ctx, "cgroup {} populated {}", id, value);
    Some(())
}

/// `cgroup_attach_task(struct cgroup *dst_cgrp, const char *path, struct task_struct *task, bool
/// threadgroup)`
///
/// Fires once if a whole process is moved, with its first thread as `task`. Also fires for a thread that is
/// moved alone. Then the process itself stays in its cgroup.
#[raw_tracepoint(tracepoint = "cgroup_attach_task")]
fn pods_attach(ctx: RawTracePointContext) -> Option<()> {
    let cgroup = Cgroup::of_cgroup2(ctx.arg(0))?;
    let pid = Task(ctx.arg(2)).tgid()?;
    if ctx.arg::<u8>(3) == 0 {
        return None;
    }
    let id = match cgroups::owner(cgroup) {
        // The process stays in its container.
        Some(id) if processes::cgroup_of(pid) == Some(id) => return None,
        Some(id) => {
            processes::remove(pid);
            processes::remember(pid, id);
            id
        }
        None if processes::remove(pid) => cgroup.id()?,
        // The process was not in a pod.
        None => return None,
    };
    count_unsent(EventKind::ProcessAttached);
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
        processes::remember(pid, cgroups::owner(child.cgroup()?)?);
    }
    Some(())
}

/// `sched_process_exec(struct task_struct *p, pid_t old_pid, struct linux_binprm *bprm)`
///
/// `p` is the current task.
#[raw_tracepoint(tracepoint = "sched_process_exec")]
fn pods_exec(ctx: RawTracePointContext) -> Option<()> {
    let pid = current_tgid()?;
    // The map may have been full at the fork.
    if processes::cgroup_of(pid).is_none() {
        processes::remember(pid, cgroups::current_owner()?);
    }
    count_unsent(EventKind::ProcessExecuted);
    debug!(&ctx, "process {} executed", pid);
    Some(())
}

/// `sched_process_exit(struct task_struct *p, bool
/// group_dead)`. Older kernels do not have the second argument.
///
/// Fires for each thread. The process ends with its last thread, which is not always the first one.
#[raw_tracepoint(tracepoint = "sched_process_exit")]
fn pods_exit(ctx: RawTracePointContext) -> Option<()> {
    if !kernel::is_group_dead(&ctx)? {
        return None;
    }
    let pid = current_tgid()?;
    let known = processes::cgroup_of(pid);
    let id = match known.or_else(cgroups::current_owner) {
        Some(id) => id,
        // The first process of a privileged container can leave its pod.
        None if processes::is_first(pid) => Task::current().cgroup()?.id()?,
        None => return None,
    };
    let wait_status = Task(ctx.arg(0)).wait_status()?;
    // The server adds a first process and then reads its slot. This is the opposite order, so one side finds
    // the exit.
    processes::record_end(pid, id, wait_status);
    // If the last two threads exit at the same time on two CPUs, both can find no live thread. Only the one
    // that removes an entry reports the exit.
    let is_first = FIRSTS.remove(pid).is_ok();
    let is_repeated = known.is_some() && !processes::remove_from(pid, id);
    // This comes last, because the server's thread can preempt the task that wakes it.
    if is_first {
        report(EventKind::FirstProcessExited, id, pid, wait_status);
    }
    if is_repeated {
        return None;
    }
    count_unsent(EventKind::ProcessExited);
    debug!(&ctx, "process {} of cgroup {} exited", pid, id);
    Some(())
}

/// `mark_victim(struct task_struct *task, uid_t uid)`, or `mark_victim(int pid)` on older kernels.
#[raw_tracepoint(tracepoint = "mark_victim")]
fn pods_oom(ctx: RawTracePointContext) -> Option<()> {
    let (id, pid) = match kernel::oom_victim(&ctx) {
        Ok(task) => (cgroups::owner(task.cgroup()?)?, task.tgid()?),
        Err(pid) => (processes::cgroup_of(pid?)?, pid?),
    };
    cgroups::admit_victim(id)?;
    report(EventKind::OomKilled, id, pid, 0);
    debug!(&ctx, "process {} of cgroup {} chosen by the OOM killer", pid, id);
    Some(())
}

/// Checks the process that connected a UNIX socket, and returns a [`PeerState`]. The arguments are the
/// server's descriptor of the socket, and the ID of the tracked cgroup in or below which the server expects
/// the process.
///
/// This program is not attached. The server runs it on its own thread (`BPF_PROG_RUN`). The attribute
/// `raw_tracepoint` would drop the result.
#[unsafe(no_mangle)]
#[unsafe(link_section = "raw_tp")]
fn pods_peer(ctx: *mut core::ffi::c_void) -> u32 {
    let ctx = RawTracePointContext::new(ctx);
    let state = match Task::current().peer_of(ctx.arg(0)) {
        Some(peer) if peer.cgroup().and_then(cgroups::owner) == Some(ctx.arg(1)) => PeerState::InCgroup,
        Some(_) => PeerState::Elsewhere,
        None => PeerState::Unknown,
    };
    state as u32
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
