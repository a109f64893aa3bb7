//! Keeps the map of tracked cgroups, and finds the one that another cgroup belongs to.
//!
//! A container can create any number of cgroups below its own, as any user. They get no entries, so they
//! cannot fill the map. What happens in them counts for the container.

use aya_ebpf::helpers::generated::bpf_get_current_cgroup_id;
use pods_api_common::{OUTSIDE_SLOTS, POD_CONTAINERS, RecentCount, Role, TrackedCgroup};

use crate::events::count;
use crate::kernel::{Cgroup, Task, now};
use crate::maps::{OUTSIDE, TRACKED};

/// The most cgroups that [`owner`] looks at.
pub const MAX_DEPTH: u32 = 32;
/// The events of cgroups below containers that one pod can cause at once. systemd creates about 50 when it
/// starts.
const NESTED_EVENTS: u32 = 256;
/// The victims of the OOM killer that one container can report at once. Each makes the server ask the
/// runtime.
const VICTIMS: u32 = 4;

/// The entry of a tracked cgroup.
#[inline(always)]
pub fn entry(id: u64) -> Option<&'static mut TrackedCgroup> {
    // SAFETY: the map is preallocated and exists as long as the program. Other CPUs can write the counts at
    // the same time, but all values are valid.
    TRACKED.get_ptr_mut(id).map(|entry| unsafe { &mut *entry })
}

/// The entry with the counts of a tracked cgroup's pod.
#[inline(always)]
pub fn pod_of(id: u64) -> Option<&'static mut TrackedCgroup> {
    entry(entry(id)?.pod)
}

/// The ID of the container or pod that a cgroup is, or is below.
#[inline(always)]
pub fn owner(mut cgroup: Cgroup) -> Option<u64> {
    for _ in 0..MAX_DEPTH {
        // The root is no pod.
        let parent = cgroup.parent()?;
        let id = cgroup.id()?;
        if let Some(entry) = entry(id) {
            return (!entry.is(Role::AbovePods)).then_some(id);
        }
        cgroup = parent;
    }
    None
}

/// The [`owner`] of the current task's cgroup.
#[inline(always)]
pub fn current_owner() -> Option<u64> {
    // SAFETY: the helper takes nothing and cannot fail.
    let id = unsafe { bpf_get_current_cgroup_id() };
    match entry(id) {
        Some(entry) => (!entry.is(Role::AbovePods)).then_some(id),
        None => owner(Task::current().cgroup()?.parent()?),
    }
}

/// Adds a cgroup.
#[inline(always)]
pub fn track(id: u64, role: Role, pod: u64) {
    if TRACKED.insert(id, TrackedCgroup::new(role, pod), 0).is_err() {
        count(|counters| &mut counters.tracked_full);
    }
}

/// Records that a new cgroup belongs to no pod.
#[inline(always)]
pub fn note_outside(id: u64) -> Option<()> {
    OUTSIDE.set((id % u64::from(OUTSIDE_SLOTS)) as u32, id, 0).ok()
}

/// Adds a cgroup if its parent is a pod with room for another container. Returns whether it is.
#[inline(always)]
pub fn track_container(id: u64, parent: u64) -> bool {
    let Some(pod) = entry(parent).filter(|pod| pod.is(Role::Pod) && pod.containers < POD_CONTAINERS) else {
        return false;
    };
    pod.containers += 1;
    track(id, Role::Container, parent);
    true
}

/// Removes a cgroup. Returns whether it was tracked.
#[inline(always)]
pub fn untrack(id: u64) -> bool {
    if let Some(pod) = pod_of(id) {
        pod.containers = pod.containers.saturating_sub(1);
    }
    TRACKED.remove(id).is_ok()
}

/// Counts an event of a cgroup below `owner`. `None` if the pod has caused too many.
#[inline(always)]
pub fn admit_nested_event(owner: u64) -> Option<()> {
    admit(&mut pod_of(owner)?.nested_events, NESTED_EVENTS)
}

/// Counts a victim of the OOM killer. `None` if the container has had too many.
#[inline(always)]
pub fn admit_victim(owner: u64) -> Option<()> {
    admit(&mut entry(owner)?.victims, VICTIMS)
}

#[inline(always)]
fn admit(recent: &mut RecentCount, limit: u32) -> Option<()> {
    let added = recent.add(now(), limit);
    if added.is_none() {
        count(|counters| &mut counters.over_share);
        return None;
    }
    Some(())
}
