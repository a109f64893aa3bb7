//! `cargo xtask run`: serves the pods of a recorded node and of one manifest, and shows their changes on the
//! terminal.
//!
//! The server is the ordinary one. It gets the recorded pods from an API server that this command plays. All
//! files are in one temporary directory, which is removed when the command ends.

mod record;
mod recording;
mod replay;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use pods_api_testnode::{NODE_NAME, stop_child};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use serde_json::json;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::recording::Recording;
use crate::shell::{bold, cargo, in_root, root, run, say, target};

/// Gives the crates of the server the features that they have in the tests, so that both share one build.
pub(crate) const TEST_FEATURES: &str = "--features=tokio/test-util,\
    pods-api-cli/testing,pods-api-core/testing,pods-api-kubernetes/testing,pods-api-proxy/testing";

/// The manifest that the user can edit.
const MANIFEST: &str = "examples/manifests/web-with-sidecar.yaml";
const UID: &str = "6f1c2a9e-3b7d-4c58-9a04-d2e8b5f7c613";

/// Time limit for the first answer of the server, which normally takes milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for a process to end after SIGTERM. Then it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The arguments of `cargo xtask run`.
#[derive(Args)]
pub(crate) struct RunArguments {
    /// Print the pods once and exit, instead of showing changes until Ctrl-C.
    #[arg(long)]
    once: bool,
    /// Serve with this pods-api binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Replace the recording by a new one, from a test node. Needs root.
    #[arg(long, exclusive = true)]
    record: bool,
}

/// Runs `cargo xtask run`.
pub(crate) fn execute(arguments: &RunArguments) -> Result<ExitCode> {
    if arguments.record {
        return record::record().map(|()| ExitCode::SUCCESS);
    }
    // Register first, so that a signal during the build or the start does not leave processes or files
    // behind.
    let mut signals =
        Signals::new([SIGINT, SIGTERM, SIGHUP, SIGCHLD]).context("registering signal handlers")?;
    let binary = match &arguments.binary {
        Some(path) => path.clone(),
        None => build()?,
    };
    let demo = Demo::new(&binary)?;
    let mut server = demo.start_server()?;
    if !demo.wait_until_ready(&mut server, &mut signals)? {
        return Ok(ExitCode::SUCCESS);
    }
    if arguments.once {
        say("the running pods are from a recording of a real node");
        run(&mut demo.client(&["get", "pods", "--all-namespaces"]))?;
        return Ok(ExitCode::SUCCESS);
    }
    demo.print_introduction();
    let watch = ChildProcess::start(&mut demo.client(&["get", "pods", "--all-namespaces", "--watch"]))?;
    wait_for_end(&mut signals, server, watch)
}

/// Builds the server and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    let binary = target().join("debug/pods-api");
    if !binary.exists() {
        say("building pods-api; the first time, this takes some minutes");
    }
    // With the feature of the tests, cargo compiles the server once for both.
    run(cargo().args(["build", "--package", "pods-api", "--bin", "pods-api", TEST_FEATURES]))?;
    Ok(binary)
}

