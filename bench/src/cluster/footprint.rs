//! Measures what pods-api costs a Kubernetes node on which no client asks for anything: its memory, its CPU time at
//! rest, and that of a changed label. The release runs on the same node at the same time.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_api::wire::PodView;
use pods_api_testnode::TestNode;

use super::{KUBELET_SOCKET, SETTLE, STEP, pods, target};
use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::load::list_pods;
use crate::measure::{Cost, ServerCgroups, Usage};
use crate::report::{Experiment, Figures, PODS_API, Unit, bytes};
use crate::setup::ExperimentSetup;

const POD_BYTES: usize = 7_000;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);
const RELEASE: &str = "release";
const RATIO: &str = "ratio";
const LABEL: &str = "bench";

/// Options of `footprint`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FootprintOptions {
    /// Pods that run.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u8).range(1..=100))]
    running: u8,
    /// Further pods, which run no containers.
    #[arg(long, default_value_t = 440, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    pods: u16,
    /// Rounds of each measurement [default: 3, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    /// Seconds of a round at rest. The default is the interval at which the servers list their sources.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
}

/// The servers on the node, pods-api first, and what has been measured.
struct Footprint<'a> {
    servers: Vec<RunningServer>,
    kubelet: u32,
    /// The share of a CPU that each server uses at rest.
    at_rest: Vec<f64>,
    pods_bytes: usize,
    costs: Figures,
    ratios: Figures,
    node: TestNode,
    setup: &'a ExperimentSetup,
}

/// Starts a node, measures, and removes the node.
pub(crate) fn footprint(options: &FootprintOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = options.rounds.unwrap_or(if setup.is_quick { 1 } else { 3 });
    let (running, pods) = (usize::from(options.running), usize::from(options.pods));
    let period = Duration::from_secs(options.seconds);
    let node = pods::start_node_with(running, PodPlan { pods, pod_bytes: POD_BYTES }, setup)?;
    setup.step("waiting until the kubelet has reported every status")?;
    // It reports a running pod once more at its first periodic sync, after 60 to 90 s.
    wait(period * 2, setup)?;
    wait_for_last_change(&node, period / 2, setup)?;
    setup.step("starting the servers")?;
    let release = setup.release.as_deref().map(|path| (RELEASE, path));
    let programs = [(PODS_API, setup.pods_api()?)].into_iter().chain(release);
    let servers = programs.map(|(name, program)| start(&node, name, program, running + pods));
    let servers = servers.collect::<anyhow::Result<Vec<_>>>()?;
    let mut footprint = Footprint {
        pods_bytes: list_pods(&servers[0].target)?.iter().map(|pod| pod.len()).sum(),
        servers,
        kubelet: target(&node, KUBELET_SOCKET)?.pid,
        at_rest: Vec::new(),
        costs: Figures::new("Costs"),
        ratios: Figures::new("Ratios"),
        node,
        setup,
    };
    // After their start, the servers list the kubelet's pods more often.
    setup.step("waiting until the servers are at rest")?;
    wait(period + SETTLE * 2, setup)?;
    for round in 1..=rounds {
        setup.step(&format!("at rest, round {round} of {rounds}"))?;
        footprint.measure_rest(period)?;
    }
    for round in 1..=rounds {
        setup.step(&format!("changing labels, round {round} of {rounds}"))?;
        footprint.measure_changes(&round.to_string())?;
    }
    for server in &footprint.servers {
        let resident = server.memory()?.resident as f64;
        footprint.costs.add(server.name, "resident after the changes", Unit::Bytes, resident);
    }
    let size = bytes(footprint.pods_bytes as f64);
    let title = format!("A Kubernetes node with {running} running pods and {pods} more, {size} in all");
    let mut experiment = Experiment::new("footprint", title);
    experiment.tables = vec![footprint.costs, footprint.ratios];
    Ok(experiment)
}

