//! Finds the first process of a container in its cgroups, and reads its namespaces.
//!
//! The runtime names that process only later, and the server asks it only with eBPF. All reads go through one descriptor
//! of the process's directory. They fail after its end, so a reused PID cannot give the facts of another process.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use procfs::process::{Process, Stat, StatFlags};

use crate::pod::Pid;

/// The most processes that one search reads.
const MAX_PROCESSES: usize = 4096;

/// The oldest process of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstProcess {
    pub(super) pid: Pid,
    /// In clock ticks since the boot. With the PID, it identifies the process.
    pub(crate) started: u64,
    /// The inodes of its mount, network and PID namespace. 0 for one of the node, and for one that cannot be read.
    pub(crate) namespaces: [u64; 3],
}

impl FirstProcess {
    /// Searches the directories of a container's cgroups. `None` while the runtime still prepares the process.
    pub(super) fn find(cgroups: &[PathBuf]) -> Option<Self> {
        let pids = members(cgroups);
        let processes = pids.iter().filter_map(|pid| Process::new(*pid).ok());
        let (stat, process) = processes
            .filter_map(|process| Some((process.stat().ok()?, process)))
            .filter(|(stat, _)| !pids.contains(&stat.ppid))
            .min_by_key(|(stat, _)| stat.starttime)?;
        let has_executed = stat.flags & StatFlags::PF_FORKNOEXEC.bits() == 0;
        // The PID may have been reused before its directory was opened.
        (has_executed && members(cgroups).contains(&stat.pid)).then(|| Self::read(&process, &stat))?
    }

    /// Reads the namespaces again, because a privileged process can change them. `None` if the process has ended.
    pub(super) fn read_again(&self) -> Option<Self> {
        let process = Process::new(self.pid.as_raw()).ok()?;
        Self::read(&process, &process.stat().ok().filter(|stat| stat.starttime == self.started)?)
    }

    /// Reads the namespaces of a process. `None` if it has ended.
    pub(crate) fn read(process: &Process, stat: &Stat) -> Option<Self> {
        let namespaces = ["ns/mnt", "ns/net", "ns/pid"].map(|file| {
            let own = process.open_relative(file).ok()?.metadata().ok()?.ino();
            // The parent belongs to the runtime, which can have other namespaces than the first process of the node.
            // A security module can hide the latter.
            let of = |pid| fs::metadata(format!("/proc/{pid}/{file}")).ok().map(|other| other.ino());
            (of(stat.ppid)? != own && of(1) != Some(own)).then_some(own)
        });
        // The first thread can end before the others.
        process.stat().ok().filter(|stat| stat.state != 'Z' || stat.num_threads > 1)?;
        Some(Self {
            pid: Pid::new(stat.pid)?,
            started: stat.starttime,
            namespaces: namespaces.map(Option::unwrap_or_default),
        })
    }
}

fn members(cgroups: &[PathBuf]) -> BTreeSet<i32> {
    let lists: String =
        cgroups.iter().filter_map(|cgroup| fs::read_to_string(cgroup.join("cgroup.procs")).ok()).collect();
    lists.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid != 0).take(MAX_PROCESSES).collect()
}
