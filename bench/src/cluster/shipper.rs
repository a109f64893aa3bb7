//! Compares the example in `examples/shipper` at pods-api with OpenTelemetry's k8sattributes processor at the
//! API server. Each measurement is a new process of the program in `bench/enrichers`.
//!
//! Only the API server and etcd of the node run. The pods have the status of running ones, but no containers.
//!
//! Both give each record the same attributes. The time for a record includes neither reading nor printing it.
//! The example starts from the path of the log, and the processor from the attributes that its receiver has
//! read from that path. A collector lets the processor enrich a batch of lines from one file at once.

mod deleted_pods;
mod objects;
mod rust_calls;

use std::io::{BufRead as _, BufReader, Seek as _, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, NODE_NAME, TestNode, stop_child};
use pods_bench::measure::Usage;
use pods_bench::units::Unit;

use self::objects::ClusterSize;
use super::go_client::{AT_API_SERVER, build, output};
use super::{SETTLE, metrics, pods};
use crate::cgroup::ServerCgroups;
use crate::launch::RunningServer;
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

const SOCKET: &str = "/run/pods-api/shipper/pods-api.sock";
const STATE: &str = "/run/pods-api/shipper/state";
const AT_PODS_API: [&str; 2] = ["--socket", SOCKET];
const WITH_PROCESSOR: [&str; 2] = ["--node", NODE_NAME];
const SMALL: ClusterSize = ClusterSize { pods: 110, namespaces: 20 };

const HEAP: &str = "heap";
const SYNC: &str = "CPU of the first sync";
const RECORD: &str = "CPU of a record";
const REQUESTS: &str = "requests to the API server";

/// Options of `shipper`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ShipperOptions {
    /// Pods of the large node.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(110..=5_000))]
    pods: u16,
    /// Namespaces of its cluster.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(20..=20_000))]
    namespaces: u16,
    /// Rounds on each node, each with a new server and both enrichers [default: 5, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    /// Pods that are deleted on the large node before the last measurement. 0 leaves that out.
    #[arg(long, default_value_t = 4_096, value_parser = clap::value_parser!(u16).range(0..=4_096))]
    deleted_pods: u16,
    /// The program in `bench/enrichers` of an earlier commit, whose example runs in each round, too.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
}

/// The program in `bench/enrichers`, on a node.
struct Enrichers<'a> {
    node: &'a TestNode,
    program: PathBuf,
}

/// What an enricher has cost its process.
#[derive(serde::Deserialize)]
struct EnricherCost {
    sync_micros: f64,
    heap_bytes: f64,
    record_micros: f64,
    attributes: usize,
    /// An earlier program can lack this.
    #[serde(default)]
    incomplete: usize,
}

/// Measures on the small node, adds objects, and measures on the large one.
pub(crate) fn shipper(options: &ShipperOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = options.rounds.unwrap_or(if setup.is_quick { 1 } else { 5 });
    let large = ClusterSize { pods: options.pods.into(), namespaces: options.namespaces.into() };
    let program = build("enrichers", setup)?;
    let mut node = pods::start_empty_node(0, setup)?;
    for component in [Component::ControllerManager, Component::Scheduler, Component::Kubelet] {
        node.stop_component(component);
    }
    let enrichers = Enrichers { node: &node, program };
    let earlier = options.earlier.as_ref().map(std::path::absolute).transpose()?;
    let earlier = earlier.map(|program| Enrichers { node: &node, program });

    let mut tables = ["Enrichers", "The server", "Calls in Rust", "Deleted pods"].map(Figures::new);
    let [of_enrichers, of_server, of_rust, of_deleted] = &mut tables;
    let mut present = ClusterSize::EMPTY;
    for (name, size) in [("small node", SMALL), ("large node", large)] {
        setup.step(&format!("creating {} pods and {} namespaces", size.pods, size.namespaces))?;
        for objects in size.objects_after(present) {
            enrichers.run(&["--create"], &objects)?;
        }
        present = size;

        for round in 1..=rounds {
            setup.step(&format!("round {round} of {rounds}: {name}"))?;
            let server = start_server(&node, size.pods, setup)?;
            enrichers.measure_server(&server, of_server, &format!("added to pods-api, {name}"))?;
            let paths = rust_calls::measure(&node.path(SOCKET), of_rust, &format!("Rust library, {name}"))?;
            enrichers.compare(&paths, earlier.as_ref(), of_enrichers, name)?;
        }
    }
    if options.deleted_pods > 0 {
        deleted_pods::measure(&enrichers, large, options.deleted_pods.into(), rounds, of_deleted, setup)?;
    }

    let title = format!(
        "A log shipper with {} pods and {} namespaces, and with {} and {}",
        SMALL.pods, SMALL.namespaces, large.pods, large.namespaces
    );
    let mut experiment = Experiment::new("shipper", title);
    experiment.tables = tables.into();
    Ok(experiment)
}

