//! The peak of the resident memory of pods-api while it reads all pods: at a first start, a relist, a restart
//! and a handover. Also its peak with a memory limit, while ten agents start.
//!
//! The API server and the kubelet's Pods API are simulated, and have the same pods. The kubelet has rejected
//! these pods, so they have no containers. The server runs without eBPF, whose maps do not grow with the
//! pods.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_bench::process::STEP;
use pods_bench::units::{Unit, bytes, count};
use tempfile::TempDir;

use crate::cgroup::ServerCgroups;
use crate::generate::{self, PodPlan, parse_node};
use crate::launch::{self, RunningServer};
use crate::load;
use crate::report::{Experiment, Figures, PODS_API};
use crate::servers::SimulatedSources;
use crate::setup::ExperimentSetup;

const ROUNDS: usize = 3;
/// Numbers and sizes of pods: large pods, many pods, and as many failed pods as a cluster keeps by default.
const NODES: &[(usize, usize)] = &[(1_000, 30_000), (5_000, 10_000), (12_500, 15_000)];

/// The memory limit of the chart.
const CHART_LIMIT_BYTES: u64 = 768 << 20;
/// The limit that an operator may choose instead, if the pods of a node have at most [`FEW_POD_BYTES`].
const LOW_LIMIT_BYTES: u64 = 256 << 20;
const FEW_POD_BYTES: usize = 30_000_000;

/// The time for reading all lists. It is enough for a debug build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The precision of the time until a server is ready.
const READY_INTERVAL: Duration = Duration::from_millis(10);
/// The time that the server gets to apply its last list, and to save the pods.
const SETTLE_TIME: Duration = Duration::from_secs(2);

const API_SERVER_LISTS: &str = "pods_api_apiserver_lists_total ";
const KUBELET_LISTS: &str = "pods_api_upstream_lists_total ";

/// Options of `peaks`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PeakOptions {
    /// A node as PODSxBYTES. Can be repeated [default: 1000x30000, 5000x10000 and 12500x15000].
    #[arg(long = "node", value_parser = parse_node)]
    nodes: Vec<(usize, usize)>,
}

/// The sources of a node, and the directory with their files and those of its servers.
struct PeakNode<'a> {
    setup: &'a ExperimentSetup,
    pods: usize,
    sources: SimulatedSources,
    directory: TempDir,
}

/// Measures every node, and one without pods.
pub(crate) fn peaks(options: &PeakOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let nodes = if options.nodes.is_empty() { NODES } else { &options.nodes };
    let mut figures = Figures::new("Peaks of resident memory");
    for _ in 0..if setup.is_quick { 1 } else { ROUNDS } {
        measure("no pods", PodPlan { pods: 0, pod_bytes: 0 }, &mut figures, setup)?;
        for &(pods, pod_bytes) in nodes {
            let row = format!("{} x {}", count(pods as f64), bytes(pod_bytes as f64));
            measure(&row, PodPlan { pods, pod_bytes }, &mut figures, setup).context(row)?;
        }
    }
    let mut experiment = Experiment::new("peaks", "Memory of pods-api while it reads all pods".to_owned());
    experiment.notes.push("a handover has the peak of the new server; the old one runs beside it".to_owned());
    experiment.tables.push(figures);
    Ok(experiment)
}

