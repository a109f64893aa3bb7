//! A minimal Debian system, in which systemd runs a script.

use std::fs;

use anyhow::{Context as _, Result};
use pods_api_testnode::programs::cache_directory;

use super::kernel::Kernel;
use crate::cache;
use crate::debian::configured_mirror;
use crate::files::{FileTree, archive};
use crate::shell::{in_root, run};

/// The kernel of the Debian release that this machine has. Our programs need the libraries of this release.
pub(super) const KERNEL: Kernel = Kernel::V6_1;
const ARCHIVE: &str = "root.cpio";

/// Returns the archive of a system with these additional packages and files. It runs `script`, and then
/// powers itself off. The script can call the shell function `eventually`.
pub(super) fn with(packages: &[&str], files: &FileTree, script: &str) -> Result<Vec<u8>> {
    let script = [include_str!("system/start.sh"), script].concat();
    for (path, contents, mode) in [
        ("/init", &include_bytes!("system/init.sh")[..], 0o755),
        ("/check.sh", script.as_bytes(), 0o755),
        ("/etc/systemd/system/check.service", include_bytes!("system/check.service"), 0o644),
        ("/etc/systemd/system/multi-user.target.d/check.conf", b"[Unit]\nWants=check.service\n", 0o644),
        ("/etc/hostname", b"vm\n", 0o644),
        // Without it, systemd would ask for settings.
        ("/etc/machine-id", b"0123456789abcdef0123456789abcdef\n", 0o644),
    ] {
        files.add(path, contents, mode)?;
    }
    // The kernel unpacks one archive after the other.
    let mut archives = debian(packages)?;
    archives.extend(files.archive()?);
    Ok(archives)
}

/// Returns an archive with Debian's essential packages, apt, systemd and others. Creates it if it is missing.
pub(super) fn debian(packages: &[&str]) -> Result<Vec<u8>> {
    let packages = &[&["systemd"], packages].concat().join(",");
    let kept = cache_directory().join(format!("vm/debian-{}", packages.replace(',', "-")));
    if !kept.is_dir() {
        cache::keep(&kept, |scratch, files| {
            let root = scratch.join("root");
            let mut install = in_root("mmdebstrap");
            install.args(["--variant=apt", "--include", packages, KERNEL.suite()]).arg(&root);
            run(install.args(configured_mirror()))?;
            fs::write(files.join(ARCHIVE), archive(&root)?).context("writing the archive")
        })?;
    }
    fs::read(kept.join(ARCHIVE)).context("reading the archive with Debian")
}
