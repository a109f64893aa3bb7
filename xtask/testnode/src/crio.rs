//! CRI-O as the container runtime of a node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::error::succeed;
use crate::programs::cache_directory;
use crate::{NodeError, TEST_IMAGE, TestNode};

/// The version of CRI-O.
pub const VERSION: &str = "1.34.0";

/// The directory with `crio` and `pinns`. `cargo xtask setup --for crio` creates it.
pub fn directory() -> PathBuf {
    cache_directory().join("cri-o").join(VERSION)
}

/// Writes the configuration.
pub(crate) fn configure(node: &TestNode) -> Result<(), NodeError> {
    // Unlike containerd, CRI-O stops a sandbox with SIGTERM, and waits for its end.
    let configuration = format!("{}pause_image = \"{TEST_IMAGE}\"\n", include_str!("crio/crio.toml"));
    for (path, text, mode) in [
        ("/etc/crio/crio.conf", configuration.as_str(), 0o644),
        ("/etc/crio/runc", include_str!("crio/runc.sh"), 0o755),
    ] {
        let path = node.path(path);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(mode)))
            .map_err(NodeError::at("writing", &path))?;
    }
    Ok(())
}

/// Copies an image from an archive into CRI-O's storage, under the name that it has there.
pub(crate) fn import_image(node: &TestNode, archive: &Path) -> Result<(), NodeError> {
    let index = succeed(node.command("tar")?.arg("-xOf").arg(archive).arg("index.json"))?;
    // skopeo rejects an empty name.
    let index: Value = serde_json::from_str(&index).unwrap_or_default();
    let name = index["manifests"][0]["annotations"]["org.opencontainers.image.ref.name"].as_str();
    let from = format!("oci-archive:{}", archive.display());
    let to = format!("containers-storage:{}", name.unwrap_or_default());
    succeed(node.command("skopeo")?.args(["copy", &from, &to]).env("STORAGE_DRIVER", "overlay"))?;
    Ok(())
}
