//! Finds the first process of a container in its cgroups, and reads its namespaces.
//!
//! The runtime names that process only later, and the server asks it only with eBPF. The last read proves
//! that the process still runs, so a reused PID cannot give the facts of another process.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use procfs::process::{Process, Stat, StatFlags};
use rustix::thread::CapabilitySet;

use crate::pod::Pid;

/// The most processes that one search reads.
const MAX_PROCESSES: usize = 4096;
const NAMESPACES: [&str; 3] = ["mnt", "net", "pid"];

/// The oldest process of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstProcess {
    pub pid: Pid,
    /// In clock ticks since the boot. With the PID, it identifies the process.
    pub started: u64,
    /// The inodes of its mount, network and PID namespace. 0 for one of the node, and for one that cannot be
    /// read.
    pub namespaces: [u64; 3],
}

impl FirstProcess {
    /// Finds the first process of a container, given the directories of its cgroups. Returns `None` if there
    /// is no such process, or if the runtime is still preparing it.
    pub fn find(cgroups: &[PathBuf]) -> Option<Self> {
        let pids = members(cgroups);
        let opened = pids.iter().filter_map(|pid| Process::new(*pid).ok());
        let with_stat = opened.filter_map(|process| Some((process.stat().ok()?, process)));
        // The first process is the oldest one whose parent is not in the container.
        let (stat, process) = with_stat
            .filter(|(stat, _)| !pids.contains(&stat.ppid))
            .min_by_key(|(stat, _)| stat.starttime)?;

        // The kernel sets this flag at `fork`, and clears it at `exec`.
        let has_executed = stat.flags & StatFlags::PF_FORKNOEXEC.bits() == 0;
        if !has_executed {
            return None;
        }
        // Another process may have got this PID before `/proc/PID` was opened. So check again that the PID is
        // in the container.
        if !members(cgroups).contains(&stat.pid) {
            return None;
        }
        Self::read(&process, &stat)
    }

    /// Reads the namespaces again, because a privileged process can change them. `None` if the process has
    /// ended.
    pub fn read_again(&self) -> Option<Self> {
        let namespaces = NAMESPACES.map(|kind| namespace_of(self.pid.as_raw(), kind));

        let process = Process::new(self.pid.as_raw()).ok()?;
        let stat = process.stat().ok()?;
        let is_same_process = stat.starttime == self.started;
        if !is_same_process || !is_running(&stat) {
            return None;
        }

        if namespaces == self.namespaces.map(Some) { Some(*self) } else { Self::read(&process, &stat) }
    }

    /// Whether the process is still in its mount and network namespace. It cannot leave its PID namespace.
    pub fn has_stayed(&self) -> bool {
        let is_still_in =
            |kind: &str, inode: u64| inode == 0 || namespace_of(self.pid.as_raw(), kind) == Some(inode);
        let [mount, network, _] = self.namespaces;
        is_still_in("mnt", mount) && is_still_in("net", network)
    }

    /// Whether the process can get the capability to change its namespaces. Others need a new user namespace
    /// for that.
    pub fn is_privileged(&self) -> bool {
        let Ok(status) = Process::new(self.pid.as_raw()).and_then(|process| process.status()) else {
            return false;
        };
        status.capbnd.is_none_or(|bounding_set| bounding_set & CapabilitySet::SYS_ADMIN.bits() != 0)
    }

    /// Reads the namespaces of a process. `None` if it has ended.
    pub fn read(process: &Process, stat: &Stat) -> Option<Self> {
        let namespaces = NAMESPACES.map(|kind| own_namespace(stat, kind).unwrap_or(0));

        // This goes through the open directory of the process, so it fails if the PID has been reused.
        let stat_after = process.stat().ok()?;
        if !is_running(&stat_after) {
            return None;
        }
        Some(Self { pid: Pid::new(stat.pid)?, started: stat.starttime, namespaces })
    }
}

/// Returns the inode of a namespace of a process. `None` for one of the node, and if it cannot be read.
fn own_namespace(stat: &Stat, kind: &str) -> Option<u64> {
    let own = namespace_of(stat.pid, kind)?;
    // The parent belongs to the runtime, which can have other namespaces than the first process of the node.
    // A security module can hide the latter.
    let of_runtime = namespace_of(stat.ppid, kind)?;
    let is_of_node = own == of_runtime || namespace_of(1, kind) == Some(own);
    if is_of_node { None } else { Some(own) }
}

/// Whether a process has a thread that has not ended. The first thread can end before the others.
fn is_running(stat: &Stat) -> bool {
    stat.state != 'Z' || stat.num_threads > 1
}

/// Reads the inode from a link such as `net:[4026531840]`. To follow the link, the kernel would create a
/// file.
fn namespace_of(pid: i32, kind: &str) -> Option<u64> {
    let link = fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok()?;
    let (_, inode) = link.to_str()?.strip_suffix(']')?.split_once('[')?;
    inode.parse().ok()
}

/// Returns the PIDs in these cgroups, up to [`MAX_PROCESSES`].
fn members(cgroups: &[PathBuf]) -> BTreeSet<i32> {
    let lists: String =
        cgroups.iter().filter_map(|cgroup| fs::read_to_string(cgroup.join("cgroup.procs")).ok()).collect();
    lists.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid != 0).take(MAX_PROCESSES).collect()
}
