//! Finds the running containers in `/proc`, for a caller that cannot use the server's stream of containers.

use std::collections::HashMap;
use std::fs;

use pods_api_proto::podsapi::v1::Container;
use procfs::process::Process;

use crate::source::kernel::{CgroupRoot, FirstProcess, PodPath};

/// Returns each container whose processes the caller can see, with the PID and the namespaces of the oldest one.
pub(super) fn visible_containers() -> Vec<Container> {
    let processes = procfs::process::all_processes().into_iter().flatten().flatten();
    let mut found: Vec<_> = processes.filter_map(|process| container_of(&process)).collect();
    found.sort_by_key(|(started, container)| (*started, container.pid));
    let mut oldest = HashMap::new();
    for (_, container) in found {
        oldest.entry(container.id.clone()).or_insert(container);
    }
    oldest.into_values().collect()
}

/// Describes the container of a process as if that were its first one. Also returns when the process has started.
fn container_of(process: &Process) -> Option<(u64, Container)> {
    let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).ok()?;
    let mut paths = cgroups.lines().filter_map(|line| PodPath::parse(line, &CgroupRoot::new("/")));
    let (id, uid) = paths.find_map(|path| Some((path.container?, path.uid.usual_uid())))?;
    let first = FirstProcess::read(process, &process.stat().ok()?)?;
    let mut container = Container::default();
    (container.id, container.pid) = (id.to_owned(), process.pid);
    if let Some(uid) = uid {
        container.pod_uid = uid.to_string();
        [container.mount_namespace, container.network_namespace, container.pid_namespace] = first.namespaces;
    }
    Some((first.started, container))
}
