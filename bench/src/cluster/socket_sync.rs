//! Compares the CPU time that the first sync of a client-go informer of namespaces takes at the socket of
//! pods-api with that at a real API server. Each sync is a new process of `bench/caches/namespaces`.
//!
//! Only the API server and etcd of the node run.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, NODE_NAME, TestNode};
use pods_bench::measure::{Cost, Spread, Usage};
use pods_bench::units::Unit;

use super::go_client::{AT_API_SERVER, build, output};
use super::{SETTLE, pid, pods};
use crate::cgroup::ServerCgroups;
use crate::launch::RunningServer;
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

const SOCKET: &str = "/run/pods-api/sync/pods-api.sock";
const KUBERNETES_SOCKET: &str = "/run/pods-api/sync/kubernetes.sock";

/// The number of namespaces of each cluster, and its row.
const CLUSTERS: [(usize, &str); 2] = [(20, "20 namespaces"), (5_000, "5,000 namespaces")];

/// How long a server gets to finish the work of an informer that has ended.
const PAUSE: Duration = Duration::from_millis(100);

/// Options of `socket`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SocketOptions {
    /// Starts of the server for each number of namespaces [default: 5, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
}

/// A node whose cluster has a known number of namespaces.
struct SyncedCluster<'a> {
    node: TestNode,
    program: PathBuf,
    namespaces: usize,
    setup: &'a ExperimentSetup,
}

#[derive(serde::Deserialize)]
struct InformerSync {
    namespaces: usize,
}

/// Starts a node, measures with few and then with many namespaces, and removes the node.
pub(crate) fn socket(options: &SocketOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (rounds, syncs) = if setup.is_quick { (1, 3) } else { (5, 7) };
    let rounds = options.rounds.unwrap_or(rounds);
    let program = build("caches/namespaces", setup)?;
    let mut node = pods::start_empty_node(0, setup)?;
    for component in [Component::ControllerManager, Component::Scheduler, Component::Kubelet] {
        node.stop_component(component);
    }
    let namespaces = node.kubectl(&["get", "namespaces", "--output=name"])?.lines().count();
    let mut cluster = SyncedCluster { node, program, namespaces, setup };

    let mut figures = Figures::new("CPU of the server for the first sync of an informer");
    for (namespaces, row) in CLUSTERS {
        cluster.grow_to(namespaces)?;
        for round in 1..=rounds {
            setup.step(&format!("{row}, round {round} of {rounds}"))?;
            let [first, ours, theirs] = cluster.measure(syncs)?;
            figures.add(row, PODS_API, Unit::Micros, ours);
            figures.add(row, "API server", Unit::Micros, theirs);
            figures.add(row, "ratio", Unit::Factor, ours / theirs);
            figures.add(row, "with the list of pods-api", Unit::Micros, first);
        }
    }
    let mut experiment = Experiment::new("socket", "Informers of namespaces at the socket".to_owned());
    experiment.tables = vec![figures];
    Ok(experiment)
}

impl SyncedCluster<'_> {
    fn grow_to(&mut self, namespaces: usize) -> anyhow::Result<()> {
        self.setup.step(&format!("creating {namespaces} namespaces"))?;
        let numbers = [format!("--first={}", self.namespaces), format!("--create={namespaces}")];
        output(self.node.command(&self.program)?.args(AT_API_SERVER).args(numbers))?;
        self.namespaces = namespaces;
        Ok(())
    }

    /// Starts a server. Returns its microseconds for the first informer, which makes it list the namespaces,
    /// and the medians of the further informers at both servers.
    fn measure(&self, syncs: usize) -> anyhow::Result<[f64; 3]> {
        let server = self.start_server()?;
        let at_socket = || self.sync(["--kubernetes-socket", KUBERNETES_SOCKET], server.target.pid);
        let first = at_socket()?;

        let api_server = pid(&self.node, Component::ApiServer)?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..syncs {
            ours.push(at_socket()?);
            theirs.push(self.sync(AT_API_SERVER, api_server)?);
        }
        let median = |micros: &[f64]| anyhow::Ok(Spread::of(micros).context("there was no sync")?.median);
        Ok([first, median(&ours)?, median(&theirs)?])
    }

    fn start_server(&self) -> anyhow::Result<RunningServer> {
        let socket = self.node.path(SOCKET);
        std::fs::create_dir_all(socket.parent().expect("the socket is in a directory"))?;
        let mut command = self.node.command(self.setup.pods_api()?)?;
        command.args(["serve", "--sources=apiserver", "--cri-socket=none", "--ebpf=off", "--state-dir=off"]);
        command.args([
            "--socket",
            SOCKET,
            "--kubernetes-socket",
            KUBERNETES_SOCKET,
            "--node-name",
            NODE_NAME,
        ]);
        command.args(AT_API_SERVER);
        let mut server = RunningServer::spawn(PODS_API, command, socket, ServerCgroups::default())?;
        server.wait_for_pods(0)?;
        self.setup.wait(SETTLE)?;
        Ok(server)
    }

    /// Runs an informer until it has synced, and returns the microseconds of the server with this process ID.
    /// Subtracts what the server uses otherwise in the same time.
    fn sync(&self, address: [&str; 2], server: u32) -> anyhow::Result<f64> {
        let before = Usage::of(server)?;
        let printed = output(self.node.command(&self.program)?.args(address))?;
        self.setup.wait(PAUSE)?;
        let cost = Usage::of(server)?.since(&before);

        let InformerSync { namespaces } = serde_json::from_slice(&printed)?;
        ensure!(namespaces == self.namespaces, "the informer with {address:?} has {namespaces} namespaces");
        Ok(cost.micros_per(1) - Cost::without_load(server, cost.elapsed())?.micros_per(1))
    }
}
