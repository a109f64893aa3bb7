//! Installs the Debian package in a minimal Debian system, under systemd.

use std::fs;

use anyhow::{Context as _, Result};

use super::{Binaries, system};
use crate::files::FileTree;
use crate::shell::root;

/// Returns the files of the system, whose script installs, uses, upgrades and removes the package.
pub(super) fn files(binaries: &Binaries) -> Result<Vec<u8>> {
    let directory = tempfile::tempdir().context("creating a directory")?;
    let package = binaries.package(directory.path())?;
    // The path in a checkout, at which the command of the manual expects the package.
    let name = package.file_name().context("the package has no name")?;
    let package_path = format!("/target/packages/{}", name.display());
    let page = fs::read(root().join("docs/guides/install-options.md"))
        .context("reading docs/guides/install-options.md")?;
    let files = FileTree::new()?;
    files.add("/install.md", &page, 0o644)?;
    files.add(package_path, &fs::read(package).context("reading the package")?, 0o644)?;
    files.add("/etc/kubernetes/manifests/web.yaml", include_bytes!("node/web.yaml"), 0o644)?;
    system::with(&[], &files, include_str!("package/check.sh"))
}