fn measure(row: &str, plan: PodPlan, figures: &mut Figures, setup: &ExperimentSetup) -> anyhow::Result<()> {
    setup.step(&format!("{row}: first start"))?;
    let node = PeakNode::new(plan, setup)?;
    let first = node.start_server(ServerCgroups::default())?;
    let first_start = node.peak_after_lists(&first, 1)?;
    figures.add(row, "pods", Unit::Bytes, first.metric("pods_api_pod_bytes ")?);

    setup.step(&format!("{row}: relist"))?;
    first.reset_peak()?;
    let lists = first.metric(API_SERVER_LISTS)? as u32;
    node.sources.expire_watches();
    let relist = node.peak_after_lists(&first, lists + 1)?;
    drop(first);

    setup.step(&format!("{row}: restart"))?;
    let started = Instant::now();
    let restarted = node.start_server(ServerCgroups::default())?;
    node.wait_until(&restarted, READY_INTERVAL, || Ok(restarted.has_logged(" ready pods=")))?;
    let time_until_ready = started.elapsed();
    let restart = node.peak_after_lists(&restarted, 1)?;

    setup.step(&format!("{row}: handover"))?;
    let successor = node.start_server(ServerCgroups::default())?;
    let handover = node.peak_after_lists(&successor, 1)?;

    let peaks =
        [("first start", first_start), ("relist", relist), ("restart", restart), ("handover", handover)];
    let mut highest = 0;
    for (column, peak) in peaks {
        figures.add(row, column, Unit::Bytes, peak as f64);
        highest = highest.max(peak);
    }
    figures.add(row, "highest", Unit::Bytes, highest as f64);
    figures.add(row, "ready after a restart", Unit::Micros, time_until_ready.as_secs_f64() * 1e6);
    drop(restarted);
    drop(successor);

    setup.step(&format!("{row}: ten agents"))?;
    let limit = if plan.pods * plan.pod_bytes <= FEW_POD_BYTES { LOW_LIMIT_BYTES } else { CHART_LIMIT_BYTES };
    let limited = node.start_server(ServerCgroups::with_memory_limit(limit)?)?;
    node.peak_after_lists(&limited, 1)?;
    limited.reset_peak()?;
    load::start_ten_agents(&limited.target, &node.kubernetes_socket(), plan.pods)
        .with_context(|| format!("ten agents{}", limited.log_tail()))?;
    figures.add(row, "ten agents", Unit::Bytes, limited.memory()?.peak as f64);
    figures.add(row, "memory limit", Unit::LimitBytes, limit as f64);
    Ok(())
}

impl<'a> PeakNode<'a> {
    fn new(plan: PodPlan, setup: &'a ExperimentSetup) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("pods-bench-").tempdir()?;
        let path = directory.path();
        // A handover needs a state directory outside the directory of the sockets.
        std::fs::create_dir(path.join("run"))?;
        let pods = generate::rejected_pods(plan)?;
        let sources =
            SimulatedSources::start(pods, &path.join("run/kubelet.sock"), &path.join("kubeconfig"))?;
        Ok(Self { setup, pods: plan.pods, sources, directory })
    }

    /// Starts a server. It takes over from one that runs.
    fn start_server(&self, cgroups: ServerCgroups) -> anyhow::Result<RunningServer> {
        let path = self.directory.path();
        let socket = path.join("run/pods.sock");
        let mut command =
            launch::pods_api_command(self.setup.pods_api()?, None, &socket, &path.join("manifests"));
        command.args(["--sources", "apiserver,upstream", "--ebpf", "off", "--outage-probes", "off"]);
        command.arg("--kubeconfig").arg(path.join("kubeconfig"));
        command.arg("--kubelet-socket").arg(path.join("run/kubelet.sock"));
        command.arg("--kubernetes-socket").arg(self.kubernetes_socket());
        command.arg("--state-dir").arg(path.join("state"));
        RunningServer::spawn(PODS_API, command, socket, cgroups)
    }

    fn kubernetes_socket(&self) -> PathBuf {
        self.directory.path().join("run/kubernetes.sock")
    }

    /// Waits until the server has this number of lists from the API server, and the kubelet's pods from both
    /// the start of its watch and a call of `ListPods`. Returns its peak in bytes.
    fn peak_after_lists(&self, server: &RunningServer, api_server_lists: u32) -> anyhow::Result<u64> {
        self.wait_until(server, STEP, || {
            Ok(server.metric(API_SERVER_LISTS)? >= f64::from(api_server_lists)
                && server.metric(KUBELET_LISTS)? >= 2.0
                && server.metric("pods_api_pods ")? == self.pods as f64)
        })?;
        self.setup.wait(SETTLE_TIME)?;
        Ok(server.memory()?.peak)
    }

    /// Repeats `holds` until it is true. An error counts as false, because a server that starts has no
    /// metrics yet.
    fn wait_until(
        &self,
        server: &RunningServer,
        interval: Duration,
        holds: impl Fn() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let result = holds();
            if let Ok(true) = result {
                return Ok(());
            }
            ensure!(server.is_running(), "the server has ended{}", server.log_tail());
            ensure!(Instant::now() < deadline, "no pods after {TIMEOUT:?}: {result:?}{}", server.log_tail());
            self.setup.wait(interval)?;
        }
    }
}
