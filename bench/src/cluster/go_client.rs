//! Builds and runs the program in `bench/caches`, which has the clients in Go.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::{NODE_NAME, TestNode, stop_child};

use crate::setup::ExperimentSetup;

/// The arguments for the node's API server.
pub(super) const AT_API_SERVER: [&str; 2] = ["--kubeconfig", "/etc/kubernetes/admin.conf"];

/// What a cache has cost the program.
#[derive(serde::Deserialize)]
pub(super) struct CacheCost {
    pods: usize,
    pub(super) micros: f64,
    pub(super) heap_bytes: f64,
    pub(super) allocations: f64,
}

/// The program, for a node with a known number of pods.
pub(super) struct GoClient {
    program: PathBuf,
    pub(super) pods: usize,
}

/// A process that repeats one call. It ends on drop.
pub(super) struct GoCaller {
    child: Child,
}

/// The result of a call.
#[derive(serde::Deserialize)]
pub(super) struct CallCost {
    pub(super) pods: usize,
    /// The CPU time of the client.
    pub(super) micros: f64,
}

impl GoClient {
    pub(super) fn build(pods: usize, setup: &ExperimentSetup) -> anyhow::Result<Self> {
        Ok(Self { program: build("caches", setup)?, pods })
    }

    /// Fills the cache of the library in a new process.
    pub(super) fn library(&self, node: &TestNode, socket: &str, mask: &str) -> anyhow::Result<CacheCost> {
        self.fill_cache(node, ["--socket", socket, "--mask", mask])
    }

    /// Fills the cache of an informer in a new process.
    pub(super) fn informer(&self, node: &TestNode, [flag, address]: [&str; 2]) -> anyhow::Result<CacheCost> {
        self.fill_cache(node, [flag, address, "--node", NODE_NAME])
    }

    pub(super) fn caller(&self, node: &TestNode, call: &str, address: &[&str]) -> anyhow::Result<GoCaller> {
        let mut command = node.command(&self.program)?;
        command.args(["--call", call, "--node", NODE_NAME]).args(address);
        Ok(GoCaller { child: command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()? })
    }

    fn fill_cache(&self, node: &TestNode, arguments: [&str; 4]) -> anyhow::Result<CacheCost> {
        let cost: CacheCost = serde_json::from_slice(&output(node.command(&self.program)?.args(arguments))?)?;
        ensure!(
            cost.pods == self.pods,
            "the cache with {arguments:?} has {} of {} pods",
            cost.pods,
            self.pods
        );
        Ok(cost)
    }
}

impl GoCaller {
    /// Makes the call, and waits until the client has the answer. The program has a time limit.
    pub(super) fn call(&mut self) -> anyhow::Result<CallCost> {
        self.next_result()
    }

    pub(super) fn next_result<T: serde::de::DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        self.ask("")
    }

    /// Sends the program a line, and returns its answer.
    pub(super) fn ask<T: serde::de::DeserializeOwned>(&mut self, line: &str) -> anyhow::Result<T> {
        writeln!(self.child.stdin.as_mut().expect("it is a pipe"), "{line}")
            .context("the client in Go has ended")?;
        let mut line = String::new();
        BufReader::new(self.child.stdout.as_mut().expect("it is a pipe")).read_line(&mut line)?;
        serde_json::from_str(&line).context("the client in Go has failed")
    }
}

impl Drop for GoCaller {
    fn drop(&mut self) {
        stop_child(&mut self.child, Duration::ZERO);
    }
}

/// Builds a program in `bench` into the directory of this one, where Go finds it up to date the next time.
pub(super) fn build(name: &str, setup: &ExperimentSetup) -> anyhow::Result<PathBuf> {
    setup.step("building the clients in Go")?;
    let program = std::env::current_exe()?.with_file_name(format!("pods-bench-{}", name.replace('/', "-")));
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    output(Command::new("go").args(["build", "-buildvcs=false", "-o"]).arg(&program).current_dir(sources))?;
    Ok(program)
}

pub(super) fn output(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(output.status.success(), "{command:?} has failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
