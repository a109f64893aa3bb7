//! Builds the released versions of pods-api from their commits, to compare with them.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::cache;
use crate::shell::{in_root, run, say, target, testing_cargo};

/// The commit of each release, the oldest first.
pub(crate) const RELEASES: [&str; 2] = ["90467359", "2a2dcc82"];

/// How the release is built.
#[derive(Clone, Copy)]
pub(crate) enum ReleaseBuild {
    Optimized,
    /// Faster to build, and enough for tests.
    Debug,
}

/// Returns the optimized program of a release. Builds it if it is missing.
pub(crate) fn program(commit: &str) -> Result<PathBuf> {
    Ok(files(commit, ReleaseBuild::Optimized)?.join("pods-api"))
}

/// Returns a directory with the program `pods-api` and the directory `deploy` of a release. Creates it if it is missing.
pub(crate) fn files(commit: &str, build: ReleaseBuild) -> Result<PathBuf> {
    let (suffix, profile, output) = match build {
        ReleaseBuild::Optimized => ("", "release", "release/pods-api"),
        ReleaseBuild::Debug => ("-debug", "dev", "debug/pods-api"),
    };
    let kept = target().join(format!("releases/{commit}{suffix}"));
    if !kept.is_dir() {
        say(format_args!("building the release {commit}, which takes about ten minutes, once"));
        cache::keep(&kept, |scratch, files| {
            let (archive, source) = (scratch.join("source.tar"), scratch.join("source"));
            run(in_root("git").args(["archive", "--prefix=source/", "--output"]).arg(&archive).arg(commit))
                .context("the repository lacks the commit of the release; run `git fetch --unshallow`")?;
            run(in_root("tar").arg("-xf").arg(&archive).arg("-C").arg(scratch))?;
            // Cargo could take the files of one version for those of the other, so the builds share no directory.
            let built = scratch.join("target");
            let mut build = testing_cargo();
            build.current_dir(&source).env("CARGO_TARGET_DIR", &built).env("CARGO_BUILD_BUILD_DIR", &built);
            run(build.args(["build", "--profile", profile, "--locked", "--package", "pods-api"]))?;
            fs::rename(source.join("deploy"), files.join("deploy")).context("keeping the manifests")?;
            fs::rename(built.join(output), files.join("pods-api")).context("keeping the program")
        })?;
    }
    Ok(kept)
}
