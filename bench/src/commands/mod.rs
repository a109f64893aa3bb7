//! The command line.

mod experiment;
mod load;
mod load_report;
mod node;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::cluster::{
    ClusterOptions, DenseOptions, InformerOptions, NewPodOptions, ShipperOptions, SocketOptions, cluster,
    dense, informers, new_pods, shipper, socket,
};
use crate::compare::{CompareOptions, compare};
use crate::density::{DensityOptions, density};
use crate::detect::detect;
use crate::fleet::{FleetOptions, MovedOptions, chart, fleet, moved};
use crate::kernel::{kernel, lookups};
use crate::namespaces::{NamespaceOptions, namespaces};
use crate::neighbour::{neighbour, run_greedy_caller};
use crate::peaks::{PeakOptions, peaks};
use crate::process::raise_descriptor_limit;
use crate::servers::{self, ServeOptions};
use crate::soak::{SoakOptions, soak};
use experiment::ExperimentCommand;

/// Loads a running server of the Kubelet Pods API, and measures it.
#[derive(Debug, Parser)]
#[command(name = "pods-bench", version)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare pods-api with the kubelet of this node, with a few calls a second for 20 seconds.
    Node(node::NodeOptions),
    /// Load a running server with GetPod.
    Get(load::RequestOptions),
    /// Load a running server with ListPods.
    List(load::RequestOptions),
    /// Open many watches at once, and measure their initial sync.
    Sync(load::SyncOptions),
    /// Open connections one after the other, with one GetPod on each.
    Connect(load::TargetOptions),
    #[command(flatten)]
    Development(DevelopmentCommand),
}

#[derive(Debug, Subcommand)]
enum DevelopmentCommand {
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
}

/// Parses the command line. The help lists the commands for development in a section of their own.
fn parse() -> Command {
    let mut program = CommandLine::command();
    let mut section = "For the development of pods-api. Experiments start their own servers; do not run them on a node in use:\n".to_owned();
    for command in DevelopmentCommand::augment_subcommands(clap::Command::default()).get_subcommands() {
        if let Some(about) = command.get_about().filter(|_| !command.is_hide_set()) {
            section += &format!("  {:<10} {about}\n", command.get_name());
        }
        program = program.mut_subcommand(command.get_name(), |command| command.hide(true));
    }
    CommandLine::from_arg_matches(&program.after_help(section).term_width(120).get_matches())
        .unwrap_or_else(|error| error.exit())
        .command
}

pub(crate) fn run() -> anyhow::Result<ExitCode> {
    let command = parse();
    raise_descriptor_limit()?;
    match command {
        Command::Node(options) => node::node(&options)?,
        Command::Get(options) => load::get(&options)?,
        Command::List(options) => load::list(&options)?,
        Command::Sync(options) => load::sync(&options)?,
        Command::Connect(options) => load::connect(&options)?,
        Command::Development(command) => return develop(command),
    }
    Ok(ExitCode::SUCCESS)
}

/// The exit code is 1 if a report shows a regression.
fn develop(command: DevelopmentCommand) -> anyhow::Result<ExitCode> {
    use DevelopmentCommand as Command;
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
    }
    Ok(ExitCode::SUCCESS)
}
