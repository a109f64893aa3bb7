//! Finds the main process of each container, and the pods of a network namespace, in `/proc`.
//!
//! The client reads `/proc` itself instead of asking the server: the PIDs are then those of the caller's PID namespace,
//! which `kill` and `nsenter` need, and the kernel decides which processes the caller may see.

use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use crate::access::start_ticks;
use crate::kernel::{CgroupRoot, PodPath};
use crate::pod::PodUid;

/// Maps each container ID to the PID of the oldest process in that container.
pub(super) fn main_processes() -> HashMap<String, i32> {
    let root = CgroupRoot::new("/");
    let mut oldest: HashMap<String, (u64, i32)> = HashMap::new();
    for pid in processes() {
        // Skip processes that have ended since the directory was read.
        let Ok(cgroups) = fs::read_to_string(format!("/proc/{pid}/cgroup")) else { continue };
        let container = cgroups.lines().find_map(|line| PodPath::parse(line, &root)?.container);
        let (Some(container), Some(started)) = (container, start_ticks(&pid.to_string())) else { continue };
        let process = (started, pid);
        let known = oldest.entry(container.to_owned()).or_insert(process);
        *known = process.min(*known);
    }
    oldest.into_iter().map(|(container, (_, pid))| (container, pid)).collect()
}

/// Returns the pods that have a process in a network namespace. `file` is the namespace, such as `/run/netns/NAME`.
pub(super) fn pods_in_network_namespace(file: &Path) -> io::Result<BTreeSet<PodUid>> {
    let identity = |file: &Path| file.metadata().map(|status| (status.dev(), status.ino()));
    let namespace = identity(file)?;
    let is_inside =
        |pid: &i32| identity(format!("/proc/{pid}/ns/net").as_ref()).is_ok_and(|own| own == namespace);
    let root = CgroupRoot::new("/");
    let pod = |pid| {
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        cgroups.lines().find_map(|line| PodPath::parse(line, &root)?.uid.usual_uid())
    };
    Ok(processes().filter(is_inside).filter_map(pod).collect())
}

fn processes() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
