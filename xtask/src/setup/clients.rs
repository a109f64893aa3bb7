//! Installs the finished client programs of the tests, and the packages that their scripts import.
//!
//! After an installation, the list of packages is copied. When the list and its copy differ, the packages are
//! installed again.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use pods_api_testnode::programs::clients_directory;
use pods_api_testnode::{architecture, slow_tools};

use crate::cache;
use crate::debian::Release;
use crate::setup::conda;
use crate::shell::{go, has_program, in_root, root, run};

/// The packages of one client program.
pub(super) struct Packages {
    /// Directory of the client program in the work tree.
    client: &'static str,
    /// Path of the list of packages, relative to this directory.
    list: &'static str,
    /// Path of the copy that was made after the installation.
    installed: fn() -> PathBuf,
}

pub(super) const PYTHON: Packages = Packages {
    client: "pods-api/tests/clients/python",
    list: "requirements.txt",
    installed: || clients_directory().join("python/wheels/installed-requirements.txt"),
};

pub(super) const KOPF: Packages = Packages {
    client: "pods-api/tests/clients/twins/kopf",
    list: "requirements.txt",
    installed: || slow_tools::kopf().join("installed-requirements.txt"),
};

pub(super) const NODE: Packages = Packages {
    client: "pods-api/tests/clients/node",
    list: "package-lock.json",
    installed: || NODE.client().join("node_modules/installed-package-lock.json"),
};

impl Packages {
    /// Whether the current list is installed.
    pub(super) fn are_installed(&self) -> bool {
        let lists = (fs::read(self.list()), fs::read((self.installed)()));
        matches!(lists, (Ok(list), Ok(installed)) if list == installed)
    }

    fn client(&self) -> PathBuf {
        root().join(self.client)
    }

    fn list(&self) -> PathBuf {
        self.client().join(self.list)
    }

    /// Copies the list after a successful installation.
    fn record(&self) -> Result<()> {
        let installed = (self.installed)();
        if let Some(directory) = installed.parent() {
            fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))?;
        }
        fs::copy(self.list(), &installed).with_context(|| format!("writing {}", installed.display()))?;
        Ok(())
    }
}

/// Installs into a virtual environment. Its Python runs the client.
pub(super) fn install_python_packages() -> Result<()> {
    let environment = clients_directory().join("python");
    run(in_root("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
    // Keep the wheels, because the test of the Python example installs from them.
    let wheels = environment.join("wheels");
    let pip = |command| {
        let mut pip = in_root(environment.join("bin/python"));
        pip.args(["-m", "pip", command, "--quiet", "--disable-pip-version-check", "--requirement"])
            .arg(PYTHON.list());
        pip
    };
    run(pip("download").arg("--dest").arg(&wheels))?;
    run(pip("install").arg("--no-index").arg("--find-links").arg(&wheels))?;
    PYTHON.record()
}

/// Installs for the Python of the system, which the pod of kopf mounts. Uses the pip of
/// [`install_python_packages`].
pub(super) fn install_kopf() -> Result<()> {
    run(in_root(clients_directory().join("python/bin/python"))
        .args(["-m", "pip", "--python=/usr/bin/python3", "install", "--quiet", "--disable-pip-version-check"])
        .args(["--upgrade", "--target"])
        .arg(slow_tools::kopf())
        .arg("--requirement")
        .arg(KOPF.list()))?;
    KOPF.record()
}

pub(super) fn install_stern() -> Result<()> {
    conda::install_programs(&["stern=1.34.0".to_owned()], &["stern"], &slow_tools::stern())
}

/// Installs into `node_modules` in the client's directory.
pub(super) fn install_node_packages() -> Result<()> {
    run(in_root("npm")
        .args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"])
        .current_dir(NODE.client()))?;
    NODE.record()
}

/// The path at which `cargo xtask cluster` and the tests expect grpcurl.
pub(crate) fn grpcurl() -> PathBuf {
    clients_directory().join("bin/grpcurl")
}

/// Installs grpcurl from conda-forge if it can, because the build takes a minute and needs Go.
pub(super) fn install_grpcurl() -> Result<()> {
    if has_program("micromamba") {
        return conda::install_program("grpcurl=1.9", &grpcurl());
    }
    run(go()
        .args(["install", "github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.4"])
        .env("GOBIN", grpcurl().parent().expect("the program is in a directory")))
}

/// The path at which its test expects Prometheus.
pub(super) fn prometheus() -> PathBuf {
    clients_directory().join("prometheus/bin/prometheus")
}

/// Installs Prometheus from conda-forge, because Debian's cannot discover pods.
pub(super) fn install_prometheus() -> Result<()> {
    conda::create_environment(&["prometheus=2.34.0".to_owned()], &clients_directory().join("prometheus"))
}

/// The directory in which its test expects promtool.
pub(super) fn promtool() -> PathBuf {
    clients_directory().join("promtool")
}

/// Only unpacks Debian's package, because its installation would start a service. That of conda-forge lacks
/// promtool.
pub(super) fn install_promtool() -> Result<()> {
    cache::keep(&promtool(), |work, programs| {
        let unpacked = work.join("unpacked");
        Release::fetch("bookworm", architecture(), work)?.unpack(&["prometheus"], &unpacked)?;
        fs::rename(unpacked.join("usr/bin/promtool"), programs.join("promtool")).context("moving promtool")
    })
}

/// Only unpacks Debian's package, because its installation would start a service.
pub(super) fn install_vmagent() -> Result<()> {
    cache::keep(&slow_tools::vmagent(), |work, programs| {
        let unpacked = work.join("unpacked");
        Release::fetch("bookworm", architecture(), work)?.unpack(&["victoria-metrics"], &unpacked)?;
        fs::rename(unpacked.join("usr/bin/vmagent"), programs.join("vmagent")).context("moving vmagent")
    })
}
