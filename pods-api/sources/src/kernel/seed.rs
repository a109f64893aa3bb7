//! Adds the existing cgroups and processes of pods to the maps of the eBPF programs, so that the programs
//! also report the end of containers that were started before the server.
//!
//! Runs once, after the programs are attached.

use std::collections::HashSet;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use aya::maps::{HashMap, MapData};
use pods_api_common::{POD_CONTAINERS, POD_PROCESSES, ProcessEntry, Role, TrackedCgroup};
use pods_api_core::pod::Pid;

use super::processes::exists;
use super::scan::{Directory, children, descendants, first_children};
use super::scope::NodeScope;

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

/// Adds the existing cgroups and processes of pods to the maps `tracked` and `processes` of the eBPF
/// programs. These add only what appears after they were attached, by the same rules. Returns the cgroups
/// that were found, and the number of added processes.
///
/// Ignores errors. They mean that a cgroup was removed, that the programs have already added an entry, or
/// that the map is full.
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

/// Adds the cgroups of a pod's containers to the eBPF map `tracked`, and the pod's processes to the map
/// `processes`, up to the limits for one pod. Records in `seeded` what it has found.
///
/// A process in a cgroup below that of a container is added as a process of the container.
fn add_contents_of_pod(
    pod: &Directory,
    tracked: &mut HashMap<MapData, u64, TrackedCgroup>,
    processes: &mut HashMap<MapData, u32, ProcessEntry>,
    seeded: &mut Seeded,
) {
    let share = POD_PROCESSES as usize;
    let mut added = add_processes(processes, pod, pod.id.0, share);

    for container in first_children(&pod.path, POD_CONTAINERS as usize).unwrap_or_default() {
        // The flags 0 let this overwrite an entry. Suppose that the container was created after the eBPF
        // programs were attached, but before its pod had an entry. Then the programs have taken its cgroup
        // for that of a pod.
        let _ = tracked.insert(container.id.0, TrackedCgroup::new(Role::Container, pod.id.0), 0);

        let nested = descendants(&container.path).unwrap_or_default();
        for cgroup in std::iter::once(&container).chain(&nested) {
            seeded.cgroups.insert(cgroup.id.0);
            added += add_processes(processes, cgroup, container.id.0, share - added);
        }
    }
    seeded.new_processes += added;
}

/// Adds up to `limit` processes of a cgroup to the eBPF map `processes`. Their entries name `owner`, the
/// cgroup ID of their container or pod. Returns the number of added entries.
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
        // If the process has exited before the insertion, the eBPF programs will never remove its entry, so
        // remove it here. If that fails, the process has exited after the insertion, and the programs have
        // removed the entry. They have counted that removal, so the entry must count as added.
        let is_alive = Pid::new(pid.cast_signed()).is_some_and(exists);
        if !is_alive && processes.remove(&pid).is_ok() {
            continue;
        }
        added += 1;
    }
    added
}

/// Calls `found` for `kubepods`, the cgroups of pods and those in between, as far as they are `directory` or
/// below it. Does not descend into pods. `depth` is the depth of the recursion.
fn walk(directory: &Directory, scope: &NodeScope, depth: usize, found: &mut dyn FnMut(&Directory, Role)) {
    // The role of a cgroup depends on its path, beginning with the last component of the cgroup root. A
    // cgroup outside of `kubepods` has none.
    let above_root = scope.root.parent().map_or(0, |parent| parent.as_os_str().len());
    let path_from_root = &directory.path.as_os_str().as_bytes()[above_root..];
    let role = Role::of_path(path_from_root);
    if let Some(role) = role {
        found(directory, role);
    }

    // Only root and the user who runs the node are trusted. Another owner could create cgroups with any name.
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
    use pods_api_core::cgroup::path::CgroupRoot;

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
