//! Builds the kubelets and the containerd that are too new for a package, from their Go modules into the
//! user's cache.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use pods_api_testnode::programs::{self, CURRENT_CONTAINERD, OTHER_KUBELETS};

use crate::cache;
use crate::shell::{download_go_module, go, run};

pub(super) fn are_kubelets_built() -> bool {
    OTHER_KUBELETS.iter().all(|version| programs::kubelet_directory(version).is_dir())
}

/// Builds those of [`OTHER_KUBELETS`] that the cache lacks.
pub(super) fn build_kubelets() -> Result<()> {
    for version in OTHER_KUBELETS {
        let directory = programs::kubelet_directory(version);
        if !directory.is_dir() {
            cache::keep(&directory, |scratch, files| build_kubelet(version, scratch, files))?;
        }
    }
    Ok(())
}

fn build_kubelet(version: &str, scratch: &Path, output: &Path) -> Result<()> {
    let source = download_go_module("k8s.io/kubernetes", &format!("v{version}"))?;
    let upstream = fs::read_to_string(source.join("go.mod")).context("reading the go.mod of Kubernetes")?;
    fs::write(scratch.join("go.mod"), module_for(version, &upstream)).context("writing go.mod")?;
    let mut go = go_build(&programs::version_flags(version), output);
    run(go.args(["-mod=mod", "k8s.io/kubernetes/cmd/kubelet"]).current_dir(scratch))
}

/// Returns the `go.mod` of a module that depends on a version of Kubernetes, whose own is `upstream`.
///
/// Kubernetes takes libraries such as `k8s.io/api` from directories that its module does not contain. For
/// Kubernetes 1.36.8, they are published as v0.36.8.
fn module_for(version: &str, upstream: &str) -> String {
    let published = version.replacen("1.", "0.", 1);
    let compiler = upstream.lines().find(|line| line.starts_with("go ")).unwrap_or_default();
    let mut module = format!("module kubelet\n\n{compiler}\n\nrequire k8s.io/kubernetes v{version}\n");
    for (library, _) in upstream.lines().filter_map(|line| line.trim().split_once(" => ./staging/")) {
        let _ = writeln!(module, "replace {library} => {library} v{published}");
    }
    module
}

pub(super) fn containerd_directory() -> PathBuf {
    programs::containerd_directory(CURRENT_CONTAINERD)
}

/// Builds containerd, its shim for runc, and `ctr`.
pub(super) fn build_containerd() -> Result<()> {
    cache::keep(&containerd_directory(), |_, files| {
        let module = "github.com/containerd/containerd/v2";
        let source = download_go_module(module, &format!("v{CURRENT_CONTAINERD}"))?;
        let mut go = go_build(&format!("-s -w -X {module}/version.Version={CURRENT_CONTAINERD}"), files);
        go.args(["-mod=readonly", "./cmd/containerd", "./cmd/containerd-shim-runc-v2", "./cmd/ctr"]);
        run(go.current_dir(source))
    })
}

/// A command that builds programs into `output`. Go downloads a newer compiler if the module needs one.
fn go_build(linker_flags: &str, output: &Path) -> Command {
    let mut go = go();
    go.args(["build", "-ldflags", linker_flags, "-o"]).arg(output).env("GOTOOLCHAIN", "auto");
    go
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_of_kubernetes_get_their_published_version() {
        let upstream =
            "require (\n\tk8s.io/api v0.0.0\n)\nreplace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n)\n";
        let module = module_for("1.38.0-rc.0", upstream);
        assert!(
            module.ends_with("v1.38.0-rc.0\nreplace k8s.io/api => k8s.io/api v0.38.0-rc.0\n"),
            "{module}"
        );
    }
}
