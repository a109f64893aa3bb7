//! Keeps the maps of the processes that run in pods, and of those that have ended.

use aya_ebpf::helpers::generated::bpf_ktime_get_ns;
use pods_api_common::{ENDED_SLOTS, EndedProcess, ProcessEntry};

use crate::events::count;
use crate::maps::{ENDED, PROCESSES};

/// The cgroup of a process that has an entry.
#[inline(always)]
pub fn cgroup_of(pid: u32) -> Option<u64> {
    // SAFETY: the entry is copied immediately. If the process is moved to another cgroup at the same time, the copy has
    // the old or the new ID, and both are correct.
    unsafe { PROCESSES.get(pid) }.map(|entry| entry.cgroup_id)
}

/// Adds a process, or changes its cgroup.
#[inline(always)]
pub fn remember(pid: u32, cgroup_id: u64) {
    if PROCESSES.insert(pid, ProcessEntry { cgroup_id }, 0).is_err() {
        count(|counters| &mut counters.processes_full);
    }
}

/// Records how a process has ended.
#[inline(always)]
pub fn record_end(pid: u32, cgroup_id: u64, wait_status: u32) {
    // SAFETY: the helper takes nothing and cannot fail.
    let now = unsafe { bpf_ktime_get_ns() };
    if let Some(slot) = ENDED.get_ptr_mut(pid % ENDED_SLOTS) {
        // SAFETY: the map exists as long as the program. Readers detect a concurrent write, and all bytes are valid.
        unsafe { *slot = EndedProcess::new(pid, cgroup_id, wait_status, now) };
    }
}

/// Removes what is known of an earlier process with the ID that a new task has got.
#[inline(always)]
pub fn forget(pid: u32) {
    // An entry remains only if its exit was missed. A lookup is cheaper than a removal, because it takes no lock.
    if cgroup_of(pid).is_some() {
        let _ = PROCESSES.remove(pid);
    }
    if let Some(slot) = ENDED.get_ptr_mut(pid % ENDED_SLOTS) {
        // SAFETY: as in `record_end`.
        let slot = unsafe { &mut *slot };
        if slot.pid == pid {
            slot.pid = 0;
        }
    }
}
