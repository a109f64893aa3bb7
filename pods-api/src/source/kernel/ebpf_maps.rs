//! Writes the map `pods_cgroups`, from which other programs read the pod of a cgroup (docs/bpf-map.md), and the maps
//! that only the eBPF programs read. Used on the `kernel` thread.

use std::sync::Arc;

use aya::maps::{HashMap, MapData};
use pods_api_common::{CgroupEntry, ProcessEntry};
use tracing::warn;

use super::event::{CgroupMap, CgroupOwner};
use super::status::EbpfStatus;
use crate::pod::{CgroupId, Pid};

/// The maps of the eBPF programs that the server writes.
pub struct EbpfMaps {
    pub(super) cgroups: HashMap<MapData, u64, CgroupEntry>,
    pub(super) tracked: HashMap<MapData, u64, u32>,
    pub(super) processes: HashMap<MapData, u32, ProcessEntry>,
    pub(super) status: Arc<EbpfStatus>,
    /// Whether the last write failed. Only the first failure in a row is logged.
    pub(super) is_failing: bool,
}

impl CgroupMap for EbpfMaps {
    fn put(&mut self, id: CgroupId, owner: &CgroupOwner) -> bool {
        let container = owner.container.as_ref().map(|container| container.as_str());
        let name = owner.name.as_ref().map(|(namespace, name)| (namespace.as_str(), name.as_str()));
        let result = match CgroupEntry::new(owner.pod.as_str(), container, name) {
            // After a restart of the server, the map can have the name before a source reports it.
            Ok(entry) if self.cgroups.get(&id.0, 0).is_ok_and(|known| known.is_with_name(&entry)) => Ok(()),
            Ok(entry) => self.cgroups.insert(id.0, entry, 0),
            Err(too_long) => {
                // Do not report a failure to the caller, because a retry cannot succeed.
                self.status.count_map_failure();
                warn!(cgroup = id.0, "the {} of a cgroup is too long for the map of cgroups", too_long.0);
                Ok(())
            }
        };
        // The programs have already added this entry when the cgroup was created, unless their map was full.
        let Err(error) = self.tracked.insert(id.0, 1, 0).and(result) else {
            self.is_failing = false;
            return true;
        };
        self.status.count_map_failure();
        if !std::mem::replace(&mut self.is_failing, true) {
            warn!(cgroup = id.0, %error, "cannot add a cgroup to the maps of the eBPF programs; retrying");
        }
        false
    }

    fn remove(&mut self, id: CgroupId) {
        // These calls fail if the programs have already removed the entries.
        let _ = self.cgroups.remove(&id.0);
        let _ = self.tracked.remove(&id.0);
    }

    fn sweep_processes(&mut self, is_alive: &dyn Fn(Pid) -> bool) {
        let is_gone = |number: &u32| {
            i32::try_from(*number).ok().and_then(Pid::new).is_none_or(|process| !is_alive(process))
        };
        // Collect the PIDs first, because removing an entry can restart the iteration. If a PID is reused in between,
        // the new process loses its entry. The programs still report its exit, because they check its cgroup, too.
        let gone: Vec<_> = self.processes.keys().filter_map(Result::ok).filter(is_gone).collect();
        for number in gone {
            let _ = self.processes.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup_path::CgroupRoot;
    use super::super::load::{DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, load};
    use super::super::object::embedded;
    use super::*;
    use crate::testing::cannot_run;

    #[test]
    fn entries_of_exited_processes_are_removed() {
        if embedded().is_none() || !rustix::process::geteuid().is_root() {
            return cannot_run("not root, or built without eBPF");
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
            map.processes.insert(number, ProcessEntry { cgroup_id: 1 }, 0).unwrap();
        }
        map.sweep_processes(&|process| process.as_raw() != first as i32 + 7);
        let left = |number| map.processes.get(&number, 0).is_ok();
        assert_eq!((first..first + 1000).filter(|number| !left(*number)).collect::<Vec<_>>(), [first + 7]);
        map.sweep_processes(&|process| process.as_raw() < first as i32);
        assert!(!map.processes.keys().any(|number| number.is_ok_and(|number| number >= first)));
    }
}
