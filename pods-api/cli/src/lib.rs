//! The client commands: `get`, `lookup`, `annotate`, `whoami`, `doctor`, `kubeconfig`, `inject`, `version`
//! and `completion`.
//!
//! `get pods` and `get containers` also work with the kubelet's own Pods API. Each command uses one thread.
//!
//! It must not know the state of a running server, other than by asking it.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the fuzz targets use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

mod annotate;
mod arguments;
mod changes;
pub mod compare;
mod completion;
mod connect;
mod container_stream;
mod containers;
mod custom_columns;
pub mod doctor;
mod error;
mod get;
mod go_template;
pub mod inject;
mod json_path;
mod kubeconfig;
mod linux_namespace;
mod list;
mod lookup;
mod lookup_key;
mod manual;
mod output;
mod pods;
mod probe;
mod processes;
mod selection;
mod sort;
mod status;
mod table;
mod template;
mod version;
mod watches;
mod whoami;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

pub use arguments::{advice_for_kubectl_command, advice_for_several_processes, arrange_arguments};
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand};
pub use completion::complete;
use error::ClientError;
use pods_api_process::causes::with_causes;

/// The exit code of the program for an invalid command line or configuration.
pub const EXIT_USAGE: u8 = 64;

/// What a client can ask of a server.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the pods of this node, their containers, or the open watches
    Get(get::Get),
    /// Find one pod by its UID, name, IP, container, process, cgroup or network namespace
    Lookup(lookup::Lookup),
    /// Show how the server identifies this caller, and what it may do
    Whoami(whoami::WhoAmI),
    /// Check the health of the server on this machine
    Doctor(doctor::Doctor),
    /// Print a configuration for kubectl. The server needs --kubernetes-listen
    Kubeconfig(kubeconfig::PrintKubeconfig),
    /// Print manifests so that their pods use the pods-api of their node as their API server
    Inject(inject::Inject),
    /// Print the version and the commit of this binary, and of the server on this machine
    Version(version::Version),
    /// Print a script with which a shell completes commands, namespaces and pods
    #[command(after_help = completion::EXAMPLES)]
    Completion {
        /// The shell to complete in
        shell: clap_complete::Shell,
    },
    /// Copy the input, and add the pod and the container to each line that has a PID, a cgroup, an ID or a
    /// pod IP
    Annotate(annotate::Annotate),
    /// Ask the server in this container whether it lives or is ready, for the probes of Kubernetes
    #[command(hide = true)]
    Probe {
        /// What to ask
        kind: probe::ProbeKind,
    },
    /// Write the manual pages into a directory, for packages
    #[command(hide = true)]
    Manual {
        /// The directory, which must exist
        directory: PathBuf,
    },
}

/// How to reach the server.
#[derive(Debug, Clone, Args)]
struct ServerAddress {
    /// UNIX socket of the server [default: /run/pods-api/pods-api.sock, else the kubelet's,
    /// /var/lib/kubelet/pods-api/pods-api.sock]
    #[arg(long, global = true, env = "PODS_API_SOCKET", value_name = "PATH", value_parser = socket_parser())]
    socket: Option<PathBuf>,
}

/// Runs a client command, and prints its error. Returns 0 after success, 64 for an invalid command line, and
/// 1 for any other error. `program` returns the definition of the whole command line, which the manual pages
/// are made from.
///
/// If this function were generic, the caller's crate would compile all commands.
#[must_use]
pub fn run(command: Command, program: fn() -> clap::Command) -> ExitCode {
    let outcome = match command {
        Command::Get(get) => in_runtime(get.run()),
        Command::Lookup(lookup) => in_runtime(lookup.run()),
        Command::Whoami(whoami) => in_runtime(whoami.run()),
        Command::Doctor(doctor) => doctor.run(),
        Command::Kubeconfig(kubeconfig) => kubeconfig.run(),
        Command::Inject(inject) => inject.run(),
        Command::Version(version) => version.run(),
        Command::Completion { shell } => completion::print_script(&shell.to_string()),
        Command::Annotate(annotate) => in_runtime(annotate.run()),
        Command::Probe { kind } => probe::run(kind),
        Command::Manual { directory } => manual::write(program(), &directory).map_err(ClientError::from),
    };
    exit_code(outcome)
}

/// Prints the error of a command.
fn exit_code(outcome: Result<(), ClientError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is_closed_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            report(&error);
            if error.is_usage() { ExitCode::from(EXIT_USAGE) } else { ExitCode::FAILURE }
        }
    }
}

/// Runs `work` on this thread, and the connection on another one. The server closes a connection that is not
/// read, and this thread blocks while a pager does not read the output.
fn in_runtime<T>(work: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(work)
}

/// Prints an error and its causes. Ignores that stderr may be closed.
fn report(error: &ClientError) {
    let _ = writeln!(io::stderr(), "{}{}", error.prefix(), with_causes(error));
}

/// Parses the path of a UNIX socket. Accepts an address like `unix:///run/...`, too, as crictl and gRPC
/// clients do.
pub fn socket_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| {
        let without_scheme = path.to_str().and_then(|text| text.strip_prefix("unix://")).map(PathBuf::from);
        without_scheme.unwrap_or(path)
    })
}
