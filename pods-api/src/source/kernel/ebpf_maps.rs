//! Writes the map `pods_cgroups`, from which other programs read the pod of a cgroup (docs/bpf-map.md), and the maps
//! that only the eBPF programs read. Used on the `kernel` thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use aya::maps::{HashMap, MapData, MapError};
use pods_api_common::{CgroupEntry, ProcessEntry, Role, TrackedCgroup};
use tracing::warn;

use super::event::{CgroupMap, CgroupOwner};
use super::shared_maps::{SharedMaps, entries};
use super::status::EbpfStatus;
use crate::pod::{CgroupId, Pid};

/// `BPF_EXIST`: an update does not bring back an entry that the programs have removed.
const ONLY_EXISTING: u64 = 2;

/// The maps of the eBPF programs that the server writes.
pub struct EbpfMaps {
    pub(super) cgroups: SharedMaps,
    pub(super) tracked: HashMap<MapData, u64, TrackedCgroup>,
    pub(super) processes: HashMap<MapData, u32, ProcessEntry>,
    pub(super) status: Arc<EbpfStatus>,
    /// Whether the last write failed. Only the first failure in a row is logged.
    pub(super) is_failing: bool,
}

impl EbpfMaps {
    /// Counts and logs a failed write. Returns whether the write has succeeded.
    fn check(&mut self, id: CgroupId, result: Result<(), MapError>) -> bool {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        let Err(error) = result else { return true };
        self.status.count_map_failure();
        if !was_failing {
            warn!(cgroup = id.0, %error, "cannot add a cgroup to the maps of the eBPF programs; retrying");
        }
        false
    }
}

impl CgroupMap for EbpfMaps {
    fn put(&mut self, id: CgroupId, owner: &CgroupOwner) -> bool {
        let container = owner.container.as_ref().map(|container| container.as_str());
        let name = owner.name.as_ref().map(|(namespace, name)| (namespace.as_str(), name.as_str()));
        let result = match CgroupEntry::new(owner.pod.as_str(), container, name) {
            Ok(entry) => self.cgroups.insert(id.0, &entry),
            Err(too_long) => {
                // Do not report a failure to the caller, because a retry cannot succeed.
                self.status.count_map_failure();
                warn!(cgroup = id.0, "the {} of a cgroup is too long for the map of cgroups", too_long.0);
                Ok(())
            }
        };
        self.status.set_overflow(self.cgroups.overflow());
        self.check(id, result)
    }

    fn track(&mut self, id: CgroupId, is_container: bool) -> bool {
        if self.tracked.get(&id.0, 0).is_ok() {
            return true;
        }
        let role = if is_container { Role::Container } else { Role::Pod };
        let result = self.tracked.insert(id.0, TrackedCgroup::new(role, id.0), 0);
        self.check(id, result)
    }

    fn remove(&mut self, id: CgroupId) {
        self.cgroups.remove(id.0);
        self.status.set_overflow(self.cgroups.overflow());
        // This fails if the programs have already removed the entry.
        let _ = self.tracked.remove(&id.0);
    }

    /// Also corrects each pod's count of processes, which the programs keep without a lock.
    fn sweep_processes(&mut self, is_alive: &dyn Fn(Pid) -> bool) {
        let tracked = entries(&self.tracked);
        let mut counts = BTreeMap::<u64, u64>::new();
        for (number, entry) in entries(&self.processes) {
            if !i32::try_from(number).ok().and_then(Pid::new).is_some_and(is_alive) {
                // If the PID was just reused, the new process loses its entry. The programs still report its exit.
                let _ = self.processes.remove(&number);
            } else if let Some(cgroup) = tracked.get(&entry.cgroup_id) {
                *counts.entry(cgroup.pod).or_default() += 1;
            }
        }
        for (id, entry) in tracked {
            let processes = counts.get(&id).copied().unwrap_or(0);
            if entry.processes != processes
                && let Ok(current) = self.tracked.get(&id, 0)
            {
                let _ = self.tracked.insert(id, TrackedCgroup { processes, ..current }, ONLY_EXISTING);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup_path::CgroupRoot;
    use super::super::load::{DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, load};
    use rustix::thread::CapabilitySet;

    use super::super::object::embedded;
    use super::*;
    use crate::testing::{Need, can_run, cannot_run};

    #[test]
    fn entries_of_exited_processes_are_removed() {
        if embedded().is_none() {
            return cannot_run("built without eBPF");
        }
        if !can_run(&[Need::Capabilities(CapabilitySet::BPF | CapabilitySet::PERFMON)]) {
            return;
        }
        let config = EbpfConfig {
            mode: EbpfMode::Require,
            ring_bytes: DEFAULT_RING_BYTES,
            is_pinned: false,
            cgroup_root: CgroupRoot::default(),
        };
        let mut map = load(&config).unwrap().map;
        // Higher than any PID of the kernel.
        let first = 1 << 23;
        for number in first..first + 1000 {
            map.processes.insert(number, ProcessEntry { cgroup_id: 1 << 40 }, 0).unwrap();
        }
        assert!(map.track(CgroupId(1 << 40), false));
        map.sweep_processes(&|process| process.as_raw() != first as i32 + 7);
        assert_eq!(map.tracked.get(&(1 << 40), 0).unwrap().processes, 999);
        let left = |number| map.processes.get(&number, 0).is_ok();
        assert_eq!((first..first + 1000).filter(|number| !left(*number)).collect::<Vec<_>>(), [first + 7]);
        map.sweep_processes(&|process| process.as_raw() < first as i32);
        assert!(!map.processes.keys().any(|number| number.is_ok_and(|number| number >= first)));
    }
}
