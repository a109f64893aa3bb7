//! Builds the last release of pods-api from its commit, for the tests of upgrades and for the bench.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use pods_api_testnode::programs::cache_directory;

use crate::cache;
use crate::shell::{cargo, go, in_root, run, say, target};

/// The commit of each release, the oldest first. `pods-api/tests/release` has what each has stored.
const RELEASES: [&str; 14] = [
    "90467359", "2a2dcc82", "7e07f903", "a08bc7b2", "0e819b4d", "79a6ac89", "9ffc2682", "1fd2d097",
    "338d7729", "4f325aea", "9989518a", "a691cd42", "6c7bf6bd", "c4635187",
];

pub(super) const LAST: &str = RELEASES[RELEASES.len() - 1];

/// Returns a directory with the program `pods-api` and the directory `deploy` of the last release. Creates it
/// if it is missing.
pub(crate) fn last_files() -> Result<PathBuf> {
    build(&cache_directory().join("releases"), "dev", "debug")
}

/// Returns the program of the last release, with optimisation.
pub(crate) fn last_optimised() -> Result<PathBuf> {
    Ok(build(&cache_directory().join("releases/release"), "release", "release")?.join("pods-api"))
}

/// Returns the example agent of the last release, which has the Go library of that release.
pub(crate) fn last_agent() -> Result<PathBuf> {
    let kept = cache_directory().join("releases/agents").join(LAST);
    if !kept.is_dir() {
        cache::keep(&kept, |scratch, files| {
            let mut build = go();
            build.current_dir(unpack(scratch)?.join("examples/clients/go"));
            run(build.args(["build", "-buildvcs=false", "-o"]).arg(files.join("agent")))
        })?;
    }
    Ok(kept.join("agent"))
}

fn build(parent: &Path, profile: &str, output: &str) -> Result<PathBuf> {
    let kept = parent.join(LAST);
    if !kept.is_dir() {
        say(format_args!("building the release {LAST}, which takes some minutes, once"));
        cache::keep(&kept, |scratch, files| {
            let source = unpack(scratch)?;
            let built = scratch.join("target");
            let wrapper = scratch.join("env");
            let mut build = cargo();
            build.current_dir(&source).env("CARGO_TARGET_DIR", &built).env("PODS_API_BUILD_EBPF", "require");
            // It shares the compiled dependencies with the version under test.
            let shared = std::env::var_os("CARGO_BUILD_BUILD_DIR").map_or_else(target, PathBuf::from);
            build.env("CARGO_BUILD_BUILD_DIR", shared).env("CARGO_INCREMENTAL", "0");
            // Cargo could take the crates of one version for those of another. But their file names depend on
            // the path of this wrapper.
            symlink("/usr/bin/env", &wrapper).context("creating a wrapper for the compiler")?;
            build.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
            run(build.args(["build", "--locked", "--package", "pods-api", "--profile", profile]))?;
            fs::rename(source.join("deploy"), files.join("deploy")).context("keeping the manifests")?;
            fs::rename(built.join(output).join("pods-api"), files.join("pods-api"))
                .context("keeping the program")
        })?;
    }
    Ok(kept)
}

/// Writes the sources of the last release into a new directory below `scratch`, and returns that.
pub(super) fn unpack(scratch: &Path) -> Result<PathBuf> {
    let archive = scratch.join("source.tar");
    let source = scratch.join("source");
    run(in_root("git").args(["archive", "--prefix=source/", "--output"]).arg(&archive).arg(LAST))
        .context("the repository lacks the commit of the release; run `git fetch --unshallow`")?;
    run(in_root("tar").arg("-xf").arg(&archive).arg("-C").arg(scratch))?;
    Ok(source)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::root;

    /// A node does not pull an image whose tag it has, and apt does not upgrade to the same version.
    #[test]
    fn version_exceeds_that_of_each_release() {
        let numbers = |version: &str| -> Vec<u32> {
            version.trim().split(['.', '-']).take(3).map(|number| number.parse().unwrap()).collect()
        };
        for commit in RELEASES {
            let released =
                fs::read_to_string(root().join(format!("pods-api/tests/release/{commit}/version")));
            let released = released.expect("`cargo xtask upgrade` has recorded the release");
            assert!(
                numbers(env!("CARGO_PKG_VERSION")) > numbers(&released),
                "raise the version above {released}"
            );
        }
    }
}