/// Waits for Ctrl-C, and stops both processes. Fails if one of them ends before.
fn wait_for_end(
    signals: &mut Signals,
    mut server: ChildProcess,
    mut watch: ChildProcess,
) -> Result<ExitCode> {
    for signal in signals.forever() {
        if signal != SIGCHLD {
            break;
        }
        if let Some(status) = server.0.try_wait()? {
            bail!("the server ended unexpectedly: {status}");
        }
        if let Some(status) = watch.0.try_wait()? {
            bail!("the watch ended unexpectedly: {status}");
        }
    }
    // Stop the client first. Otherwise it would report the server's end as an error.
    drop(watch);
    drop(server);
    say("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Binds a free port of loopback, and does not listen. While the socket is open, the kernel gives the port
/// only to a server that names it.
fn reserve_port() -> Result<(OwnedFd, SocketAddr)> {
    let socket =
        rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
    let address = rustix::net::getsockname(&socket)?.try_into()?;
    Ok((socket, address))
}

/// The temporary directory with the manifests and the socket.
struct Demo {
    directory: tempfile::TempDir,
    binary: PathBuf,
    admin: SocketAddr,
    _admin_reservation: OwnedFd,
    /// The IP of a recorded pod that always runs.
    pod_ip: String,
}

impl Demo {
    fn new(binary: &Path) -> Result<Self> {
        let directory =
            tempfile::Builder::new().prefix("pods-api-run-").tempdir().context("creating a directory")?;
        // A free port. A server of this machine can have the default one.
        let (reservation, admin) = reserve_port().context("reserving a port for the admin listener")?;
        let recording = Recording::embedded()?;
        let pod_ip = recording.lasting_pod_ip().context("the recording has no running pod")?.to_owned();
        let demo =
            Self { directory, binary: binary.to_owned(), admin, _admin_reservation: reservation, pod_ip };
        fs::create_dir(demo.manifests())?;
        let manifest =
            fs::read_to_string(root().join(MANIFEST)).with_context(|| format!("reading {MANIFEST}"))?;
        // Without a UID, the server would wait for the one of the kubelet, at the start and after each edit.
        fs::write(
            demo.manifest(),
            manifest.replacen("metadata:\n", &format!("metadata:\n  uid: {UID}\n"), 1),
        )?;
        let kubeconfig = json!({
            "clusters": [{"name": "recording", "cluster": {"server": format!("http://{}", replay::serve(recording)?)}}],
            "users": [{"name": "recording", "user": {}}],
            "contexts": [{"name": "recording", "context": {"cluster": "recording", "user": "recording"}}],
            "current-context": "recording",
        });
        fs::write(demo.kubeconfig(), kubeconfig.to_string()).context("writing the kubeconfig")?;
        Ok(demo)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    fn manifest(&self) -> PathBuf {
        self.manifests().join("web.yaml")
    }

    fn manifests(&self) -> PathBuf {
        self.directory.path().join("manifests")
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("socket/pods-api.sock")
    }

    fn start_server(&self) -> Result<ChildProcess> {
        let mut server = in_root(&self.binary);
        server.arg("serve").arg("--socket").arg(self.socket()).arg("--manifests").arg(self.manifests());
        // Use no other source, even on a machine that belongs to a cluster.
        // There are no containers to observe. Without a runtime, the server probes no pod IP of the
        // recording.
        server.args(["--node-name", NODE_NAME, "--sources", "apiserver,manifest", "--ebpf", "off"]);
        // The pod IPs of the recording belong to no pod of this machine.
        server.args(["--outage-probes", "off"]);
        server.arg("--kubeconfig").arg(self.kubeconfig()).env("NO_PROXY", "127.0.0.1").env_remove("no_proxy");
        server.arg("--admin").arg(self.admin.to_string());
        // The terminal shows only what is wrong with a manifest.
        server.args(["--log", "pods_api::source::manifest=warn"]).stdin(Stdio::null());
        ChildProcess::start(&mut server)
    }

    /// A client command that connects to this server.
    fn client(&self, arguments: &[&str]) -> Command {
        let mut client = in_root(&self.binary);
        client.args(arguments).arg("--socket").arg(self.socket()).stdin(Stdio::null());
        client
    }

    /// Waits until the server answers. Returns false if the user interrupts.
    fn wait_until_ready(&self, server: &mut ChildProcess, signals: &mut Signals) -> Result<bool> {
        let start = Instant::now();
        loop {
            if signals.pending().any(|signal| signal != SIGCHLD) {
                return Ok(false);
            }
            if let Some(status) = server.0.try_wait()? {
                bail!("the server did not start: {status}");
            }
            let answer = self.client(&["get", "pods"]).output().context("starting the client")?;
            if answer.status.success() {
                return Ok(true);
            }
            if start.elapsed() > START_TIMEOUT {
                let reason = String::from_utf8_lossy(&answer.stderr).into_owned();
                bail!("the server does not answer: {reason}");
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn print_introduction(&self) {
        let command = |arguments: &str| bold(format_args!("{} {arguments}", self.binary.display()));
        eprintln!(
            "
  This is the real server, with a recording: one minute of a Kubernetes node, which repeats. Pods start, become ready,
  crash, are OOM-killed and are deleted. On a node, the server also follows the kubelet, the runtime and the kernel.

  From another terminal, try a field mask, a lookup by pod IP, and the server's checks:
    {}
    {}
    {}
    {}

  Or load the server, which is not optimised in this build. The command compiles the load generator first:
    {}

  The pod web-{NODE_NAME} comes from a manifest. Edit it, or add others beside it. No kubelet runs them, so they stay Pending.
  A pod without a UID appears after 5 seconds, in which the server waits for the kubelet to give it one.
    {}

  Ctrl-C stops the server.
",
            bold(format_args!("export PODS_API_SOCKET={} PODS_API_ADMIN={}", self.socket().display(), self.admin)),
            command("get pods --fields metadata.name,status.podIP -o yaml"),
            command(&format!("lookup {}", self.pod_ip)),
            command("doctor"),
            bold(format_args!("cargo run --manifest-path {} -- list --rate 50", root().join("bench/load-test/Cargo.toml").display())),
            bold(self.manifest().display()),
        );
    }
}

/// A child process in its own process group, so that Ctrl-C reaches only this program, which then stops its
/// children in order. Dropping it stops the child.
struct ChildProcess(Child);

impl ChildProcess {
    fn start(command: &mut Command) -> Result<Self> {
        let child = command.process_group(0).spawn();
        Ok(Self(child.with_context(|| format!("starting {:?}", command.get_program()))?))
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        stop_child(&mut self.0, STOP_TIMEOUT);
    }
}
