//! Writes the bills of materials: the crates that the program is built from, as SPDX.
//!
//! cargo-sbom does not select a platform or features, so it also lists some crates that the program does not
//! contain.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use super::VERSION;
use crate::shell::{cargo, read_output, run};

/// Compiles cargo-sbom. It runs for a second, so optimization would only make the build longer.
pub(crate) fn install_tool() -> Result<()> {
    run(cargo()
        .args(["install", "--locked", "--debug", "cargo-sbom", "--version", "0.10.0"])
        .env("CARGO_PROFILE_DEV_DEBUG", "false"))
}

/// Writes one file for the server, and one for its eBPF programs, which are a separate workspace.
pub(super) fn create(output: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for (workspace, package) in [(".", "pods-api"), ("pods-api-ebpf", "pods-api-ebpf")] {
        let text = read_output(cargo().args([
            "sbom",
            "--project-directory",
            workspace,
            "--cargo-package",
            package,
        ]))?;
        let file = output.join(format!("{package}-{VERSION}.spdx.json"));
        fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
        files.push(file);
    }
    Ok(files)
}
