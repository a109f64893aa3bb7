//! Removes the entries of processes whose exit the eBPF programs have missed. Used on the `kernel` thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aya::maps::{HashMap, MapData};
use pods_api_common::{MAP_ENTRIES, ProcessEntry, TrackedCgroup};

use super::status::EbpfStatus;
use crate::pod::Pid;
use crate::util::supported_node;

/// `BPF_EXIST`: an update does not bring back an entry that the programs have removed.
const ONLY_EXISTING: u64 = 2;
/// The iteration of a map starts again when the entry at its position is removed, so it needs a limit.
const MAX_STEPS: usize = 4 * supported_node::PROCESSES;

/// The maps that a sweep corrects.
pub(crate) struct ProcessSweeper {
    pub(super) tracked: HashMap<MapData, u64, TrackedCgroup>,
    pub(super) processes: HashMap<MapData, u32, ProcessEntry>,
    pub(super) status: Arc<EbpfStatus>,
}

impl ProcessSweeper {
    /// Removes the processes for which `exists` returns `false`, and corrects each pod's count of processes, which the
    /// programs keep without a lock. Calls `pause` after each small step.
    pub(super) fn sweep(&mut self, exists: &dyn Fn(Pid) -> bool, pause: &mut dyn FnMut()) {
        let exists = |number: u32| i32::try_from(number).ok().and_then(Pid::new).is_some_and(exists);
        let tracked = self.tracked.iter().take(2 * MAP_ENTRIES as usize).inspect(|_| pause());
        let tracked: BTreeMap<_, _> = tracked.filter_map(Result::ok).collect();
        let (mut seen, mut gone, mut counts) = (BTreeSet::new(), Vec::new(), BTreeMap::<u64, u64>::new());
        let processes = self.processes.iter().take(MAX_STEPS).inspect(|_| pause()).filter_map(Result::ok);
        for (number, entry) in processes.filter(|(number, _)| seen.insert(*number)) {
            if !exists(number) {
                gone.push(number);
            } else if let Some(cgroup) = tracked.get(&entry.cgroup_id) {
                *counts.entry(cgroup.pod).or_default() += 1;
            }
        }
        for number in gone {
            // If the PID was just reused, the new process loses its entry. The programs still report its exit.
            if self.processes.remove(&number).is_ok() {
                self.status.count_own_entries(-1);
            }
            pause();
        }
        for (id, entry) in tracked {
            let processes = counts.get(&id).copied().unwrap_or(0);
            if entry.processes != processes
                && let Ok(current) = self.tracked.get(&id, 0)
            {
                let _ = self.tracked.insert(id, TrackedCgroup { processes, ..current }, ONLY_EXISTING);
                pause();
            }
        }
    }
}
