//! Downloads newer versions of containerd than that of Debian 12, into the user's cache.
//!
//! They come from later releases of Debian. The tests run them with the installed runc.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use pods_api_testnode::architecture;
use pods_api_testnode::programs::{CONTAINERD_SUITE, containerd_directory};

use crate::cache;
use crate::shell::{in_root, run};

/// The Debian releases with containerd 1.7 and 2.x.
pub(crate) const SUITES: [&str; 2] = ["trixie", CONTAINERD_SUITE];

/// Returns the directory with the programs of a release's containerd. Downloads them if they are missing or
/// outdated.
pub(crate) fn programs(suite: &str) -> Result<PathBuf> {
    cache::keep_newest(
        &containerd_directory(suite),
        [suite, architecture(), "containerd"],
        |release, work, programs| {
            release.unpack(&["containerd"], work)?;
            fs::rename(work.join("usr/bin"), programs).context("moving the programs")?;
            run(in_root(programs.join("containerd")).arg("--version"))
                .with_context(|| format!("containerd of Debian {suite} does not run on this machine"))
        },
    )
}
