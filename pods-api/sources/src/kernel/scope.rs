//! The part of the machine that is this node: a cgroup subtree and a PID namespace. The eBPF programs ignore
//! the rest, so several nodes can share a kernel, as in kind.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use pods_api_common::path_hash;
use pods_api_core::access::has_proc_of_this_namespace;
use pods_api_core::cgroup::path::{CgroupRoot, PodPath};

use super::hierarchy::Hierarchy;
use super::node_user::NodeUser;
use super::offsets::Globals;
use super::scan::Scan;

/// The inode of the initial PID namespace (PROC_PID_INIT_INO).
const INITIAL_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

/// The node, as the eBPF programs need to know it.
pub(super) struct NodeScope {
    /// The ID of the mounted cgroup. The programs report paths below it.
    pub(super) mount_id: u64,
    /// The directory of `--cgroup-root`. The programs know it by its path, because the kubelet can create it
    /// anew.
    pub(super) root: PathBuf,
    /// That path below the mount. Empty for the mount itself.
    root_path: String,
    pub(super) user: NodeUser,
    pid_namespace: u64,
}

impl NodeScope {
    pub(super) fn read(hierarchy: &Hierarchy, cgroup_root: &CgroupRoot) -> io::Result<Self> {
        let root =
            hierarchy.directory_of(&cgroup_root.to_string()).unwrap_or_else(|| hierarchy.mount.clone());
        let below = root.strip_prefix(&hierarchy.mount).unwrap_or(Path::new(""));
        Ok(Self {
            mount_id: fs::metadata(&hierarchy.mount)?.ino(),
            root_path: format!("/{}", below.display()).trim_end_matches('/').to_owned(),
            user: NodeUser::of(hierarchy, cgroup_root),
            pid_namespace: pid_namespace()?,
            root,
        })
    }

    /// The globals of the programs, except for the larger [`NodeScope::mount_id`].
    pub(super) fn globals(&self) -> Globals {
        let namespace = if self.pid_namespace == INITIAL_PID_NAMESPACE { 0 } else { self.pid_namespace };
        vec![
            ("NODE_USER", self.user.as_raw()),
            ("NODE_PID_NAMESPACE", namespace as u32),
            ("ROOT_BYTES", self.root_path.len() as u32),
            ("ROOT_HASH", path_hash(self.root_path.as_bytes())),
            // The search for `kubepods` begins here, because the node itself can run in a pod.
            ("ROOT_NAME_START", self.root_path.rfind('/').unwrap_or(0) as u32),
        ]
    }
}

/// Whether the server can see the processes of the node's pods. Without `hostPID`, it cannot.
pub(super) fn sees_pods(hierarchy: &Hierarchy, root: &CgroupRoot, scan: &Scan) -> bool {
    if has_initial_pids() {
        return true;
    }
    if !has_proc_of_this_namespace() {
        return false;
    }
    let is_container = |path: &str| PodPath::parse(path, root).is_some_and(|pod| pod.container.is_some());
    let mut containers = scan.cgroups.iter().filter(|cgroup| is_container(&cgroup.path));
    !containers.any(|container| has_only_hidden_processes(hierarchy, &container.path))
}

/// Whether a cgroup has processes, and all of them are outside of the server's PID namespace.
fn has_only_hidden_processes(hierarchy: &Hierarchy, path: &str) -> bool {
    let Some(directory) = hierarchy.directory_of(path) else { return false };
    let Ok(pids) = fs::read_to_string(directory.join("cgroup.procs")) else { return false };
    // Cgroup v2 lists a process of another PID namespace as 0.
    !pids.is_empty() && pids.lines().all(|pid| pid == "0")
}

/// Whether the server is in the initial PID namespace, which shows every process.
pub(super) fn has_initial_pids() -> bool {
    pid_namespace().is_ok_and(|inode| inode == INITIAL_PID_NAMESPACE)
}

fn pid_namespace() -> io::Result<u64> {
    Ok(fs::metadata("/proc/self/ns/pid")?.ino())
}
