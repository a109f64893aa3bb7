//! Compares servers in interleaved rounds: A B C, A B C. So a change in the speed of the machine affects all
//! of them.
//!
//! Servers use one CPU, and the client another one. All servers read the same manifests with the same code.
//! The thread that does this is not part of their cost.

mod workload;

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use pods_bench::load;
use pods_bench::units::{Unit, bytes};

use crate::generate::PodPlan;
use crate::launch::{COMPARISON_SERVERS, ON_POLLED_RING, RunningServer, ServerProgram, SimulatedNode};
use crate::report::{ComparedFigure, Experiment, Figures, LAST_RELEASE, PODS_API, WorkloadResult};
use crate::setup::ExperimentSetup;
pub(crate) use workload::ALL;
use workload::{Scale, UNDER_QUOTA, Workload};

/// The servers that `--quick` compares: those in bench/budgets.toml.
const BUDGETED: [&str; 5] = [PODS_API, ON_EPOLL, ON_POLLED_RING, "floor", "tonic"];
const ON_EPOLL: &str = "pods-api-epoll";
/// The number of pods while events are measured. The cost of an event does not depend on it, and with few
/// pods the initial sync of a thousand watches is short.
const FAN_OUT_PODS: usize = 50;

/// Options of `compare`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CompareOptions {
    /// Interleaved rounds [default: 4, with --quick 3].
    #[arg(long)]
    rounds: Option<usize>,
    /// Number of pods.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..))]
    pods: u16,
    /// Size of each pod in bytes.
    #[arg(long, default_value_t = 6_000)]
    pod_bytes: usize,
    /// Measure only workloads whose name contains this. Can be repeated.
    #[arg(long)]
    only: Vec<String>,
    /// Limit each server to this number of CPUs with a quota of the kernel. Measures the workloads that this
    /// affects.
    #[arg(long, value_name = "CPUS")]
    cpu_quota: Option<f64>,
    /// Make only a few calls of each kind, to check that everything works.
    #[arg(long, conflicts_with = "quick")]
    smoke: bool,
}

/// Runs the comparison.
pub(crate) fn compare(options: &CompareOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (scale, rounds) = match (options.smoke, setup.is_quick) {
        (true, _) => (Scale::SMOKE, 1),
        (_, true) => (Scale::QUICK, 3),
        _ => (Scale::FULL, 4),
    };
    let rounds = options.rounds.unwrap_or(rounds).max(1);
    let mut memory = Figures::new("Memory after all workloads");
    let mut workloads = Vec::new();
    let mut pods_bytes = 0;
    for uses_few_pods in [false, true] {
        let wanted = options.workloads(uses_few_pods);
        if wanted.is_empty() {
            continue;
        }
        let pods = usize::from(options.pods);
        let pods = if uses_few_pods { pods.min(FAN_OUT_PODS) } else { pods };
        let plan = PodPlan { pods, pod_bytes: options.pod_bytes };
        let node = setup.simulated_node(plan, options.cpu_quota)?;
        let mut servers = start_servers(setup, &node)?;
        pods_bytes =
            load::list_pods(&servers[0].target)?.iter().map(Bytes::len).sum::<usize>().max(pods_bytes);
        for mut workload in wanted {
            if let Some(cpus) = options.cpu_quota
                && let Some(tonic) = servers.iter_mut().find(|server| server.name == "tonic")
            {
                workload.exceed(cpus, tonic, scale)?;
            }
            workloads.push(measure(setup, workload, &mut servers, rounds, scale)?);
        }
        for server in &servers {
            add_memory(&mut memory, server, pods)?;
        }
    }
    ensure!(!workloads.is_empty(), "no workload has such a name");
    let quota = options.cpu_quota.map_or_else(String::new, |cpus| format!(" with {cpus} CPUs each"));
    let title =
        format!("Servers{quota} in turn, with {} pods of {} in all", options.pods, bytes(pods_bytes as f64));
    let name = if options.cpu_quota.is_some() { "quota" } else { "compare" };
    let mut experiment = Experiment::new(name, title);
    experiment.tables.push(memory);
    experiment.tables.extend(compare_with_epoll(&workloads, PODS_API, "io_uring"));
    experiment.tables.extend(compare_with_epoll(&workloads, ON_POLLED_RING, "io_uring with poll"));
    experiment.workloads = workloads;
    Ok(experiment)
}

