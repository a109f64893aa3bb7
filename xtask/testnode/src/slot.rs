//! The names that keep the nodes of one machine apart.
//!
//! A kubelet kills all processes below its cgroup `kubepods` that it does not know. So each numbered node has
//! a `cgroupRoot` of its own. Only the main node has `kubepods` at the root, like a normal node.

use std::path::{Path, PathBuf};

/// The start of all names. `janitor.sh` finds the directories of other nodes by it.
const PREFIX: &str = "pods-api-testnode";
/// The number of nodes that can run beside the main one. Each needs about a gigabyte of memory.
const NUMBERED: u8 = 8;

/// The place of one node on the machine. A [`crate::NodeLock`] reserves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The node of `cargo xtask cluster`, which other processes can find.
    Main,
    /// A node that only its owner uses.
    Numbered(u8),
}

impl Slot {
    pub(crate) fn numbered() -> Vec<Self> {
        (1..=NUMBERED).map(Self::Numbered).collect()
    }

    /// The cgroup of the node's own processes, below the root. The node's files have this name, too.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Main => PREFIX.to_owned(),
            Self::Numbered(number) => format!("{PREFIX}-{number}"),
        }
    }

    /// The cgroup that contains all pods of the node, below the root.
    pub(crate) fn pods(self) -> String {
        match self {
            Self::Main => "kubepods".to_owned(),
            Self::Numbered(_) => format!("{}-root", self.name()),
        }
    }

    /// The cgroup in which the kubelet creates `kubepods`.
    pub(crate) fn cgroup_root(self) -> String {
        match self {
            Self::Main => "/".to_owned(),
            Self::Numbered(_) => format!("/{}", self.pods()),
        }
    }

    /// The directory with all files of the node.
    pub(crate) fn state(self) -> PathBuf {
        Path::new("/var/lib").join(self.name())
    }

    /// Only root can create this file, but only root can run pods, too.
    pub(crate) fn lock_path(self) -> PathBuf {
        format!("/run/{}.lock", self.name()).into()
    }
}