/// Starts a server without saved objects, and waits until it is at rest.
fn start_server(node: &TestNode, pods: usize, setup: &ExperimentSetup) -> anyhow::Result<RunningServer> {
    let _ = std::fs::remove_dir_all(node.path(STATE));
    std::fs::create_dir_all(node.path(STATE))?;
    let mut command = node.command(setup.pods_api()?)?;
    command.args(["serve", "--sources=apiserver", "--cri-socket=none", "--ebpf=off", "--socket", SOCKET]);
    // The kubelet's credentials may not read namespaces.
    command.args(AT_API_SERVER).args(["--node-name", NODE_NAME, "--state-dir", STATE]);
    // It can take minutes to delete thousands of pods.
    command.arg("--tombstone-seconds=3600");
    let mut server = RunningServer::spawn(PODS_API, command, node.path(SOCKET), ServerCgroups::default())?;
    server.wait_for_pods(pods)?;
    setup.wait(SETTLE)?;
    Ok(server)
}

impl Enrichers<'_> {
    /// Measures what the first agent costs a server, while that agent runs.
    fn measure_server(&self, server: &RunningServer, figures: &mut Figures, row: &str) -> anyhow::Result<()> {
        let (requests, heap) = (self.requests()?, server.memory()?.heap);
        let usage = Usage::of(server.target.pid)?;
        let mut agent = self.command(&AT_PODS_API)?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut measure = || {
            // The agent answers after its sync, which has a time limit.
            writeln!(agent.stdin.as_mut().expect("it is a pipe"))?;
            let answer = BufReader::new(agent.stdout.as_mut().expect("it is a pipe")).lines().next();
            answer.context("the example has ended")??;
            figures.add(row, SYNC, Unit::Micros, Usage::of(server.target.pid)?.since(&usage).micros_per(1));
            // The server saves the objects, and frees the memory of their list.
            std::thread::sleep(SETTLE);
            figures.add(row, HEAP, Unit::Bytes, server.memory()?.heap as f64 - heap as f64);
            figures.add(row, REQUESTS, Unit::Count, self.requests()? - requests);
            Ok(())
        };
        let result = measure();
        stop_child(&mut agent, Duration::ZERO);
        result
    }

    /// Lets the example, the processor and any earlier example enrich records of the logs with these paths.
    fn compare(
        &self,
        paths: &[String],
        earlier: Option<&Self>,
        figures: &mut Figures,
        node_name: &str,
    ) -> anyhow::Result<()> {
        let ours = self.measure(AT_PODS_API, paths, figures, &format!("example, {node_name}"))?;
        let earlier = earlier.map(|earlier| ("earlier example", earlier, AT_PODS_API));
        for (name, program, arguments) in earlier.into_iter().chain([("processor", self, WITH_PROCESSOR)]) {
            let theirs = program.measure(arguments, paths, figures, &format!("{name}, {node_name}"))?;
            ensure!(
                ours.attributes == theirs.attributes,
                "the example gives {} attributes, and the {name} {}",
                ours.attributes,
                theirs.attributes
            );
            let row = format!("example over {name}, {node_name}");
            for ((column, _, ours), (_, _, theirs)) in ours.columns().into_iter().zip(theirs.columns()) {
                figures.add(&row, column, Unit::Factor, ours / theirs);
            }
        }
        Ok(())
    }

    /// Adds a row with what one enricher costs its process.
    fn measure(
        &self,
        [flag, value]: [&str; 2],
        paths: &[String],
        figures: &mut Figures,
        row: &str,
    ) -> anyhow::Result<EnricherCost> {
        let requests = self.requests()?;
        let cost: EnricherCost = serde_json::from_slice(&self.run(&["--measure", flag, value], paths)?)?;
        ensure!(cost.incomplete == 0, "{row}: {} of {} logs lack attributes", cost.incomplete, paths.len());
        for (column, unit, value) in cost.columns() {
            figures.add(row, column, unit, value);
        }
        figures.add(row, REQUESTS, Unit::Count, self.requests()? - requests);
        Ok(cost)
    }

    /// The number of requests so far for what an enricher can read.
    fn requests(&self) -> anyhow::Result<f64> {
        metrics::requests(self.node, &["pods", "namespaces", "nodes", "replicasets", "jobs"])
    }

    /// Runs the program with these lines as its input, and returns its output.
    fn run(&self, arguments: &[&str], lines: &[String]) -> anyhow::Result<Vec<u8>> {
        let mut input = tempfile::tempfile()?;
        input.write_all(lines.join("\n").as_bytes())?;
        input.rewind()?;
        output(self.command(arguments)?.stdin(input))
    }

    fn command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let [_, kubeconfig] = AT_API_SERVER;
        let mut command = self.node.command(&self.program)?;
        command.args(arguments).env("KUBECONFIG", kubeconfig);
        Ok(command)
    }
}

impl EnricherCost {
    fn columns(&self) -> [(&'static str, Unit, f64); 3] {
        [
            (HEAP, Unit::Bytes, self.heap_bytes),
            (SYNC, Unit::Micros, self.sync_micros),
            (RECORD, Unit::Micros, self.record_micros),
        ]
    }
}
