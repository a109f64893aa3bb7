//! `cargo xtask seccomp`: generates the seccomp profile of the kustomize overlay from that of the chart.
//! Neither Helm nor kustomize reads a file outside of its directory. A test fails if the two differ.

use std::fs;

use anyhow::{Context as _, Result};

use crate::shell::{in_root, read_output, root};

const SOURCE: &str = "deploy/helm/pods-api/seccomp.json";
/// What precedes the checksum in the overlay's patch.
const NAME: &str = "localhostProfile: pods-api-";
const DIGITS: usize = 16;

pub(crate) fn generate() -> Result<()> {
    let overlay = root().join("deploy/seccomp");
    fs::copy(root().join(SOURCE), overlay.join("pods-api.json")).context("copying the profile")?;
    let sum = read_output(in_root("sha256sum").arg(SOURCE))?;
    let mut patch = fs::read_to_string(overlay.join("daemonset.yaml")).context("reading the patch")?;
    let start = patch.find(NAME).context("the patch names no profile")? + NAME.len();
    patch.replace_range(start..start + DIGITS, &sum[..DIGITS]);
    fs::write(overlay.join("daemonset.yaml"), patch).context("writing the patch")
}
