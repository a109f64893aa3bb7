//! Installs compiled programs that Debian does not have from conda-forge, with micromamba.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use pods_api_testnode::programs;

use crate::cache;
use crate::shell::{has_program, in_root, run};

/// Installs the oldest supported version of Kubernetes, and etcd. Building them would take another ten
/// minutes.
pub(super) fn install_oldest_kubernetes() -> Result<()> {
    install_kubernetes(programs::OLDEST_VERSION)?;
    install_program(&format!("etcd={}", programs::OLDEST_ETCD_VERSION), &programs::oldest_etcd())
}

/// Installs a version of Kubernetes, unless the cache has it.
pub(crate) fn install_kubernetes(version: &str) -> Result<()> {
    let directory = programs::directory_of(version);
    if programs::KUBERNETES.iter().all(|program| directory.join(program).is_file()) {
        return Ok(());
    }
    let packages = ["server", "node", "client"].map(|part| format!("kubernetes-{part}={version}"));
    install_programs(&packages, &programs::KUBERNETES, &directory)
}

/// Installs a version of Helm, unless the cache has it.
pub(crate) fn install_helm(version: &str) -> Result<()> {
    let path = programs::helm_of(version);
    if path.is_file() { Ok(()) } else { install_program(&format!("kubernetes-helm={version}"), &path) }
}

/// Installs the program of a package at `path`, in a directory of its own.
pub(super) fn install_program(package: &str, path: &Path) -> Result<()> {
    let name = path.file_name().and_then(|name| name.to_str()).expect("the program has a name");
    install_programs(&[package.to_owned()], &[name], path.parent().expect("the program is in a directory"))
}

/// Creates an environment with these packages, each written as NAME=VERSION.
pub(super) fn create_environment(packages: &[String], directory: &Path) -> Result<()> {
    ensure!(
        has_program("micromamba"),
        "cannot install {} without micromamba; install micromamba (https://mamba.readthedocs.io) and run this \
         command again. `cargo xtask test --quick` and `cargo xtask cluster` without options do not need it",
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
        for program in programs {
            fs::rename(environment.join("bin").join(program), files.join(program))
                .with_context(|| format!("taking {program} from {}", packages.join(", ")))?;
        }
        Ok(())
    })
}
