//! Measures what pods-api costs a Kubernetes node with many running pods, on which one client watches the
//! containers. The work that it causes in containerd, the kubelet and the disk counts, too.
//!
//! The same [`jobs`] run with a tenth of the pods, with the 110 of a default node, and then with all of them:
//! in turn without a server and with pods-api. Single calls go to servers that start after all pods. The
//! [`footprint`] follows, because its changes keep the kubelet busy for a while. The [`outage`] comes last.

mod footprint;
mod jobs;
mod outage;
mod runtime_calls;
mod saved_age;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::TestNode;
use pods_bench::units::Unit;

use super::go_client::GoClient;
use super::single_calls::{SingleCallOptions, SingleCalls};
use super::{pods, server};
use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::load::{WatchUntil, watch_containers};
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;
use jobs::JobCosts;

const REJECTED_POD_BYTES: usize = 7_000;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);
const RATIO: &str = "ratio";

/// Options of `dense`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DenseOptions {
    /// Pods that run [default: 400, with --quick 100].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    running: Option<u16>,
    /// Short jobs of each measurement, one every 3 s [default: 20, with --quick 5].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    jobs: Option<u16>,
    /// Further pods after the jobs, which run no containers.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    pods: u16,
    /// Rounds of each measurement with all pods [default: 4, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    /// Seconds of a round at rest. The default is the interval at which the servers list their sources.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    #[command(flatten)]
    single_calls: SingleCallOptions,
}

/// The node, and what has been measured on it.
struct DenseNode<'a> {
    node: TestNode,
    /// The number of its pods, without jobs.
    pods: usize,
    /// The number of jobs of each measurement.
    jobs: u16,
    /// The length of a round at rest.
    period: Duration,
    job_costs: Figures,
    ratios: Figures,
    notes: Vec<String>,
    is_incomplete: bool,
    setup: &'a ExperimentSetup,
}

/// Starts a node, measures, and removes the node.
pub(crate) fn dense(options: &DenseOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (running, jobs, rounds) = if setup.is_quick { (100, 5, 1) } else { (400, 20, 4) };
    let running = usize::from(options.running.unwrap_or(running));
    let jobs = options.jobs.unwrap_or(jobs);
    let rounds = options.rounds.unwrap_or(rounds);
    let rejected = PodPlan { pods: options.pods.into(), pod_bytes: REJECTED_POD_BYTES };
    let mut node = DenseNode {
        node: pods::start_empty_node(running + usize::from(jobs), setup)?,
        pods: 0,
        jobs,
        period: Duration::from_secs(options.seconds),
        job_costs: Figures::new("Jobs"),
        ratios: Figures::new("Ratios"),
        notes: Vec::new(),
        is_incomplete: false,
        setup,
    };
    node.compare_jobs(running, rounds)?;
    pods::delete_jobs(&node.node)?;
    let client = GoClient::build(running, setup)?;
    let calls = SingleCalls::new(&node.node, &client, options.single_calls, setup)?.of_grpc(rounds);
    let calls = node.note_failure("single calls", calls)?;
    let costs = footprint::measure(&mut node, rejected, rounds);
    let costs = node.note_failure("the footprint", costs)?;
    let outage = outage::measure(&mut node, running, rounds);
    let outage = node.note_failure("the outage", outage)?;

    let title = format!("A Kubernetes node with {running} running pods and {jobs} short jobs");
    let mut experiment = Experiment::new("dense", title);
    experiment.tables = [node.job_costs, node.ratios]
        .into_iter()
        .chain(calls)
        .chain(costs.into_iter().flatten())
        .chain(outage)
        .collect();
    Ok(Experiment { notes: node.notes, is_incomplete: node.is_incomplete, ..experiment })
}

