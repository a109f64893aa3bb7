//! Writes the map `pods_cgroups`, from which other programs read the pod of a cgroup
//! (docs/reference/bpf-map.md), and the maps that only the eBPF programs read. Used on the `kernel` thread.

use std::sync::Arc;

use aya::maps::MapError;
use pods_api_common::{CgroupEntry, Role, TrackedCgroup};
use pods_api_core::pod::{CgroupId, Pid};
use tracing::warn;

use super::event::{CgroupMap, CgroupOwner};
use super::shared_maps::SharedMaps;
use super::status::EbpfStatus;
use super::sweep::ProcessSweeper;

/// The maps of the eBPF programs that the server writes.
pub struct EbpfMaps {
    pub(super) cgroups: SharedMaps,
    pub(super) private: ProcessSweeper,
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
    /// Writes the pod and the container of a cgroup to the maps that other eBPF programs read. Returns
    /// `false` if the write has failed, so that the caller should retry.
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
        if self.private.tracked.get(&id.0, 0).is_ok() {
            return true;
        }
        let role = if is_container { Role::Container } else { Role::Pod };
        let result = self.private.tracked.insert(id.0, TrackedCgroup::new(role, id.0), 0);
        self.check(id, result)
    }

    fn remove(&mut self, id: CgroupId) {
        self.cgroups.remove(id.0);
        self.status.set_overflow(self.cgroups.overflow());
        // This fails if the programs have already removed the entry.
        let _ = self.private.tracked.remove(&id.0);
    }

    fn sweep_processes(&mut self, is_alive: &dyn Fn(Pid) -> bool) {
        self.private.sweep(is_alive, &mut || ());
    }
}

#[cfg(test)]
mod tests {
    use pods_api_common::ProcessEntry;
    use pods_api_core::cgroup::path::CgroupRoot;
    use pods_api_testnode::{Need, can_run, cannot_run};

    use super::super::load::{DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, load};
    use rustix::thread::CapabilitySet;

    use super::super::object::embedded;
    use super::*;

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
            map.private.processes.insert(number, ProcessEntry { cgroup_id: 1 << 40 }, 0).unwrap();
        }
        assert!(map.track(CgroupId(1 << 40), false));
        map.sweep_processes(&|process| process.as_raw() != first as i32 + 7);
        assert_eq!(map.private.tracked.get(&(1 << 40), 0).unwrap().processes, 999);
        let left = |number| map.private.processes.get(&number, 0).is_ok();
        assert_eq!((first..first + 1000).filter(|number| !left(*number)).collect::<Vec<_>>(), [first + 7]);
        map.sweep_processes(&|process| process.as_raw() < first as i32);
        assert!(!map.private.processes.keys().any(|number| number.is_ok_and(|number| number >= first)));
    }
}
