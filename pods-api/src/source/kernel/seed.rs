//! Adds the existing cgroups and processes of pods to the maps of the eBPF programs, so that the programs also report
//! the end of containers that were started before the server.
//!
//! Runs once, after the programs are attached.

use std::fs;
use std::path::Path;

use aya::maps::{HashMap, MapData};
use pods_api_common::{CgroupEntry, ProcessEntry};

use super::cgroup_path::KUBEPODS;
use super::hierarchy::Hierarchy;
use super::node_user::NodeUser;
use super::scan::{Directory, children};
use super::thread::is_in_initial_pid_namespace;

/// The maximum depth of the search.
const MAX_DEPTH: usize = 16;

/// Adds the entries, and returns the number of new cgroups and processes. Like the programs, ignores cgroups that other
/// users than root and the node's user create. `tracked` is a set, whose values are always 1.
///
/// Ignores errors. They mean that a cgroup was removed, that the programs have already added an entry, or that the map
/// is full.
pub(super) fn fill(
    hierarchy: &Hierarchy,
    node_user: NodeUser,
    tracked: &mut HashMap<MapData, u64, u32>,
    processes: &mut HashMap<MapData, u32, ProcessEntry>,
) -> (usize, usize) {
    let (mut new_cgroups, mut new_processes) = (0, 0);
    // In another PID namespace, the PIDs in `cgroup.procs` differ from those in the map.
    let has_initial_pids = is_in_initial_pid_namespace();
    walk(&hierarchy.mount, node_user, false, 0, &mut |cgroup| {
        // BPF_NOEXIST. Keeps the entries that the programs have written since they were attached, which are newer.
        const ONLY_NEW: u64 = 1;
        let id = cgroup.id.0;
        new_cgroups += usize::from(tracked.insert(id, 1, ONLY_NEW).is_ok());
        if !has_initial_pids {
            return;
        }
        let members = fs::read_to_string(cgroup.path.join("cgroup.procs")).unwrap_or_default();
        for pid in members.lines().filter_map(|line| line.parse::<u32>().ok()) {
            if processes.insert(pid, ProcessEntry { cgroup_id: id }, ONLY_NEW).is_err() {
                continue;
            }
            if Path::new(&format!("/proc/{pid}")).exists() {
                new_processes += 1;
            } else {
                // The process exited before it had an entry, so the programs have not removed it.
                let _ = processes.remove(&pid);
            }
        }
    });
    (new_cgroups, new_processes)
}

/// Removes the entries of cgroups that were removed while no server was running. `tracked` has all that exist.
pub(super) fn remove_old_entries(
    cgroups: &mut HashMap<MapData, u64, CgroupEntry>,
    tracked: &HashMap<MapData, u64, u32>,
) {
    // Collect the IDs first, because removing an entry can restart the iteration.
    let old: Vec<_> =
        cgroups.keys().filter_map(Result::ok).filter(|id| tracked.get(id, 0).is_err()).collect();
    for id in old {
        // This fails if the programs have just removed the entry.
        let _ = cgroups.remove(&id);
    }
}

/// Calls `found` for each cgroup of pods below `directory`.
fn walk(
    directory: &Path,
    node_user: NodeUser,
    is_of_pods: bool,
    depth: usize,
    found: &mut dyn FnMut(&Directory),
) {
    for child in children(directory).unwrap_or_default() {
        let name = child.path.file_name().unwrap_or_default();
        // The eBPF programs use the same rule.
        let is_of_pods = is_of_pods || name.to_string_lossy().contains(KUBEPODS);
        if is_of_pods {
            found(&child);
        }
        // The owner of a cgroup can create others in it.
        if depth < MAX_DEPTH && node_user.controls(child.owner) {
            walk(&child.path, node_user, is_of_pods, depth + 1, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup_path::CgroupRoot;
    use super::*;

    #[test]
    fn cgroups_below_kubepods_are_found() {
        let root = tempfile::tempdir().unwrap();
        for path in ["system.slice/ssh.service", "kubelet.slice/kubelet-kubepods.slice/pod1/c1", "kubepods"] {
            fs::create_dir_all(root.path().join(path)).unwrap();
        }
        let hierarchy = Hierarchy { mount: root.path().to_owned(), mounted_path: String::new(), is_v2: true };
        let node_user = NodeUser::of(&hierarchy, &CgroupRoot::default());
        let mut names = Vec::new();
        walk(root.path(), node_user, false, 0, &mut |found| {
            names.push(found.path.file_name().unwrap().to_string_lossy().into_owned());
        });
        names.sort();
        assert_eq!(names, ["c1", "kubelet-kubepods.slice", "kubepods", "pod1"]);
    }
}
