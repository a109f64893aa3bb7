//! Adds the existing cgroups and processes of pods to the maps of the eBPF programs, so that the programs also report
//! the end of containers that were started before the server.
//!
//! Runs once, after the programs are attached.

use std::collections::HashSet;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use aya::maps::{HashMap, MapData};
use pods_api_common::{POD_CONTAINERS, POD_PROCESSES, ProcessEntry, Role, TrackedCgroup};

use super::processes::exists;
use super::scan::{Directory, children, descendants, first_children};
use super::scope::NodeScope;
use crate::pod::Pid;

/// The maximum depth of the search for pods.
const MAX_DEPTH: usize = 16;
/// `BPF_NOEXIST`. Keeps the entries that the programs have written since they were attached, which are newer.
const ONLY_NEW: u64 = 1;

/// The result of [`fill`].
#[derive(Default)]
pub(super) struct Seeded {
    /// The IDs of the cgroups that were found, also below containers.
    pub(super) cgroups: HashSet<u64>,
    /// The number of processes that were added.
    pub(super) new_processes: usize,
}

/// Adds the entries, by the same rules as the programs.
///
/// Ignores errors. They mean that a cgroup was removed, that the programs have already added an entry, or that the map
/// is full.
pub(super) fn fill(
    scope: &NodeScope,
    tracked: &mut HashMap<MapData, u64, TrackedCgroup>,
    processes: &mut HashMap<MapData, u32, ProcessEntry>,
) -> Seeded {
    let mut seeded = Seeded::default();
    let Ok(root) = Directory::at(scope.root.clone()) else { return seeded };

    walk(&root, scope, 0, &mut |cgroup, role| {
        let id = cgroup.id.0;
        let _ = tracked.insert(id, TrackedCgroup::new(role, id), ONLY_NEW);
        seeded.cgroups.insert(id);
        if role == Role::Pod {
            add_contents_of_pod(cgroup, tracked, processes, &mut seeded);
        }
    });
    seeded
}

/// Adds the containers of a pod to `tracked`, and its processes to `processes`, up to the pod's shares. A
/// process in a cgroup below that of a container is added as one of the container.
fn add_contents_of_pod(
    pod: &Directory,
    tracked: &mut HashMap<MapData, u64, TrackedCgroup>,
    processes: &mut HashMap<MapData, u32, ProcessEntry>,
    seeded: &mut Seeded,
) {
    let share = POD_PROCESSES as usize;
    let mut added = add_processes(processes, pod, pod.id.0, share);

    for container in first_children(&pod.path, POD_CONTAINERS as usize).unwrap_or_default() {
        // This replaces an entry: if the container is new and its pod had no entry yet, the programs have
        // taken it for a pod.
        let _ = tracked.insert(container.id.0, TrackedCgroup::new(Role::Container, pod.id.0), 0);

        let nested = descendants(&container.path).unwrap_or_default();
        for cgroup in std::iter::once(&container).chain(&nested) {
            seeded.cgroups.insert(cgroup.id.0);
            added += add_processes(processes, cgroup, container.id.0, share - added);
        }
    }
    seeded.new_processes += added;
}

/// Adds up to `limit` processes of a cgroup, as those of the tracked cgroup `owner`. Returns their number.
fn add_processes(
    processes: &mut HashMap<MapData, u32, ProcessEntry>,
    cgroup: &Directory,
    owner: u64,
    limit: usize,
) -> usize {
    let members = fs::read_to_string(cgroup.path.join("cgroup.procs")).unwrap_or_default();
    let pids = members.lines().filter_map(|line| line.parse::<u32>().ok()).filter(|pid| *pid != 0);

    let mut added = 0;
    for pid in pids.take(limit) {
        if processes.insert(pid, ProcessEntry { cgroup_id: owner }, ONLY_NEW).is_err() {
            continue;
        }
        // A process can exit before it has its entry, which is then removed here. If it exits later, the
        // programs remove the entry and count that, so it must count as added.
        let is_alive = Pid::new(pid.cast_signed()).is_some_and(exists);
        if !is_alive && processes.remove(&pid).is_ok() {
            continue;
        }
        added += 1;
    }
    added
}

/// Calls `found` for each cgroup in or below `directory` from `kubepods` down to the pods.
fn walk(directory: &Directory, scope: &NodeScope, depth: usize, found: &mut dyn FnMut(&Directory, Role)) {
    let above_root = scope.root.parent().map_or(0, |parent| parent.as_os_str().len());
    let path_from_root = &directory.path.as_os_str().as_bytes()[above_root..];
    let role = Role::of_path(path_from_root);
    if let Some(role) = role {
        found(directory, role);
    }

    // The owner of a cgroup can create others in it.
    let is_of_node = scope.user.controls(directory.owner);
    if role == Some(Role::Pod) || depth > MAX_DEPTH || !is_of_node {
        return;
    }
    for child in children(&directory.path).unwrap_or_default() {
        walk(&child, scope, depth + 1, found);
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup_path::CgroupRoot;
    use super::super::hierarchy::Hierarchy;
    use super::*;

    #[test]
    fn cgroups_from_kubepods_to_the_pods_are_found() {
        let root = tempfile::tempdir().unwrap();
        for path in ["system.slice/ssh.service", "kubelet.slice/kubelet-kubepods.slice/pod1/c1", "kubepods"] {
            fs::create_dir_all(root.path().join(path)).unwrap();
        }
        let hierarchy = Hierarchy { mount: root.path().to_owned(), mounted_path: String::new(), is_v2: true };
        let scope = NodeScope::read(&hierarchy, &CgroupRoot::default()).unwrap();
        let mut names = Vec::new();
        walk(&Directory::at(scope.root.clone()).unwrap(), &scope, 0, &mut |found, _| {
            names.push(found.path.file_name().unwrap().to_string_lossy().into_owned());
        });
        names.sort();
        assert_eq!(names, ["kubelet-kubepods.slice", "kubepods", "pod1"]);
    }
}
