//! The command line.

mod experiment;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use pods_bench::commands::{TargetOptions, connect};
use pods_bench::process::raise_descriptor_limit;

use crate::cluster::{
    AgentOptions, ClusterOptions, DenseOptions, InformerOptions, NewPodOptions, ShipperOptions,
    SocketOptions, agent, cluster, dense, informers, new_pods, shipper, socket,
};
use crate::compare::{CompareOptions, compare};
use crate::density::{DensityOptions, density};
use crate::detect::detect;
use crate::fleet::{FleetOptions, MovedOptions, chart, fleet, moved};
use crate::kernel::{kernel, lookups};
use crate::namespaces::{NamespaceOptions, namespaces};
use crate::neighbour::{neighbour, run_greedy_caller};
use crate::peaks::{PeakOptions, peaks};
use crate::servers::{self, ServeOptions};
use crate::soak::{SoakOptions, soak};
use experiment::ExperimentCommand;

/// Experiments for the development of pods-api. They start their own servers; do not run them on a node in
/// use.
#[derive(Debug, Parser)]
#[command(name = "pods-experiments", version, term_width = 120)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare pods-api with other servers.
    Compare(ExperimentCommand<CompareOptions>),
    /// Measure how costs grow with the number and the size of the pods.
    Density(ExperimentCommand<DensityOptions>),
    /// Measure whether the costs depend on the number of namespaces in the cluster, and compare their first sync with that of an informer. Needs root, unless `--real 0`.
    Namespaces(ExperimentCommand<NamespaceOptions>),
    /// Measure how soon a handler has a new pod with its namespace, and the reads that this costs. Needs root.
    NewPods(ExperimentCommand<NewPodOptions>),
    /// Measure the peak of the memory at a start, a relist, a restart and a handover. Needs root.
    Peaks(ExperimentCommand<PeakOptions>),
    /// Measure how soon a watch reports the end of a container. Needs root.
    Detect(ExperimentCommand<()>),
    /// Measure the cost of identifying callers, and of the eBPF programs. Needs root.
    Kernel(ExperimentCommand<()>),
    /// Compare a lookup over HTTP with one over gRPC. Needs root.
    Lookups(ExperimentCommand<()>),
    /// Compare the first sync of an informer of namespaces at the socket with that at the API server. Needs root.
    Socket(ExperimentCommand<SocketOptions>),
    /// Compare pods-api with the kubelet on a Kubernetes node with many pods. Needs root.
    Cluster(ExperimentCommand<ClusterOptions>),
    /// Compare the cost of an admitted agent's calls with that of root's, and at other servers. Needs root.
    Agent(ExperimentCommand<AgentOptions>),
    /// Measure what pods-api costs a Kubernetes node with many running pods and short jobs. Needs root.
    Dense(ExperimentCommand<DenseOptions>),
    /// Compare pods-api with the API server, both with many informers. Needs root.
    Informers(ExperimentCommand<InformerOptions>),
    /// Compare the example log shipper with OpenTelemetry's k8sattributes processor. Needs root.
    Shipper(ExperimentCommand<ShipperOptions>),
    /// Measure what the API server saves when the agents of many nodes move to pods-api. Needs root.
    Fleet(ExperimentCommand<FleetOptions>),
    /// Compare the first sync and the gets of a moved agent with those at the API server. Needs root.
    Moved(ExperimentCommand<MovedOptions>),
    /// Measure the containers of the Helm chart at rest, and on a saturated node. Needs root.
    Chart(ExperimentCommand<()>),
    /// Measure how much a greedy caller slows down another caller.
    Neighbour(ExperimentCommand<()>),
    /// Check that clients keep the right pods while a node has faults, and that pods-api does not grow. Needs
    /// root.
    Soak(SoakOptions),
    /// Show stored results, and compare them with budgets and with older results.
    Report(report::ReportOptions),
    /// Run a comparison server.
    Serve(ServeOptions),
    /// Be the greedy caller of `neighbour`.
    #[command(hide = true)]
    Greedy { socket: PathBuf },
    /// Be the caller of `kernel` that opens many connections.
    #[command(hide = true)]
    Connect(TargetOptions),
}

/// The exit code is 1 if a report shows a regression.
pub(crate) fn run() -> anyhow::Result<ExitCode> {
    let CommandLine { command } = CommandLine::parse();
    raise_descriptor_limit()?;
    match command {
        Command::Compare(command) => command.execute(compare)?,
        Command::Density(command) => command.execute(density)?,
        Command::Namespaces(command) => command.execute(namespaces)?,
        Command::NewPods(command) => command.execute(new_pods)?,
        Command::Peaks(command) => command.execute(peaks)?,
        Command::Detect(command) => command.execute(|(), setup| detect(setup))?,
        Command::Kernel(command) => command.execute(|(), setup| kernel(setup))?,
        Command::Lookups(command) => command.execute(|(), setup| lookups(setup))?,
        Command::Socket(command) => command.execute(socket)?,
        Command::Cluster(command) => command.execute(cluster)?,
        Command::Agent(command) => command.execute(agent)?,
        Command::Dense(command) => command.execute(dense)?,
        Command::Informers(command) => command.execute(informers)?,
        Command::Shipper(command) => command.execute(shipper)?,
        Command::Fleet(command) => command.execute(fleet)?,
        Command::Moved(command) => command.execute(moved)?,
        Command::Chart(command) => command.execute(|(), setup| chart(setup))?,
        Command::Neighbour(command) => command.execute(|(), setup| neighbour(setup))?,
        Command::Soak(options) => soak(&options)?,
        Command::Report(options) => return report::report(&options),
        Command::Serve(options) => servers::run(&options)?,
        Command::Greedy { socket } => run_greedy_caller(&socket)?,
        Command::Connect(options) => connect(&options)?,
    }
    Ok(ExitCode::SUCCESS)
}
