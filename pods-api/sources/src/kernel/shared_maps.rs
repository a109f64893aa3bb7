//! The two maps from which other programs read the pod of a cgroup (docs/reference/bpf-map.md). Used on the
//! `kernel` thread.
//!
//! A map cannot grow, a loaded program keeps its map, and libbpf refuses a pinned map of another size than
//! the program has declared. So the server writes the same entries to a small and a large map. The pin
//! `pods_cgroups` names the small one, as in all releases, until that is full.

use std::collections::{BTreeMap, BTreeSet};

use aya::maps::{HashMap, MapData, MapError};
use pods_api_common::{CgroupEntry, MAP_ENTRIES};

type Entries = HashMap<MapData, u64, CgroupEntry>;

/// The small and the large map.
pub(super) struct SharedMaps {
    small: Entries,
    large: Entries,
    /// The cgroups that wait for room in the small map. The large one has them.
    waiting: BTreeSet<u64>,
}

impl SharedMaps {
    /// Continues with the maps of an earlier server. Removes the entries of cgroups that are gone, and copies
    /// the others to the large map, which may be new.
    pub(super) fn new(mut small: Entries, mut large: Entries, exists: impl Fn(u64) -> bool) -> Self {
        // The calls fail if the programs have just removed an entry.
        for map in [&mut small, &mut large] {
            for id in entries(map).into_keys().filter(|id| !exists(*id)) {
                let _ = map.remove(&id);
            }
        }
        for (id, entry) in entries(&small) {
            let _ = write(&mut large, id, &entry);
        }
        Self { small, large, waiting: BTreeSet::new() }
    }

    /// Writes an entry. Fails if the large map is full.
    pub(super) fn insert(&mut self, id: u64, entry: &CgroupEntry) -> Result<(), MapError> {
        write(&mut self.large, id, entry)?;
        if write(&mut self.small, id, entry).is_err() {
            self.waiting.insert(id);
        }
        Ok(())
    }

    /// Removes the entry of a cgroup from both maps.
    ///
    /// Both maps should have the same entries, but those in `self.waiting` did not fit into the small one.
    /// This copies as many of them from the large map as fit after the removal.
    pub(super) fn remove(&mut self, id: u64) {
        // These calls fail if the programs have already removed the entries.
        let _ = self.large.remove(&id);
        let _ = self.small.remove(&id);

        while let Some(&next) = self.waiting.first() {
            // A cgroup that has left the large map needs no room.
            if let Ok(entry) = self.large.get(&next, 0) {
                let is_full = write(&mut self.small, next, &entry).is_err();
                if is_full {
                    break;
                }
            }
            self.waiting.pop_first();
        }
        self.waiting.remove(&id);
    }

    /// The number of entries that the small map lacks.
    pub(super) fn overflow(&self) -> usize {
        self.waiting.len()
    }
}

/// Writes an entry, unless it lacks the name of the pod and the map has the same entry with a name.
fn write(map: &mut Entries, id: u64, entry: &CgroupEntry) -> Result<(), MapError> {
    // After a restart of the server, the map can have the name before a source reports it.
    if map.get(&id, 0).is_ok_and(|known| known.is_with_name(entry)) {
        Ok(())
    } else {
        map.insert(id, entry, 0)
    }
}

/// Reads a hash map. The result can be incomplete while entries are removed, because that restarts the
/// iteration.
fn entries<K: aya::Pod + Ord, V: aya::Pod>(map: &HashMap<MapData, K, V>) -> BTreeMap<K, V> {
    map.iter().take(2 * MAP_ENTRIES as usize).filter_map(Result::ok).collect()
}
