//! Builds the client programs of the tests. [`Clients`] says what each build has, and where it is kept.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use pods_api_testnode::Clients;

use crate::cache;
use crate::shell::{cargo, go, in_root, run};

/// Builds the programs from the current sources.
pub(super) fn build(clients: Clients) -> Result<()> {
    let sources = &clients.sources();
    cache::keep(&clients.directory(), |scratch, programs| match clients {
        Clients::GrpcGo | Clients::ClientGo | Clients::Tracer | Clients::Enrichers => {
            run(go_into(programs, sources, "build").arg("./..."))
        }
        Clients::OlderClientGo => {
            run(go_into(programs, sources, "build").args(["-modfile=go-0.34.mod", "."]))
        }
        // These share most packages with the build of Kubernetes.
        Clients::Twins => run(go_into(programs, sources, "build").args(["./...", "tool"])),
        Clients::KubeletProber => run(go_into(programs, sources, "build").arg("./prober")),
        Clients::GoLibrary => build_go_library(programs, sources),
        Clients::Shipper => {
            run(go_into(programs, sources, "build").arg("."))?;
            run(go_into(programs, sources, "test").args(["-c", "-vet=off", "./..."]))
        }
        Clients::KubeRs => build_kube_rs(programs, sources, scratch),
        Clients::Java => build_java(programs, sources),
    })
}

/// A command of `go` that writes its programs into a directory.
fn go_into(programs: &Path, module: &Path, command: &str) -> Command {
    let mut go = go();
    // Git refuses to work in the directory of another user.
    go.args([command, "-buildvcs=false", "-ldflags=-s -w", "-o"]).arg(programs).current_dir(module);
    go
}

fn build_go_library(programs: &Path, module: &Path) -> Result<()> {
    let with_race_detector = |command| {
        let mut go = go_into(programs, module, command);
        go.arg("-race").env("CGO_ENABLED", "1");
        go
    };
    run(with_race_detector("build").args(["pods-api/clients/go/internal/testagent", ".", "./address"]))?;
    // `cargo xtask check` runs go vet. Here it would read all dependencies once more.
    run(with_race_detector("test").args(["-c", "-vet=off", "pods-api/clients/go/podsapi", "./..."]))
}

fn build_kube_rs(programs: &Path, package: &Path, scratch: &Path) -> Result<()> {
    let target = scratch.join("target");
    let mut cargo = cargo();
    // If `CARGO_BUILD_BUILD_DIR` is set, as in CI, this reuses the dependencies that the server has, too.
    cargo.args(["build", "--quiet", "--locked", "--target-dir"]).arg(&target);
    run(cargo.current_dir(package))?;

    for name in ["kube-rs-informer", "vector"] {
        let built = target.join("debug").join(name);
        fs::rename(&built, programs.join(name)).with_context(|| format!("moving {}", built.display()))?;
    }
    Ok(())
}

fn build_java(classes: &Path, project: &Path) -> Result<()> {
    let packages = classes.join("packages");
    let mut maven = in_root("mvn");
    maven.args(["--batch-mode", "--quiet", "dependency:copy-dependencies"]);
    run(maven.arg(format!("-DoutputDirectory={}", packages.display())).current_dir(project))?;

    let mut javac = in_root("javac");
    javac.arg("--class-path").arg(packages.join("*")).arg("-d").arg(classes);
    run(javac.args(["Agent.java", "Informer.java"]).current_dir(project))
}