impl DenseNode<'_> {
    fn compare_jobs(&mut self, running: usize, rounds: u16) -> anyhow::Result<()> {
        self.run_pods(running.div_ceil(10).min(pods::DEFAULT_MAX_PODS))?;
        let few = self.measure_jobs("pods-api, a tenth of the pods", Some("few"))?;
        if let Some(few) = &few {
            self.add_ratio(
                "CPU during the jobs with a tenth of the pods, over the kubelet",
                few.server / few.kubelet,
            );
        }
        self.run_pods(running.min(pods::DEFAULT_MAX_PODS))?;
        for _ in 0..rounds {
            if let Some(costs) = self.measure_jobs("pods-api, a default node", Some("default"))? {
                self.add_ratio(
                    "CPU during the jobs on a default node, over the kubelet",
                    costs.server / costs.kubelet,
                );
            }
        }
        self.run_pods(running)?;
        for round in 1..=rounds {
            self.setup.step(&format!("jobs, round {round} of {rounds}"))?;
            let mut without = None;
            let mut ours = None;
            let mut series = [(&mut without, "no server", None), (&mut ours, PODS_API, Some("all"))];
            // The order alternates, so that a drift in the machine's speed favours neither side.
            series.rotate_left(usize::from((round - 1) % 2));
            for (costs, row, server) in series {
                *costs = self.measure_jobs(row, server)?;
            }
            if let Some(ours) = ours {
                self.add_comparisons(&ours, without.as_ref(), few.as_ref());
            }
        }
        Ok(())
    }

    fn add_comparisons(&mut self, ours: &JobCosts, without: Option<&JobCosts>, few: Option<&JobCosts>) {
        if let Some(without) = without {
            self.add_ratio("containerd during the jobs, over no server", ours.runtime / without.runtime);
        }
        if let Some(few) = few {
            self.add_ratio("CPU during the jobs, over a tenth of the pods", ours.server / few.server);
        }
    }

    /// Starts pods until so many run, and waits until the node is at rest.
    fn run_pods(&mut self, count: usize) -> anyhow::Result<()> {
        if count == self.pods {
            return Ok(());
        }
        pods::create_running(
            &self.node,
            std::mem::replace(&mut self.pods, count)..count,
            |_| {},
            self.setup,
        )?;
        self.setup.step("waiting until the kubelet is at rest")?;
        // The kubelet reports a running pod once more at its first periodic sync, after 60 to 90 s.
        self.setup.wait(self.period * 3)
    }

    fn measure_jobs(&mut self, row: &str, server: Option<&'static str>) -> anyhow::Result<Option<JobCosts>> {
        let costs = jobs::measure(self, row, server);
        self.note_failure(row, costs)
    }

    /// Continues after a measurement that has failed, because the pods have taken minutes to start.
    fn note_failure<T>(&mut self, what: &str, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        if let Err(error) = &result {
            let note = format!("{what}: not measured to the end: {error:#}");
            self.setup.step(&note)?;
            self.notes.push(note);
            self.is_incomplete = true;
        }
        Ok(result.ok())
    }

    fn add_ratio(&mut self, row: &str, ratio: f64) {
        self.ratios.add(row, RATIO, Unit::Factor, ratio);
    }

    /// Starts a server without saved state. Each round uses the same job names, so [`saved_age`] would
    /// otherwise count a new job as already saved.
    fn start_server(&self, name: &'static str, arguments: &[&str]) -> anyhow::Result<RunningServer> {
        let state = self.node.path(server::state_directory(name));
        if state.exists() {
            std::fs::remove_dir_all(&state).with_context(|| format!("removing {}", state.display()))?;
        }
        let mut server = server::start(&self.node, name, arguments, self.setup)?;
        server.wait_for_pods(self.pods)?;
        watch_containers(&server.target, WatchUntil::ServerEnds)?;
        Ok(server)
    }

    /// Waits until no pod has changed for this time.
    fn wait_for_last_change(&self, quiet: Duration) -> anyhow::Result<()> {
        let versions =
            || self.node.kubectl(&["get", "pods", "--output=jsonpath={.items[*].metadata.resourceVersion}"]);
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let mut last = versions()?;
        loop {
            self.setup.wait(quiet)?;
            let current = versions()?;
            if current == last {
                return Ok(());
            }
            last = current;
            ensure!(Instant::now() < deadline, "pods still change after {CHANGE_TIMEOUT:?}");
        }
    }
}
