//! Keeps the maps of the processes that run in pods, and of those that have ended.

use aya_ebpf::Global;
use aya_ebpf::bindings::BPF_NOEXIST;
use pods_api_common::{ENDED_KEEP_NANOS, EndedProcess, POD_PROCESSES, ProcessEntry};

use crate::cgroups::pod_of;
use crate::events::{add_atomically, count};
use crate::kernel::now;
use crate::maps::{ENDED, FIRSTS, POPULATION, PROCESSES};

/// A pod with more recent ends of processes takes no slot that another cgroup still needs.
const BUSY_ENDS: u32 = 256;
/// `-EEXIST`, with which a map refuses a second entry for a key.
const EXISTS: i32 = -17;

/// The number of slots in `pods_ended`, which the loader chooses.
#[unsafe(no_mangle)]
static ENDED_SLOTS: Global<u32> = Global::new(0);

/// The cgroup of a process that has an entry.
#[inline(always)]
pub fn cgroup_of(pid: u32) -> Option<u64> {
    // SAFETY: the entry is copied immediately. If the process is moved to another cgroup at the same time,
    // the copy has the old or the new ID, and both are correct.
    unsafe { PROCESSES.get(pid) }.map(|entry| entry.cgroup_id)
}

/// Adds a process that has no entry, unless its pod has too many.
#[inline(always)]
pub fn remember(pid: u32, cgroup_id: u64) {
    let Some(pod) = pod_of(cgroup_id) else { return };
    if pod.processes >= POD_PROCESSES.into() {
        return count(|counters| &mut counters.over_share);
    }
    match PROCESSES.insert(pid, ProcessEntry { cgroup_id }, BPF_NOEXIST.into()) {
        Ok(()) => {
            pod.processes += 1;
            change_population(1);
        }
        // Another program or the server was faster.
        Err(EXISTS) => {}
        Err(_) => count(|counters| &mut counters.processes_full),
    }
}

/// Removes the entry of a process. Returns whether it had one.
#[inline(always)]
pub fn remove(pid: u32) -> bool {
    // A lookup is cheaper than a removal, because it takes no lock.
    cgroup_of(pid).is_some_and(|cgroup_id| remove_from(pid, cgroup_id))
}

/// Like [`remove`], if the cgroup of the entry is known.
#[inline(always)]
pub fn remove_from(pid: u32, cgroup_id: u64) -> bool {
    if PROCESSES.remove(pid).is_err() {
        return false;
    }
    change_population(-1);
    if let Some(pod) = pod_of(cgroup_id) {
        pod.processes = pod.processes.saturating_sub(1);
    }
    true
}

#[inline(always)]
fn change_population(amount: i64) {
    if let Some(population) = POPULATION.get_ptr_mut(0) {
        // SAFETY: the map exists as long as the program, and all programs change the number atomically.
        add_atomically(unsafe { &mut *population }, amount);
    }
}

/// Whether the runtime has named this process as the first one of a container.
#[inline(always)]
pub fn is_first(pid: u32) -> bool {
    FIRSTS.get_ptr(pid).is_some()
}

/// Records how a process has ended.
#[inline(always)]
pub fn record_end(pid: u32, cgroup_id: u64, wait_status: u32) {
    let Some(slot) = slot_of(pid) else { return };
    let now = now();
    let ends = pod_of(cgroup_id).and_then(|pod| pod.ends.add(now, u32::MAX)).unwrap_or(0);
    let is_needed = slot.pid != 0 && slot.cgroup_id != cgroup_id && now < slot.ended_at + ENDED_KEEP_NANOS;
    if ends > BUSY_ENDS && is_needed && !is_first(pid) {
        return count(|counters| &mut counters.over_share);
    }
    *slot = EndedProcess::new(pid, cgroup_id, wait_status, now);
}

/// Removes what is known of an earlier process with the ID that a new task has got.
#[inline(always)]
pub fn forget(pid: u32) {
    // An entry remains only if its exit was missed.
    if remove(pid) {
        let _ = FIRSTS.remove(pid);
    }
    if let Some(slot) = slot_of(pid).filter(|slot| slot.pid == pid) {
        slot.pid = 0;
    }
}

#[inline(always)]
fn slot_of(pid: u32) -> Option<&'static mut EndedProcess> {
    // SAFETY: the map exists as long as the program. Readers detect a concurrent write, and all bytes are
    // valid.
    ENDED.get_ptr_mut(pid.checked_rem(ENDED_SLOTS.load())?).map(|slot| unsafe { &mut *slot })
}
