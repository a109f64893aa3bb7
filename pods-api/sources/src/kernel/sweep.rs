//! Removes the entries of processes whose exit the eBPF programs have missed. Used on the `kernel` thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aya::maps::{HashMap, MapData};
use pods_api_common::{MAP_ENTRIES, ProcessEntry, TrackedCgroup};
use pods_api_core::pod::Pid;
use pods_api_core::sizing::supported_node;

use super::status::EbpfStatus;

/// `BPF_EXIST`: an update does not bring back an entry that the programs have removed.
const ONLY_EXISTING: u64 = 2;
/// The iteration of a map starts again when the entry at its position is removed, so it needs a limit.
const MAX_STEPS: usize = 4 * supported_node::PROCESSES;

/// The maps that a sweep corrects.
pub struct ProcessSweeper {
    pub(super) tracked: HashMap<MapData, u64, TrackedCgroup>,
    pub(super) processes: HashMap<MapData, u32, ProcessEntry>,
    pub(super) status: Arc<EbpfStatus>,
}

/// What a pass over the map of processes has found.
#[derive(Default)]
struct Census {
    /// The PIDs that have an entry, but no process.
    gone: Vec<u32>,
    /// The number of existing processes, by the cgroup ID of their pod.
    counts: BTreeMap<u64, u64>,
}

impl ProcessSweeper {
    /// Repairs the maps of the eBPF programs, which can miss the exit of a process.
    ///
    /// Removes the processes for which `exists` returns `false`. Then corrects each pod's count of processes,
    /// which can be wrong because the programs update it without a lock. Calls `pause` after each small step.
    pub(super) fn sweep(&mut self, exists: &dyn Fn(Pid) -> bool, pause: &mut dyn FnMut()) {
        let tracked = self.read_tracked(pause);
        let census = self.count_processes(&tracked, exists, pause);

        for number in census.gone {
            // If the PID was just reused, the new process loses its entry. The programs still report its
            // exit.
            if self.processes.remove(&number).is_ok() {
                self.status.count_own_entries(-1);
            }
            pause();
        }

        for (id, entry) in tracked {
            let processes = census.counts.get(&id).copied().unwrap_or(0);
            if entry.processes == processes {
                continue;
            }
            // Read the entry again, because the programs may have changed its other fields.
            let Ok(current) = self.tracked.get(&id, 0) else { continue };
            let _ = self.tracked.insert(id, TrackedCgroup { processes, ..current }, ONLY_EXISTING);
            pause();
        }
    }

    /// Copies the map of tracked cgroups.
    fn read_tracked(&self, pause: &mut dyn FnMut()) -> BTreeMap<u64, TrackedCgroup> {
        let mut entries = Vec::new();
        for entry in self.tracked.iter().take(2 * MAP_ENTRIES as usize) {
            pause();
            let Ok(entry) = entry else { continue };
            entries.push(entry);
        }
        BTreeMap::from_iter(entries)
    }

    /// Reads the map of processes. Finds those that are gone, and counts the others for their pods.
    fn count_processes(
        &self,
        tracked: &BTreeMap<u64, TrackedCgroup>,
        exists: &dyn Fn(Pid) -> bool,
        pause: &mut dyn FnMut(),
    ) -> Census {
        let mut census = Census::default();
        let mut seen = BTreeSet::new();
        for entry in self.processes.iter().take(MAX_STEPS) {
            pause();
            let Ok((number, process)) = entry else { continue };
            // The iteration of an eBPF map starts again if its current entry is removed, so a PID can come
            // twice.
            if !seen.insert(number) {
                continue;
            }

            let pid = i32::try_from(number).ok().and_then(Pid::new);
            if !pid.is_some_and(exists) {
                census.gone.push(number);
            } else if let Some(cgroup) = tracked.get(&process.cgroup_id) {
                *census.counts.entry(cgroup.pod).or_default() += 1;
            }
        }
        census
    }
}
