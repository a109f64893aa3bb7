//! Determines which user creates the cgroups of pods.
//!
//! Other users can also create cgroups, below those of their sessions, services and containers. They can
//! create any number of them, with any name, so these cgroups must not be taken for those of pods.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use pods_api_core::cgroup::path::CgroupRoot;

use super::hierarchy::Hierarchy;

/// The user who creates the cgroups of pods: the owner of the cgroup root. This is root, unless another user
/// runs the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeUser(u32);

impl NodeUser {
    /// Reads the owner of the cgroup root in a hierarchy. If the cgroup root does not exist yet, reads the
    /// owner of the nearest directory above it.
    pub(super) fn of(hierarchy: &Hierarchy, root: &CgroupRoot) -> Self {
        let root = hierarchy.directory_of(&root.to_string()).unwrap_or_else(|| hierarchy.mount.clone());
        let owner = root.ancestors().find_map(|directory| fs::metadata(directory).ok());
        Self(owner.map_or(0, |owner| owner.uid()))
    }

    /// The user ID.
    pub(super) fn as_raw(self) -> u32 {
        self.0
    }

    /// Whether only root and this user can create cgroups in a directory with this owner.
    pub(super) fn controls(self, owner: u32) -> bool {
        owner == 0 || owner == self.0
    }
}