impl CompareOptions {
    fn workloads(&self, uses_few_pods: bool) -> Vec<Workload> {
        let all = if self.cpu_quota.is_some() { UNDER_QUOTA } else { ALL };
        let is_wanted = |workload: &&Workload| {
            workload.uses_few_pods() == uses_few_pods
                && (self.only.is_empty() || self.only.iter().any(|part| workload.id.contains(part.as_str())))
        };
        all.iter().filter(is_wanted).copied().collect()
    }
}

/// Starts all servers. pods-api is the first, because the results compare that one with the others.
fn start_servers(setup: &ExperimentSetup, node: &SimulatedNode) -> anyhow::Result<Vec<RunningServer>> {
    // Without --ours, only the comparison servers are measured.
    let on_io_uring = setup.program(PODS_API, &[]).ok();
    let on_epoll = setup.program(ON_EPOLL, &["--transport=epoll"]).ok();
    let on_polled_ring = setup.program(ON_POLLED_RING, &[]).ok();
    let others = COMPARISON_SERVERS.map(|name| ServerProgram { name, pods_api: None });
    let release =
        setup.release.clone().map(|path| ServerProgram { name: LAST_RELEASE, pods_api: Some((path, &[])) });
    let programs = [on_io_uring, release, on_epoll, on_polled_ring].into_iter().flatten().chain(others);
    let is_wanted = |program: &ServerProgram| !setup.is_quick || BUDGETED.contains(&program.name);
    let mut servers = Vec::new();
    for program in programs.filter(is_wanted) {
        setup.step(&format!("starting {}", program.name))?;
        let mut server = node.start(&program).with_context(|| format!("starting {}", program.name))?;
        server.target.ignored_thread = Some("manifest");
        servers.push(server);
    }
    Ok(servers)
}

/// Measures servers in turn under one load.
fn measure(
    setup: &ExperimentSetup,
    workload: Workload,
    servers: &mut [RunningServer],
    rounds: usize,
    scale: Scale,
) -> anyhow::Result<WorkloadResult> {
    let Workload { id, title, .. } = workload;
    let names = servers.iter().map(|server| server.name);
    let mut compared = WorkloadResult::new(id, title, workload.operation(), names);
    for round in 1..=rounds {
        for (server, result) in servers.iter_mut().zip(&mut compared.servers) {
            if result.failure.is_some() || !workload.is_supported_by(server) {
                continue;
            }
            setup.step(&format!("{title}, round {round} of {}: {}", rounds, server.name))?;
            match workload.run(server, scale) {
                Ok(sample) => result.samples.push(sample),
                Err(error) => result.failure = Some(format!("{error:#}{}", server.log_tail())),
            }
        }
    }
    Ok(compared)
}

/// Compares the CPU time with io_uring and with epoll. `None` if pods-api was not measured.
fn compare_with_epoll(workloads: &[WorkloadResult], server: &str, transport: &str) -> Option<Figures> {
    let column = format!("{transport} over epoll");
    let mut figures = Figures::new(&format!("Transports: {transport}"));
    // For each round, the logarithms of its ratios.
    let mut logarithms = BTreeMap::<usize, Vec<f64>>::new();
    for workload in workloads {
        let Some(ratio) = workload.ratio(server, ON_EPOLL, ComparedFigure::Cpu) else { continue };
        for (round, ratio) in ratio.rounds.into_iter().enumerate() {
            figures.add(&workload.title, &column, Unit::Factor, ratio);
            // A cost from which another one was subtracted can be negative.
            if ratio > 0.0 {
                logarithms.entry(round).or_default().push(ratio.ln());
            }
        }
    }
    for round in logarithms.values() {
        let mean = round.iter().sum::<f64>() / round.len() as f64;
        figures.add("geometric mean", &column, Unit::Factor, mean.exp());
    }
    (!figures.cells.is_empty()).then_some(figures)
}

/// Adds the memory of the process, and the peak of its cgroup. That has the socket buffers, but not the pages
/// of files that another cgroup has read first, so it can be lower. Only rows with the same number of pods
/// have had the same loads.
fn add_memory(memory: &mut Figures, server: &RunningServer, pods: usize) -> anyhow::Result<()> {
    let row = format!("{}, {pods} pods", server.name);
    let used = server.memory()?;
    memory.add(&row, "resident", Unit::Bytes, used.resident as f64);
    memory.add(&row, "peak", Unit::Bytes, used.peak as f64);
    if let Some(peak) = server.cgroup_peak() {
        memory.add(&row, "peak with socket buffers", Unit::Bytes, peak as f64);
    }
    if let Some(share) = server.throttled() {
        memory.add(&row, "periods in which the quota stopped it", Unit::Percent, share * 1e2);
    }
    Ok(())
}
