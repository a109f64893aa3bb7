//! `cargo xtask cluster`: runs pods-api on a real Kubernetes node, to try it by hand. The crate
//! `pods-api-testnode` starts the node and removes it when the command ends.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use pods_api_testnode::{Component, Options, TEST_IMAGE, TestNode, Version, programs};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::run;
use crate::setup::{self, Purpose};
use crate::shell::{bold, has_program, root, say};

pub(crate) const WORKLOADS: &str = "xtask/src/cluster/workloads.yaml";
const STATIC_POD: &str = "xtask/src/cluster/static-pod.yaml";
/// Path of the static pod's manifest on the node.
const MANIFEST: &str = "/etc/kubernetes/manifests/proxy.yaml";
/// Path of the server's socket on the node.
const SOCKET: &str = "/run/pods-api/pods-api.sock";

/// Starts a shell that shows where it is, and completes commands and names of pods.
const SHELL: &str = r#"exec bash --rcfile <(pods-api completion bash; echo 'PS1="node:\w# "')"#;

/// What to expect after an outage of the API server.
const KUBELET_DELAY: &str = "after a long stop, the kubelet can take a minute or two to connect again. New pods stay \
                             Pending until then; to avoid the wait, stop and start the kubelet";

/// The arguments of `cargo xtask cluster`.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ClusterArguments {
    #[command(subcommand)]
    action: Option<NodeAction>,
    /// Run this pods-api binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Download Kubernetes 1.29 with micromamba, instead of compiling the newest version for ten minutes.
    /// That node has no crictl, and its kubelet has no Pods API.
    #[arg(long)]
    prebuilt: bool,
}

/// Commands for a node that runs in another terminal.
#[derive(Subcommand)]
enum NodeAction {
    /// Runs a command on the node, such as kubectl, ctr or pods-api. Without one, opens a shell.
    Run {
        /// The command and its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Stops a program of the node, such as kube-apiserver or kubelet.
    Stop {
        /// The name of the program.
        component: Component,
    },
    /// Starts a program of the node again.
    Start {
        /// The name of the program.
        component: Component,
    },
}

/// Runs `cargo xtask cluster`.
pub(crate) fn execute(arguments: &ClusterArguments) -> Result<ExitCode> {
    match &arguments.action {
        None => run_node(arguments)?,
        Some(NodeAction::Run { command }) => {
            let shell = ["bash", "-c", SHELL].map(str::to_owned);
            let command = if command.is_empty() { &shell } else { &**command };
            let mut on_node = TestNode::running()?.command(&command[0])?;
            // The path for programs outside of the node. On the node, the server and its clients have the
            // default paths.
            on_node.env_remove("PODS_API_SOCKET");
            // The namespace in which the kubelet's containers are, for ctr.
            on_node.args(&command[1..]).env("CONTAINERD_NAMESPACE", "k8s.io");
            // Replaces this process, so that a signal to it reaches the command.
            return Err(on_node.exec()).context("entering the node");
        }
        Some(NodeAction::Stop { component }) => {
            let mut node = TestNode::running()?;
            say(format_args!("stopping {component}"));
            node.stop_component(*component);
            say(format_args!("{component} is stopped"));
        }
        Some(NodeAction::Start { component }) => {
            let mut node = TestNode::running()?;
            if node.pid(*component).is_some() {
                say(format_args!("{component} was already running; stop it first to start it anew"));
            } else {
                node.start_component(*component)?;
                say(format_args!("{component} is running"));
                if *component == Component::ApiServer {
                    say(KUBELET_DELAY);
                }
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts the node with example pods, and removes it after Ctrl-C.
fn run_node(arguments: &ClusterArguments) -> Result<()> {
    if TestNode::running().is_ok() {
        bail!(
            "a node is running on this machine already: use it with `cargo xtask cluster run`, or end it where it was \
             started"
        );
    }
    let (purpose, version) = if arguments.prebuilt {
        (Purpose::PrebuiltCluster, Version::Oldest)
    } else {
        (Purpose::Cluster, Version::Newest)
    };
    if !arguments.prebuilt && !programs::are_built() && has_program("micromamba") {
        say("`cargo xtask cluster --prebuilt` starts sooner, because it does not compile Kubernetes");
    }
    setup::ensure(purpose)?;
    let binary = match &arguments.binary {
        Some(path) => path.canonicalize().with_context(|| format!("finding {}", path.display()))?,
        None => run::build()?,
    };
    say("starting a Kubernetes node; this takes some seconds");
    let mut node = TestNode::start_main_with(Options { version, ..Options::default() })?;
    node.install(&binary)?;
    node.link("grpcurl".as_ref(), &setup::grpcurl())?;
    let manifest = node.path(MANIFEST);
    fs::copy(root().join(STATIC_POD), &manifest).context("writing the static pod's manifest")?;
    node.kubectl(&["apply", "--filename", &root().join(WORKLOADS).to_string_lossy()])?;
    node.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    if let Err(error) = node.start_component(Component::PodsApi) {
        // Keep the node, so that the user can find the cause.
        say(error);
    }
    // Before this line, a signal ends this process immediately. The node is removed in that case, too.
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).context("registering signal handlers")?;
    print_introduction(&node);
    signals.forever().next();
    say("removing the node");
    Ok(())
}

fn print_introduction(node: &TestNode) {
    let command = |text: &str| bold(format_args!("cargo xtask cluster {text}"));
    eprintln!(
        "
A debug build of pods-api runs on the node without flags. From another terminal, in this directory:

  {}
  {}
  {}
      show the pods, their changes, and the API server's view of them
  {}
      open a shell on the node. It has kubectl, grpcurl and bpftool, but no network: pods can use only
      the image {TEST_IMAGE}, a BusyBox
  {}
      let programs outside of the node connect to its server, such as those in examples/clients/. For
      curl and bpftool, use the shell on the node
  {}
      change a static pod: a new pod replaces the old one. kubectl shows this some 15 seconds later
  {}
  {}
      stop and start the API server; pods-api serves the pods without it. The other programs are {}
  {}
  {}
      restart pods-api after a new build
  {}
      after the stop, run pods-api with flags. The DaemonSet needs this stop, too

Its log: {} (a restart renames it to pods-api.previous.log)
Ctrl-C removes everything.
",
        command("run -- pods-api get pods -A"),
        command("run -- pods-api get pods -A --watch"),
        command("run -- kubectl get pods -A"),
        command("run"),
        bold(format_args!("export PODS_API_SOCKET={}", node.path(SOCKET).display())),
        bold(format_args!("sed -i 's/tier: node/tier: edge/' {}", node.path(MANIFEST).display())),
        command("stop kube-apiserver"),
        command("start kube-apiserver"),
        Component::ALL
            .map(Component::name)
            .into_iter()
            .filter(|name| *name != "kube-apiserver")
            .collect::<Vec<_>>()
            .join(", "),
        command("stop pods-api"),
        command("start pods-api"),
        command("run -- pods-api serve --socket-mode 0666"),
        node.log_path(Component::PodsApi).display(),
    );
}
