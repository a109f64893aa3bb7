//! The command line.

mod experiment;
mod load;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::cluster::{ClusterOptions, DenseOptions, InformerOptions, cluster, dense, informers};
use crate::compare::{CompareOptions, compare};
use crate::density::{DensityOptions, density};
use crate::detect::detect;
use crate::fleet::{FleetOptions, MovedOptions, chart, fleet, moved};
use crate::kernel::kernel;
use crate::launch;
use crate::neighbour::{neighbour, run_greedy_caller};
use crate::resume::resume;
use crate::servers::{self, ServeOptions};
use crate::soak::{SoakOptions, soak};
use experiment::ExperimentCommand;

/// Measures servers of the Kubelet Pods API: loads a running server, or compares servers in experiments.
#[derive(Debug, Parser)]
#[command(name = "pods-bench", version)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Load a running server with GetPod.
    Get(load::RequestOptions),
    /// Load a running server with ListPods.
    List(load::RequestOptions),
    /// Open many watches at once, and measure their initial sync.
    Sync(load::SyncOptions),
    /// Open connections one after the other, with one GetPod on each.
    Connect(load::TargetOptions),
    /// Experiment: compare pods-api with other servers.
    Compare(ExperimentCommand<CompareOptions>),
    /// Experiment: measure how costs grow with the number and the size of the pods.
    Density(ExperimentCommand<DensityOptions>),
    /// Experiment: measure how soon a watch reports the end of a container. Needs root.
    Detect(ExperimentCommand<()>),
    /// Experiment: measure the cost of identifying callers, and of the eBPF programs. Needs root.
    Kernel(ExperimentCommand<()>),
    /// Experiment: compare pods-api with the kubelet on a Kubernetes node with many pods. Needs root.
    Cluster(ExperimentCommand<ClusterOptions>),
    /// Experiment: measure what pods-api costs a Kubernetes node with many running pods and short jobs. Needs root.
    #[command(alias = "footprint")]
    Dense(ExperimentCommand<DenseOptions>),
    /// Experiment: compare pods-api with the API server, both with many informers. Needs root.
    Informers(ExperimentCommand<InformerOptions>),
    /// Experiment: measure what the API server saves when the agents of many nodes move to pods-api. Needs root.
    Fleet(ExperimentCommand<FleetOptions>),
    /// Experiment: compare the first sync and the gets of a moved agent with those at the API server. Needs root.
    Moved(ExperimentCommand<MovedOptions>),
    /// Experiment: measure the containers of the Helm chart at rest, and on a saturated node. Needs root.
    Chart(ExperimentCommand<()>),
    /// Experiment: measure how much a greedy caller slows down another caller.
    Neighbour(ExperimentCommand<()>),
    /// Experiment: measure the cost of resuming all watches after their connections were lost.
    Resume(ExperimentCommand<()>),
    /// Check that clients keep the right pods while a node has faults, and that pods-api does not grow. Needs root.
    Soak(SoakOptions),
    /// Show stored results, and compare them with budgets and with older results.
    Report(report::ReportOptions),
    /// Run a comparison server.
    Serve(ServeOptions),
    /// Be the greedy caller of `neighbour`.
    #[command(hide = true)]
    Greedy { socket: PathBuf },
}

/// Runs the command. The exit code is 1 if a budget is missed.
pub(crate) fn run(line: CommandLine) -> anyhow::Result<ExitCode> {
    launch::raise_descriptor_limit()?;
    match line.command {
        Command::Get(options) => load::get(&options)?,
        Command::List(options) => load::list(&options)?,
        Command::Sync(options) => load::sync(&options)?,
        Command::Connect(options) => load::connect(&options)?,
        Command::Compare(command) => command.execute(compare)?,
        Command::Density(command) => command.execute(density)?,
        Command::Detect(command) => command.execute(|(), setup| detect(setup))?,
        Command::Kernel(command) => command.execute(|(), setup| kernel(setup))?,
        Command::Cluster(command) => command.execute(cluster)?,
        Command::Dense(command) => command.execute(dense)?,
        Command::Informers(command) => command.execute(informers)?,
        Command::Fleet(command) => command.execute(fleet)?,
        Command::Moved(command) => command.execute(moved)?,
        Command::Chart(command) => command.execute(|(), setup| chart(setup))?,
        Command::Neighbour(command) => command.execute(|(), setup| neighbour(setup))?,
        Command::Resume(command) => command.execute(|(), setup| resume(setup))?,
        Command::Soak(options) => soak(&options)?,
        Command::Report(options) => return report::report(&options),
        Command::Serve(options) => servers::run(&options)?,
        Command::Greedy { socket } => run_greedy_caller(&socket)?,
    }
    Ok(ExitCode::SUCCESS)
}
