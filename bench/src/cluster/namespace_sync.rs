//! Compares the first sync of namespaces in pods-api with that of a client-go informer, at a real API server.
//! Each measurement has a new server, and a new process of the program in `bench/caches/namespaces`.
//!
//! Only the API server and etcd of the node run.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_proto::podsapi::v1::ObjectKind;
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_testnode::{Component, NODE_NAME, TestNode, stop_child};
use pods_bench::units::Unit;
use serde_json::json;
use tokio::time::timeout;

use super::go_client::{AT_API_SERVER, build, output};
use super::{SETTLE, SYNC_TIMEOUT, metrics, pods};
use crate::cgroup::ServerCgroups;
use crate::launch::RunningServer;
use crate::load::watch_kinds;
use crate::report::{Figures, PODS_API};
use crate::setup::ExperimentSetup;

const DIRECTORY: &str = "/run/pods-api/namespaces";
pub(super) const SOCKET: &str = "/run/pods-api/namespaces/pods-api.sock";
const RELAY_KUBECONFIG: &str = "/run/pods-api/namespaces/kubeconfig";

const TIME: &str = "time until the first sync";
const REQUESTS: &str = "requests that the API server has answered";

/// A node whose cluster has many namespaces.
struct LargeCluster<'a> {
    node: TestNode,
    program: PathBuf,
    namespaces: usize,
    setup: &'a ExperimentSetup,
}

/// Refuses each fourth request for namespaces. It ends on drop.
struct RefusingRelay(Child);

#[derive(serde::Deserialize)]
struct NamespaceInformerSync {
    micros: f64,
    namespaces: usize,
}

/// Starts a node, adds this many namespaces, and measures both clients in turn.
pub(crate) fn first_sync_of_namespaces(
    namespaces: usize,
    rounds: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    let program = build("caches/namespaces", setup)?;
    let node = start_control_plane(setup)?;
    let cluster = LargeCluster { node, program, namespaces, setup };
    setup.step(&format!("creating {namespaces} namespaces"))?;
    output(cluster.command(AT_API_SERVER[1])?.arg(format!("--create={namespaces}")))?;

    let mut figures = Figures::new("At a real API server");
    for round in 1..=rounds {
        setup.step(&format!("round {round} of {rounds}: at a real API server"))?;
        for (is_busy, suffix) in [(false, ""), (true, ", each fourth request refused")] {
            let ours = cluster.measure(is_busy, LargeCluster::sync_server)?;
            let theirs = cluster.measure(is_busy, LargeCluster::sync_informer)?;
            for (index, (row, unit)) in
                [(TIME, Unit::Micros), (REQUESTS, Unit::Count)].into_iter().enumerate()
            {
                let row = format!("{row}{suffix}");
                figures.add(&row, PODS_API, unit, ours[index]);
                figures.add(&row, "informer", unit, theirs[index]);
                figures.add(&row, "pods-api over informer", Unit::Factor, ours[index] / theirs[index]);
            }
        }
    }
    Ok(figures)
}

impl LargeCluster<'_> {
    /// Returns the microseconds that `sync` has measured with a kubeconfig, and its requests for namespaces.
    fn measure(
        &self,
        is_busy: bool,
        sync: fn(&Self, &str) -> anyhow::Result<f64>,
    ) -> anyhow::Result<[f64; 2]> {
        let relay = if is_busy { Some(self.start_relay()?) } else { None };
        let requests = || metrics::requests(&self.node, &["namespaces"]);
        let before = requests()?;
        let micros = sync(self, if relay.is_some() { RELAY_KUBECONFIG } else { AT_API_SERVER[1] })?;
        // The API server counts a watch anew when it has ended.
        self.setup.wait(Duration::from_millis(500))?;
        Ok([micros, requests()? - before])
    }

    /// Measures from a client's call until the namespaces are current.
    fn sync_server(&self, kubeconfig: &str) -> anyhow::Result<f64> {
        let _server = start_server(&self.node, kubeconfig, self.setup)?;
        let socket = self.node.path(SOCKET);

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let start = Instant::now();
        runtime.block_on(async { timeout(SYNC_TIMEOUT, until_current(&socket)).await })??;
        Ok(start.elapsed().as_secs_f64() * 1e6)
    }

    fn sync_informer(&self, kubeconfig: &str) -> anyhow::Result<f64> {
        let sync: NamespaceInformerSync = serde_json::from_slice(&output(&mut self.command(kubeconfig)?)?)?;
        ensure!(sync.namespaces > self.namespaces, "the informer has only {} namespaces", sync.namespaces);
        Ok(sync.micros)
    }

    /// Starts the relay, and writes its address into [`RELAY_KUBECONFIG`].
    fn start_relay(&self) -> anyhow::Result<RefusingRelay> {
        let mut command = self.command(AT_API_SERVER[1])?;
        let mut relay =
            RefusingRelay(command.arg("--relay").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let address = BufReader::new(relay.0.stdout.as_mut().expect("it is a pipe")).lines().next();
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": address.context("the relay has ended")??}}],
            "users": [{"name": "u", "user": {}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        std::fs::write(self.node.path(RELAY_KUBECONFIG), kubeconfig.to_string())?;
        Ok(relay)
    }

    fn command(&self, kubeconfig: &str) -> anyhow::Result<Command> {
        let mut command = self.node.command(&self.program)?;
        command.args(["--kubeconfig", kubeconfig]);
        Ok(command)
    }
}

impl Drop for RefusingRelay {
    fn drop(&mut self) {
        stop_child(&mut self.0, Duration::ZERO);
    }
}

/// Starts a node on which only the API server and etcd run.
pub(super) fn start_control_plane(setup: &ExperimentSetup) -> anyhow::Result<TestNode> {
    let mut node = pods::start_empty_node(0, setup)?;
    for component in [Component::ControllerManager, Component::Scheduler, Component::Kubelet] {
        node.stop_component(component);
    }
    std::fs::create_dir_all(node.path(DIRECTORY))?;
    Ok(node)
}

/// Starts a server at [`SOCKET`] whose only source is the API server, and waits until it is at rest.
pub(super) fn start_server(
    node: &TestNode,
    kubeconfig: &str,
    setup: &ExperimentSetup,
) -> anyhow::Result<RunningServer> {
    let mut command = node.command(setup.pods_api()?)?;
    command.args(["serve", "--sources=apiserver", "--cri-socket=none", "--ebpf=off", "--state-dir=off"]);
    command.args(["--socket", SOCKET, "--kubeconfig", kubeconfig, "--node-name", NODE_NAME]);
    let mut server = RunningServer::spawn(PODS_API, command, node.path(SOCKET), ServerCgroups::default())?;
    server.wait_for_pods(0)?;
    setup.wait(SETTLE)?;
    Ok(server)
}

async fn until_current(socket: &Path) -> anyhow::Result<()> {
    let mut events = watch_kinds(socket, &[ObjectKind::Namespace]).await?;
    loop {
        let event = events.message().await?.context("the watch of metadata has ended")?;
        if event.status.is_some_and(|status| status.state() == State::Current) {
            return Ok(());
        }
    }
}
