//! Finds the main process of each container in `/proc`.
//!
//! The client reads `/proc` itself instead of asking the server: the PIDs are then those of the caller's PID namespace,
//! which `kill` and `nsenter` need, and the kernel decides which processes the caller may see.

use std::collections::HashMap;
use std::fs;

use crate::access::start_ticks;
use crate::kernel::{CgroupRoot, PodPath};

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

/// Returns the IDs of all processes that the caller can see.
pub(super) fn processes() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
