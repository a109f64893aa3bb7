//! The command line.

mod load;
mod load_report;
mod node;

use clap::{Parser, Subcommand};

use crate::process::raise_descriptor_limit;
pub use load::{TargetOptions, connect};

/// Loads a running server of the Kubelet Pods API, and measures it.
#[derive(Debug, Parser)]
#[command(name = "pods-bench", version, term_width = 120)]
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
    Connect(TargetOptions),
}

/// Runs the command that the arguments of this process name.
pub fn run() -> anyhow::Result<()> {
    let CommandLine { command } = CommandLine::parse();
    raise_descriptor_limit()?;
    match command {
        Command::Node(options) => node::node(&options),
        Command::Get(options) => load::get(&options),
        Command::List(options) => load::list(&options),
        Command::Sync(options) => load::sync(&options),
        Command::Connect(options) => connect(&options),
    }
}
