//! Watches the first processes of containers, whose exits are the exits of the containers. Used on the
//! `kernel` thread.
//!
//! Only the container runtime knows which process is the first: hooks, exec probes and the runtime's own
//! helpers run in the same cgroup. [`ExitWatcher`] adds the process that the runtime names to a map, and the
//! eBPF programs then send an event with its wait status. They also keep that status in an array. So an exit
//! is found even if it came before the entry, or if its event was lost.

use std::collections::HashMap;
use std::sync::Arc;

use aya::maps::MapData;
use pods_api_common::EndedProcess;
use pods_api_core::pod::{CgroupId, ContainerId, Pid};

use super::process_cgroups::is_running;
use super::processes::{ProcessMaps, exists};
use super::status::EbpfStatus;

/// The exit of the process that the runtime has named as the first one of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstExit {
    /// The container.
    pub container: ContainerId,
    /// The cgroup of the process when the runtime named it, if that is known. A privileged process can leave
    /// it.
    pub first_cgroup: Option<CgroupId>,
    /// The last cgroup of the process.
    pub cgroup: CgroupId,
    /// The exit code, as runtimes report it.
    pub code: i32,
}

/// The first processes that have not ended yet.
pub struct ExitWatcher {
    /// The map `pods_firsts`. Its size limits that of `containers`.
    firsts: aya::maps::HashMap<MapData, u32, u32>,
    processes: Arc<ProcessMaps>,
    status: Arc<EbpfStatus>,
    containers: HashMap<Pid, WatchedContainer>,
}

/// The container of a watched process.
struct WatchedContainer {
    container: ContainerId,
    /// See [`FirstExit::first_cgroup`].
    first_cgroup: Option<CgroupId>,
}

impl ExitWatcher {
    pub(super) fn new(
        firsts: aya::maps::HashMap<MapData, u32, u32>,
        processes: Arc<ProcessMaps>,
        status: Arc<EbpfStatus>,
    ) -> Self {
        Self { firsts, processes, status, containers: HashMap::new() }
    }

    /// Watches the first process of a container. Returns its exit if it has ended already.
    ///
    /// If the map is full, the container's end is noticed when its cgroup is empty.
    pub fn watch(&mut self, container: ContainerId, pid: Pid) -> Option<FirstExit> {
        if self.firsts.insert(pid.as_raw().cast_unsigned(), 1, 0).is_err() {
            self.status.count_map_failure();
            return None;
        }
        let first_cgroup = self.processes.cgroup_of_running(pid);
        self.containers.insert(pid, WatchedContainer { container, first_cgroup });
        self.take_if_ended(pid)
    }

    /// Whether a first process that has run in this cgroup still runs, there or elsewhere.
    pub fn outlives(&self, cgroup: CgroupId) -> bool {
        // The programs remove the entry of a process before its cgroup becomes empty, unless the kernel skips
        // them.
        let runs = |pid: Pid| self.firsts.get(&pid.as_raw().cast_unsigned(), 0).is_ok() && is_running(pid);
        self.containers.iter().any(|(pid, watched)| watched.first_cgroup == Some(cgroup) && runs(*pid))
    }

    /// The number of watched processes.
    pub(super) fn count(&self) -> usize {
        self.containers.len()
    }

    /// Stops watching a process that has ended. `None` if its exit was returned before.
    pub fn take(&mut self, pid: Pid, cgroup: CgroupId, wait_status: u32) -> Option<FirstExit> {
        let WatchedContainer { container, first_cgroup } = self.containers.remove(&pid)?;
        Some(FirstExit { container, first_cgroup, cgroup, code: exit_code(wait_status) })
    }

    /// The watched processes.
    pub(super) fn processes(&self) -> Vec<Pid> {
        self.containers.keys().copied().collect()
    }

    /// Returns the exit of a process if its event was lost. Also stops watching a process that is gone
    /// without a known exit: it ran outside of pods, its slot was reused, or the kernel has skipped the
    /// program.
    pub(super) fn check(&mut self, pid: Pid) -> Option<FirstExit> {
        // Check this first, because a process fills its slot before it disappears.
        let is_gone = !exists(pid);
        let exit = self.take_if_ended(pid);
        if is_gone && self.containers.remove(&pid).is_some() {
            self.remove_entry(pid);
        }
        exit
    }

    /// Stops watching a process, and returns its exit, if the eBPF programs have recorded its end.
    fn take_if_ended(&mut self, pid: Pid) -> Option<FirstExit> {
        let first_cgroup = self.containers.get(&pid)?.first_cgroup;
        // If the kernel has skipped `pods_fork`, the slot can be that of an earlier process with this ID.
        let is_own = |end: &EndedProcess| first_cgroup.is_none_or(|first| first.0 == end.cgroup_id);
        let end = self.processes.end_of(pid).filter(is_own)?;
        self.remove_entry(pid);
        self.take(pid, CgroupId(end.cgroup_id), end.wait_status)
    }

    fn remove_entry(&mut self, pid: Pid) {
        // This fails if the programs have removed it.
        let _ = self.firsts.remove(&pid.as_raw().cast_unsigned());
    }
}

/// Converts a wait status. A signal gives 128 plus its number, as in a shell.
fn exit_code(wait_status: u32) -> i32 {
    let status = wait_status.cast_signed();
    if libc::WIFSIGNALED(status) { 128 + libc::WTERMSIG(status) } else { libc::WEXITSTATUS(status) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_status_becomes_the_code_that_runtimes_report() {
        const CORE_DUMP: u32 = 0x80;
        let codes = [0, 1 << 8, 255 << 8, 9, 15, 11 | CORE_DUMP, 64].map(exit_code);
        assert_eq!(codes, [0, 1, 255, 137, 143, 139, 192]);
    }
}
