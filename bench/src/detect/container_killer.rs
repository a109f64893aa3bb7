//! Runs containers beside a server, kills them, and collects what a watch reports.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_bench::load::Target;
use pods_bench::random::Random;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::node::{ContainerOptions, IMAGE, Node, SandboxOptions};
use super::reports::{Report, Reports, read_event};
use crate::cgroup::ServerCgroups;
use crate::launch::{self, NODE_NAME, RunningServer};
use crate::load::EventWatch;

/// The number of pods. Each has one container at a time.
const PODS: usize = 10;
const FOREVER: &[&str] = &["/bin/sh", "-c", "while :; do sleep 1000; done"];
/// How long to wait until the watch reports a start or an end.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause before a kill. Pauses are random, so that kills do not follow the interval of the
/// server's lists.
const MAX_PAUSE_MILLIS: f64 = 200.0;

/// A containerd with pods, and a server that follows them. Rust drops the fields in this order: the watch
/// ends before its server, and the server before containerd.
pub(super) struct ContainerKiller {
    watch: EventWatch<Report>,
    server: RunningServer,
    node: Node,
    _directory: tempfile::TempDir,
    pods: Vec<BenchPod>,
    pub(super) reports: Reports,
    random: Random,
}

struct BenchPod {
    sandbox: String,
    attempt: u32,
    /// The last container, which was killed.
    last: Option<String>,
}

impl ContainerKiller {
    /// Creates the pods, and starts the server with these additional arguments.
    pub(super) fn new(mut node: Node, program: &Path, arguments: &[&str]) -> anyhow::Result<Self> {
        let directory =
            tempfile::Builder::new().prefix(&format!("pods-bench-{}-", std::process::id())).tempdir()?;
        let manifests = directory.path().join("manifests");
        std::fs::create_dir(&manifests)?;
        let mut pods = Vec::new();
        for number in 0..PODS {
            let uid = format!("detect-{number}");
            let manifest = format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: {uid}, uid: {uid}}}\n\
                 spec: {{containers: [{{name: a, image: '{IMAGE}'}}]}}\n"
            );
            std::fs::write(manifests.join(format!("{uid}.yaml")), manifest)?;
            let sandbox = node.run_sandbox(&uid, &format!("{uid}-{NODE_NAME}"), 0, SandboxOptions::default());
            pods.push(BenchPod { sandbox, attempt: 0, last: None });
        }
        let server = start_server(program, arguments, &node, directory.path(), &manifests)?;
        let watch = EventWatch::open(&server.target, read_event)?;
        Ok(Self {
            watch,
            server,
            node,
            _directory: directory,
            pods,
            reports: Reports::default(),
            random: Random::new(1),
        })
    }

    pub(super) fn target(&self) -> &Target {
        &self.server.target
    }

    /// Starts a container in each pod, and kills the containers one after the other. Starts at most `max`
    /// containers. Returns how many it has killed.
    pub(super) fn round(
        &mut self,
        max: usize,
        before_kill: &mut dyn FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<usize> {
        let mut containers = Vec::new();
        for pod in self.pods.iter_mut().take(max) {
            if let Some(last) = pod.last.take() {
                let removed = self.node.kubelet().remove_container(&last);
                removed.with_context(|| format!("removing container {last}"))?;
            }
            let options = ContainerOptions { attempt: pod.attempt, ..ContainerOptions::new("a", FOREVER) };
            let container = self.node.run_container(&pod.sandbox, &options);
            pod.attempt += 1;
            pod.last = Some(container.clone());
            containers.push(container);
        }
        let are_running = |reports: &Reports| containers.iter().all(|id| reports.is_reported_running(id));
        self.receive_until(Instant::now() + TIMEOUT, are_running)?;
        ensure!(are_running(&self.reports), "the start of a container was not reported in {TIMEOUT:?}");
        // Run another process in a container. The server must not report its exit as that of the container.
        if let Some(container) = containers.last() {
            self.node.execute(container, "exit 0");
        }
        for container in &containers {
            let pause = Duration::from_secs_f64(self.random.unit() * MAX_PAUSE_MILLIS / 1e3);
            // Read the reports that arrive during the pause.
            self.receive_until(Instant::now() + pause, |_| false)?;
            let process = self.process_of(container)?;
            before_kill()?;
            self.kill(container, &process)?;
        }
        // An end that is not reported in time fails the experiment later, which first shows how many there were.
        self.receive_until(Instant::now() + TIMEOUT, |reports| {
            containers.iter().all(|container| reports.is_reported_ended(container))
        })?;
        Ok(containers.len())
    }

    /// Receives reports until `is_complete` returns `true`, or until the deadline.
    fn receive_until(
        &mut self,
        deadline: Instant,
        is_complete: impl Fn(&Reports) -> bool,
    ) -> anyhow::Result<()> {
        while !is_complete(&self.reports) {
            match self.watch.next(deadline)? {
                Some(report) => self.reports.add(report),
                None => break,
            }
        }
        Ok(())
    }

    /// Kills a container's process, and records when it has ended.
    fn kill(&mut self, container: &str, process: &OwnedFd) -> anyhow::Result<()> {
        let killed = Instant::now();
        pidfd_send_signal(process, Signal::KILL).with_context(|| format!("killing container {container}"))?;
        let mut descriptors = [PollFd::new(process, PollFlags::IN)];
        let timeout = Timespec { tv_sec: TIMEOUT.as_secs() as i64, tv_nsec: 0 };
        let ready = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timeout)))?;
        let ended = Instant::now();
        ensure!(ready == 1, "container {container} still runs {TIMEOUT:?} after it was killed");
        self.reports.record_kill(container, killed, ended);
        Ok(())
    }

    /// Opens a pidfd of a container's first process.
    fn process_of(&self, container: &str) -> anyhow::Result<OwnedFd> {
        let pid =
            Pid::from_raw(self.node.first_process(container)).context("the container has no process")?;
        pidfd_open(pid, PidfdFlags::empty()).with_context(|| format!("opening process {pid:?}"))
    }
}

fn start_server(
    program: &Path,
    arguments: &[&str],
    node: &Node,
    directory: &Path,
    manifests: &Path,
) -> anyhow::Result<RunningServer> {
    let socket = directory.join("pods.sock");
    let mut command = launch::pods_api_command(program, None, &socket, manifests);
    command.args(["--sources", "manifest,cri", "--cri-socket"]).arg(node.socket()).args(arguments);
    let mut server = RunningServer::spawn("pods-api", command, socket, ServerCgroups::create(None)?)?;
    server.wait_for_pods(PODS)?;
    Ok(server)
}
