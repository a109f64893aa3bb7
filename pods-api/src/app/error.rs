//! Errors that end the server.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use pods_api_cli::EXIT_USAGE;
use pods_api_core::apiserver::credentials::{CredentialsError, NodeNameError};
use pods_api_core::pod::NodeName;
use pods_api_kubernetes::CertificateError;
use pods_api_net::transport::{BindError, StartError};
use pods_api_sources::kernel::EbpfUnavailable;

use super::seccomp::SeccompError;
use crate::app::privileges::PrivilegesError;
use crate::config::ConfigError;

/// The exit code for an internal failure.
pub(super) const EXIT_INTERNAL: u8 = 70;

/// Why the server did not start, or stopped without a signal.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppError {
    /// The UNIX socket cannot be created.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The workers cannot be started.
    #[error(transparent)]
    Transport(#[from] StartError),
    /// The admin listener cannot use its address.
    #[error("--admin {address}: cannot listen there; give another address, or none")]
    Admin { address: SocketAddr, source: io::Error },
    /// A task has ended without which the server would show outdated pods or not answer.
    #[error("internal failure; please report this with the log")]
    Task(#[from] pods_api_process::supervisor::TaskFailure),
    /// The eBPF programs are required and cannot be loaded.
    #[error("--ebpf require: {0}")]
    Ebpf(EbpfUnavailable),
    /// The user named the API server as a source, or credentials for it, and there are none that work.
    #[error("no usable credentials for the API server")]
    Credentials(#[source] CredentialsError),
    /// There is no certificate for the Kubernetes API over TLS.
    #[error("--kubernetes-listen: no certificate")]
    Certificate(#[from] CertificateError),
    /// The server cannot use the certificate authority that the user provides.
    #[error("--tls-ca: give a directory with tls.crt and tls.key of a certificate authority")]
    ProvidedAuthority(#[source] CertificateError),
    /// The state directory has no token, and none can be created.
    #[error("--kubernetes-listen: cannot create a token for {}", .directory.display())]
    HostToken { directory: PathBuf, source: io::Error },
    /// The state directory has the secrets of another node, and they cannot be moved aside.
    #[error("{} has the CA key and the token of another node; delete `ca` and `token` there", .directory.display())]
    ForeignSecrets { directory: PathBuf, source: io::Error },
    /// Without its entries, the server would deny the agents, or give them everything by the rule `uid=0`.
    #[error("--accounts-dir {}: cannot read the entries; give a directory, which can be empty", .directory.display())]
    Entries { directory: PathBuf, source: io::Error },
    /// The standby does not know where agents call.
    #[error(
        "the standby needs the address of the server; give the same --kubernetes-listen, such as 10.0.0.7:10270"
    )]
    StandbyAddress,
    /// This node has no valid name.
    #[error(transparent)]
    NodeName(#[from] NodeNameError),
    /// The server has assumed a wrong name for this node, and has saved the right one.
    #[error("the credentials belong to the node {0}; the next start uses this name")]
    OtherNodeName(NodeName),
    /// Only a new start by systemd makes the directory of the kubelet's socket writable.
    #[error("the kubelet's directory is new or was emptied; the next start serves the kubelet's socket path")]
    NewKubeletDirectory,
    /// A flag cannot work in this process.
    #[error(transparent)]
    Config(ConfigError),
    /// While this server waited to take over, a later one has served. This one would let revisions go back.
    #[error("a server that started after this one has served in the meantime; start this one again")]
    Overtaken,
    /// This server has handed over, and now no server is left.
    #[error("the server that took over the sockets has ended; start this one again")]
    SuccessorEnded,
    /// The process cannot drop its capabilities.
    #[error("cannot drop capabilities")]
    Privileges(#[from] PrivilegesError),
    /// The server would run without any seccomp filter.
    #[error(
        "--seccomp: cannot install the filter; use a kernel with CONFIG_SECCOMP_FILTER, or remove the flag"
    )]
    Seccomp(#[from] SeccompError),
    /// A thread, a runtime or a signal handler cannot be started.
    #[error("cannot start {what}")]
    Start { what: &'static str, source: io::Error },
}

impl AppError {
    /// Returns a function for `map_err` that adds what could not be started.
    pub(super) fn start(what: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Start { what, source }
    }

    /// The exit code of the program.
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Task(_) => EXIT_INTERNAL,
            // The configuration is the cause, so another start would fail, too.
            Self::Bind(error) if error.is_of_configuration() => EXIT_USAGE,
            Self::NodeName(_) | Self::Config(_) | Self::StandbyAddress => EXIT_USAGE,
            _ => 1,
        }
    }
}
