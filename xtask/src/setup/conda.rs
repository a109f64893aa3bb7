//! Installs compiled programs that Debian does not have from conda-forge, with micromamba.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use pods_api_testnode::programs;

use crate::cache;
use crate::shell::{has_program, in_root, run};

/// Installs the oldest supported version of Kubernetes. Building it would take another ten minutes.
pub(super) fn install_oldest_kubernetes() -> Result<()> {
    let packages =
        ["server", "node", "client"].map(|part| format!("kubernetes-{part}={}", programs::OLDEST_VERSION));
    install_programs(&packages, &programs::KUBERNETES, &programs::oldest_directory())
}

pub(super) fn install_helm() -> Result<()> {
    let package = format!("kubernetes-helm={}", programs::HELM_VERSION);
    install_programs(&[package], &["helm"], programs::helm().parent().expect("the program is in a directory"))
}

/// Creates an environment with these packages, each written as NAME=VERSION.
pub(super) fn create_environment(packages: &[String], directory: &Path) -> Result<()> {
    ensure!(
        has_program("micromamba"),
        "cannot install {} without micromamba; install micromamba (https://mamba.readthedocs.io) and run this \
         command again, or run `cargo xtask test --quick`, which does not need it",
        packages.join(", ")
    );
    run(in_root("micromamba")
        .args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"])
        .arg(directory)
        .args(packages))
}

/// Creates `directory` with some programs of the packages. They must need no other file of their environment.
pub(super) fn install_programs(packages: &[String], programs: &[&str], directory: &Path) -> Result<()> {
    cache::keep(directory, |scratch, files| {
        let environment = scratch.join("environment");
        create_environment(packages, &environment)?;
        programs.iter().try_for_each(|program| {
            fs::rename(environment.join("bin").join(program), files.join(program))
                .with_context(|| format!("taking {program} from {}", packages.join(", ")))
        })
    })
}
