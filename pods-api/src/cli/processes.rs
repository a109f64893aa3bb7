//! Finds the main process of each container in `/proc`.
//!
//! The client reads `/proc` itself instead of asking the server: the PIDs are then those of the caller's PID namespace,
//! which `kill` and `nsenter` need, and the kernel decides which processes the caller may see.

use std::collections::HashMap;
use std::fs;

use crate::access::start_ticks;
use crate::source::kernel::{CgroupRoot, PodPath};

/// Maps each container ID to the PID of the oldest process in that container.
pub(super) fn main_processes() -> HashMap<String, i32> {
    let mut oldest: HashMap<String, (u64, i32)> = HashMap::new();
    for pid in processes() {
        let container = find_in_cgroups(pid, |path| path.container.map(str::to_owned));
        let (Some(container), Some(started)) = (container, start_ticks(&pid.to_string())) else { continue };
        let process = (started, pid);
        let known = oldest.entry(container).or_insert(process);
        *known = process.min(*known);
    }
    oldest.into_iter().map(|(container, (_, pid))| (container, pid)).collect()
}

/// Calls `find` for each cgroup of a process that belongs to a pod, until it returns a value. Returns `None` if the
/// process has ended.
pub(super) fn find_in_cgroups<T>(pid: i32, find: impl Fn(PodPath<'_>) -> Option<T>) -> Option<T> {
    let root = CgroupRoot::new("/");
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    cgroups.lines().find_map(|line| find(PodPath::parse(line, &root)?))
}

/// Returns the IDs of all processes that the caller can see.
pub(super) fn processes() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
