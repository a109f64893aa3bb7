//! Adds the Go library to agents with the oldest and the newest client-go, with the commands of the manual. CI
//! compiles only the newest dependencies.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};

use crate::shell::{self, in_root, read_output, root};

const PAGE: &str = "docs/guides/go.md";

/// The versions of Go and client-go in the `go.mod` of each agent.
const AGENTS: [(&str, &str); 2] = [("1.23", "v0.29.0"), ("1.26.0", "v0.37.2")];

const CLIENT_GO: &str = "package main\nimport _ \"k8s.io/client-go/kubernetes\"\n";
const MAIN: &str = r#"package main

import (
	"context"
	"fmt"
	"time"

	"example.com/agent/internal/podsapi"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	pods := podsapi.StartCache(ctx, podsapi.Options{})
	if err := pods.WaitForSync(ctx); err != nil {
		panic(err)
	}
	for _, pod := range pods.List() {
		fmt.Println(pod.Name)
	}
}
"#;

pub(super) fn run() -> Result<()> {
    shell::run(in_root("go").args(["test", "./..."]).current_dir(root().join("clients/go")))?;
    let server = crate::run::build()?;
    for (go, client_go) in AGENTS {
        let project = tempfile::tempdir().context("creating a directory")?;
        build_agent(project.path(), go, client_go)
            .and_then(|()| run_agent(project.path(), &server))
            .with_context(|| format!("the agent with client-go {client_go}"))?;
    }
    Ok(())
}

fn build_agent(project: &Path, go_version: &str, client_go: &str) -> Result<()> {
    let go = |arguments: &[&str]| read_output(in_root("go").args(arguments).current_dir(project));
    let versions = || {
        go(&["mod", "tidy"])?;
        go(&["list", "-m", "go", "k8s.io/...", "sigs.k8s.io/..."])
    };
    let module = format!("module example.com/agent\ngo {go_version}\nrequire k8s.io/client-go {client_go}\n");
    fs::write(project.join("go.mod"), module)?;
    fs::write(project.join("client.go"), CLIENT_GO)?;
    let before = versions()?;

    fs::write(project.join("main.go"), MAIN)?;
    shell::run(
        in_root("sh").args(["-ec", &commands_of_the_manual()?]).current_dir(project).env("CLONE", root()),
    )?;
    let after = versions()?;
    let changed: Vec<_> = before.lines().filter(|old| !after.lines().any(|new| new == *old)).collect();
    ensure!(changed.is_empty(), "the library has changed {changed:?}; the versions are now:\n{after}");
    go(&["vet", "./..."])?;
    go(&["build", "-buildvcs=false"])?;
    Ok(())
}

fn commands_of_the_manual() -> Result<String> {
    let page = fs::read_to_string(root().join(PAGE)).with_context(|| format!("reading {PAGE}"))?;
    let section = page.lines().skip_while(|line| *line != "## Add the library").skip(1);
    let section = section.take_while(|line| !line.starts_with("## "));
    Ok(section.filter_map(|line| line.strip_prefix("$ ")).collect::<Vec<_>>().join("\n"))
}

fn run_agent(project: &Path, server: &Path) -> Result<()> {
    let socket = project.join("run/pods-api.sock");
    let mut server = in_root(server);
    server.args(["serve", "--node-name=node", "--sources=manifest", "--manifests=examples/manifests"]);
    server.args(["--ebpf=off", "--admin=127.0.0.1:0", "--log=error", "--socket"]).arg(&socket);
    let mut server = server.stdin(Stdio::null()).spawn().context("starting the server")?;
    let names = read_output(in_root(project.join("agent")).env("PODS_API_SOCKET", socket));
    server.kill().and_then(|()| server.wait()).context("stopping the server")?;
    let names = names?;
    ensure!(names.lines().any(|name| name == "etcd-node"), "etcd-node is not among its pods: {names:?}");
    Ok(())
}

/// Returns the path of the Go library's module in a checkout. The owner of a repository changes it.
pub(super) fn go_module(workspace: &Path) -> Result<String> {
    let file = workspace.join("clients/go/go.mod");
    let text = fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let path = text.lines().find_map(|line| line.strip_prefix("module "));
    path.map(|path| path.trim().to_owned()).with_context(|| format!("{} names no module", file.display()))
}
