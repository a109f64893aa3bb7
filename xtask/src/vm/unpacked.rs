//! Runs the program of the Debian package without systemd. A Debian system for another architecture cannot be created
//! without changing how this machine executes programs.

use anyhow::{Context as _, Result};

use super::{Binaries, machine};
use crate::package::{self, deb};
use crate::shell::{in_root, run};

/// Returns the files of a machine. Its script checks that the server uses eBPF, serves a pod, and finds its process.
pub(super) fn files(Binaries { platform, server, .. }: &Binaries) -> Result<Vec<u8>> {
    let directory = tempfile::tempdir().context("creating a directory")?;
    let package = deb::create(platform, &package::strip(platform, server, None)?, directory.path(), "none")?;
    let files = machine::files(platform, include_str!("unpacked.sh"))?;
    run(in_root("dpkg-deb").arg("--extract").arg(package).arg(files.path("/")))?;
    files.add_libraries(platform, server)?;
    files.add("/etc/kubernetes/manifests/web.yaml", include_bytes!("node/web.yaml"), 0o644)?;
    files.archive()
}
