//! Finds containers and pods in `/proc`. This is the fallback for the server's stream of containers.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use pods_api_core::cgroup::first_process::FirstProcess;
use pods_api_core::cgroup::path::{CgroupRoot, PodPath};
use pods_api_proto::podsapi::v1::Container;
use procfs::process::Process;

/// Returns each container whose processes the caller can see, with the PID and the namespaces of the oldest
/// one.
pub(super) fn visible_containers() -> Vec<Container> {
    let mut found: Vec<_> = processes()
        .filter_map(|process| {
            let ids = find_in_cgroups(&process, |path| Some((path.container?.to_owned(), pod_uid(path))))?;
            Some((ids, process.stat().ok()?))
        })
        .collect();
    found.sort_by_key(|(_, stat)| (stat.starttime, stat.pid));
    let mut seen = HashSet::new();
    found.retain(|((id, _), _)| seen.insert(id.clone()));
    let containers = found.into_iter().filter_map(|((id, uid), stat)| {
        let process = Process::new(stat.pid).ok()?;
        // The PID may have been reused since the scan.
        let stat = process.stat().ok().filter(|now| now.starttime == stat.starttime)?;
        let first = FirstProcess::read(&process, &stat)?;
        let mut container = Container { id, pid: stat.pid, ..Container::default() };
        if let Some(uid) = uid {
            container.pod_uid = uid;
            [container.mount_namespace, container.network_namespace, container.pid_namespace] =
                first.namespaces;
        }
        Some(container)
    });
    containers.collect()
}

/// Returns the UIDs of the pods that have any process in a network namespace.
pub(super) fn pods_in_network_namespace(inode: u64) -> BTreeSet<String> {
    let is_inside = |process: &Process| {
        fs::metadata(format!("/proc/{}/ns/net", process.pid)).is_ok_and(|namespace| namespace.ino() == inode)
    };
    processes().filter(is_inside).filter_map(|process| find_in_cgroups(&process, pod_uid)).collect()
}

fn processes() -> impl Iterator<Item = Process> {
    procfs::process::all_processes().into_iter().flatten().flatten()
}

/// Calls `find` for each cgroup of a process that belongs to a pod, until it returns a value.
fn find_in_cgroups<T>(process: &Process, find: impl Fn(&PodPath<'_>) -> Option<T>) -> Option<T> {
    let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).ok()?;
    cgroups.lines().find_map(|line| find(&PodPath::parse(line, &CgroupRoot::new("/"))?))
}

fn pod_uid(path: &PodPath<'_>) -> Option<String> {
    path.uid.usual_uid().map(|uid| uid.to_string())
}
