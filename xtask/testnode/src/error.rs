//! Errors of the test node.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Component;
use crate::programs::OLDEST_VERSION;

/// Why a test node, or something on it, does not work.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The machine lacks something that the node needs.
    #[error("{missing}; run: cargo xtask setup --for cluster")]
    Missing {
        /// What is missing.
        missing: String,
    },
    /// The oldest version of Kubernetes is not installed.
    #[error("Kubernetes {OLDEST_VERSION} is missing; run: cargo xtask setup")]
    OldestMissing,
    /// CRI-O is not built.
    #[error("CRI-O is missing; run: cargo xtask setup --for crio")]
    CrioMissing,
    /// Only root can create namespaces and cgroups.
    #[error("a test node needs root")]
    NotRoot,
    /// Another node's kubelet would kill the test node's pods, and the other way round.
    #[error(
        "pods run on this machine already (processes {processes} in {cgroup}), and the test node's kubelet would \
         kill them; stop them first"
    )]
    OtherPods {
        /// Some of the processes.
        processes: String,
        /// The cgroup that they are in or below.
        cgroup: PathBuf,
    },
    /// The lock of the machine's test nodes was not released in time.
    #[error("waited {seconds} s for the test node of {holder}")]
    Busy {
        /// The process that holds the lock.
        holder: String,
        /// How long this process waited.
        seconds: u64,
    },
    /// The kubelet finds exits only by its lists.
    #[error("the kubelet's metrics do not show a working stream of the runtime's events")]
    NoEventedPleg,
    /// There is no node to enter.
    #[error("no test node is running; start one with: cargo xtask cluster")]
    NotRunning,
    /// A pod has the socket that the component would serve.
    #[error("a pod of this node runs pods-api already, such as that of its DaemonSet; delete it first")]
    ServedByPod,
    /// A component ended or does not answer.
    #[error("{component} {problem}; the end of its log:\n{log}")]
    Component {
        /// The component that failed.
        component: Component,
        /// What happened.
        problem: String,
        /// The last lines that it logged.
        log: String,
    },
    /// The namespaces of the node cannot be created.
    #[error("the node's namespaces cannot be created:\n{log}")]
    Namespaces {
        /// What the commands printed.
        log: String,
    },
    /// A command failed.
    #[error("`{command}` failed: {output}")]
    Command {
        /// The command line.
        command: String,
        /// How it ended and what it printed.
        output: String,
    },
    /// A file or a process could not be used.
    #[error("{action}")]
    Io {
        /// What was tried.
        action: String,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
}

impl NodeError {
    /// Returns a function for `map_err` that adds the action and the path or program to the error.
    pub(crate) fn at(
        action: &'static str,
        object: &(impl AsRef<Path> + ?Sized),
    ) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action: format!("{action} {}", object.as_ref().display()), source }
    }
}

/// Runs a command, which must succeed, and returns its standard output.
pub(crate) fn succeed(command: &mut Command) -> Result<String, NodeError> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = command
        .stdin(std::process::Stdio::null())
        .output()
        .map_err(NodeError::at("starting", &format!("`{line}`")))?;
    if !output.status.success() {
        let printed = String::from_utf8_lossy(&output.stderr);
        return Err(NodeError::Command { command: line, output: format!("{}\n{printed}", output.status) });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
