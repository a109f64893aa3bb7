//! The configuration of the source.

use std::path::PathBuf;
use std::time::Duration;

use pods_api_core::defaults::{DEFAULT_RESCAN, DEFAULT_RETENTION};
use pods_api_core::pod::NodeName;

/// The path of the manifests, and how the source reads them.
#[derive(Debug, Clone)]
pub struct ManifestConfig {
    /// A directory of manifests, or one manifest. While it is missing, there are no static pods.
    pub path: PathBuf,
    /// Whether to report a missing path as a problem. Many worker nodes have no directory for manifests.
    pub must_exist: bool,
    /// Whether the kubelet's configuration names no path, so that the kubelet may not read this one.
    pub is_path_guessed: bool,
    /// The name of this node in lower case. It is part of each pod's name and UID.
    pub node_name: NodeName,
    /// The extensions of manifests in a directory. If empty, all files are manifests, as for the kubelet.
    pub extensions: Vec<String>,
    /// The time between full scans.
    pub rescan: Duration,
    /// How long a pod stays after its manifest in a directory became invalid. The next full scan then removes
    /// it.
    pub retention: Duration,
}

impl ManifestConfig {
    /// Returns a configuration with the kubelet's defaults.
    pub fn new(path: impl Into<PathBuf>, node_name: NodeName) -> Self {
        Self {
            path: path.into(),
            must_exist: true,
            is_path_guessed: false,
            node_name,
            extensions: Vec::new(),
            rescan: DEFAULT_RESCAN,
            retention: DEFAULT_RETENTION,
        }
    }
}