/// Starts a server with everything that the default one has, but at paths of its own.
fn start(node: &TestNode, name: &'static str, program: &Path, pods: usize) -> anyhow::Result<RunningServer> {
    let directory = format!("/run/pods-api/{name}");
    std::fs::create_dir_all(node.path(&directory))?;
    let socket = format!("{directory}/pods-api.sock");
    let mut command = node.command(program)?;
    command.args(["serve", "--admin=127.0.0.1:0", "--socket", &socket, "--kubelet-socket", KUBELET_SOCKET]);
    command.arg(format!("--kubernetes-socket={directory}/kubernetes.sock"));
    command.arg(format!("--state-dir=/var/lib/pods-api/{name}"));
    let mut server = RunningServer::spawn(name, command, node.path(&socket), ServerCgroups::default())?;
    server.wait_for_pods(pods)?;
    Ok(server)
}

impl Footprint<'_> {
    fn measure_rest(&mut self, period: Duration) -> anyhow::Result<()> {
        let kubelet = Usage::of(self.kubelet)?;
        let costs = self.costs_of(|| wait(period, self.setup))?;
        let kubelet = Usage::of(self.kubelet)?.since(&kubelet).utilisation();
        self.at_rest = costs.iter().map(Cost::utilisation).collect();
        let memory = self.servers.iter().map(RunningServer::memory).collect::<anyhow::Result<Vec<_>>>()?;
        for ((server, share), memory) in self.servers.iter().zip(&self.at_rest).zip(&memory) {
            self.costs.add(server.name, "CPU at rest", Unit::Percent, share * 1e2);
            self.costs.add(server.name, "heap", Unit::Bytes, memory.heap as f64);
            self.costs.add(server.name, "resident", Unit::Bytes, memory.resident as f64);
        }
        self.costs.add("kubelet", "CPU at rest", Unit::Percent, kubelet * 1e2);
        let mut add = |row, ratio| self.ratios.add(row, RATIO, Unit::Factor, ratio);
        add("CPU at rest, over the kubelet", self.at_rest[0] / kubelet);
        add("heap, over the size of the pods", memory[0].heap as f64 / self.pods_bytes as f64);
        if let [ours, release] = memory[..] {
            add("resident, over the release", ours.resident as f64 / release.resident as f64);
        }
        Ok(())
    }

    /// Sets a label of every pod to a new value.
    fn measure_changes(&mut self, value: &str) -> anyhow::Result<()> {
        let costs = self.costs_of(|| {
            self.node.kubectl(&["label", "pods", "--all", "--overwrite", &format!("{LABEL}={value}")])?;
            wait(SETTLE, self.setup)
        })?;
        let mut micros = Vec::new();
        for ((server, cost), at_rest) in self.servers.iter().zip(costs).zip(&self.at_rest) {
            let pods = list_pods(&server.target)?;
            for pod in &pods {
                let has_label = PodView::parse(pod)?.labels.contains(&(LABEL.into(), value.into()));
                ensure!(has_label, "{} has a pod without the new label", server.name);
            }
            let extra = (cost.utilisation() - at_rest) * cost.elapsed().as_secs_f64();
            let each = extra * 1e6 / pods.len() as f64;
            self.costs.add(server.name, "CPU of a changed pod", Unit::Micros, each);
            micros.push(each);
        }
        if let [ours, release] = micros[..] {
            self.ratios.add("CPU of a changed pod, over the release", RATIO, Unit::Factor, ours / release);
        }
        Ok(())
    }

    /// Returns the cost of each server during `work`.
    fn costs_of(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<Cost>> {
        let read = || self.servers.iter().map(|server| Usage::of(server.target.pid));
        let before = read().collect::<anyhow::Result<Vec<_>>>()?;
        work()?;
        read().zip(before).map(|(after, before)| Ok(after?.since(&before))).collect()
    }
}

/// Waits until no pod has changed for this time.
fn wait_for_last_change(node: &TestNode, quiet: Duration, setup: &ExperimentSetup) -> anyhow::Result<()> {
    let versions =
        || node.kubectl(&["get", "pods", "--output=jsonpath={.items[*].metadata.resourceVersion}"]);
    let (deadline, mut last) = (Instant::now() + CHANGE_TIMEOUT, versions()?);
    loop {
        wait(quiet, setup)?;
        if std::mem::replace(&mut last, versions()?) == last {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "pods still change after {CHANGE_TIMEOUT:?}");
    }
}

fn wait(period: Duration, setup: &ExperimentSetup) -> anyhow::Result<()> {
    let end = Instant::now() + period;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        setup.check_for_signal()?;
        std::thread::sleep(left.min(STEP));
    }
    Ok(())
}
