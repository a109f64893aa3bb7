//! Runs the program of the Debian package without systemd. A Debian system for another architecture cannot be
//! created without changing how this machine executes programs.

use std::path::Path;

use anyhow::Result;

use super::machine;
use crate::package::Platform;
use crate::shell::{in_root, run};

/// Returns the files of a machine. Its script checks that the server uses eBPF, serves a pod, and finds its
/// process.
pub(super) fn files(platform: &Platform, package: &Path) -> Result<Vec<u8>> {
    let files = machine::files(platform, include_str!("unpacked.sh"))?;
    run(in_root("dpkg-deb").arg("--extract").arg(package).arg(files.path("/")))?;
    files.add_libraries(platform, &files.path("/usr/bin/pods-api"))?;
    files.add("/etc/kubernetes/manifests/web.yaml", include_bytes!("node/web.yaml"), 0o644)?;
    files.archive()
}
