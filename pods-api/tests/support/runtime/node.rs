//! A real containerd on a test node without Kubernetes, and a client that creates pods like a kubelet. The
//! benchmarks use it, too, so it needs nothing of the tests.

mod client;
mod kubelet;
mod wait;

use std::path::PathBuf;
use std::process::Command;

use pods_api_testnode::{Component, TEST_IMAGE, TestNode, check_machine};

pub(crate) use client::{connect, executor};
pub(crate) use kubelet::{ContainerOptions, Kubelet, SandboxOptions, Sandboxes};
pub(crate) use wait::{TIMEOUT, eventually, root, succeed};

pub(crate) const IMAGE: &str = TEST_IMAGE;
/// Names a directory with another version of containerd than the installed one:
/// `cargo xtask test --runtimes all`.
const OTHER_CONTAINERD: &str = "PODS_API_TEST_CONTAINERD";
/// How many lines of containerd's log a failed test shows.
const LOG_LINES: usize = 20;

/// Why this machine cannot run containers.
pub(crate) fn missing() -> Option<String> {
    check_machine().err().map(|error| error.to_string())
}

/// The node, and a connection to its containerd.
pub(crate) struct Node {
    node: TestNode,
    kubelet: Option<Kubelet>,
    sandboxes: Sandboxes,
}

impl Node {
    /// Starts containerd and loads the images.
    pub(crate) fn start() -> Self {
        let programs = std::env::var_os(OTHER_CONTAINERD).map(PathBuf::from);
        let node = TestNode::start_containerd(programs.as_deref()).unwrap();
        let mut node = Self { node, kubelet: None, sandboxes: Sandboxes::default() };
        node.start_containerd();
        node
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.node.path("/run/containerd/containerd.sock")
    }

    /// The cgroup that contains the node's `kubepods`.
    pub(crate) fn cgroup_root(&self) -> PathBuf {
        self.node.cgroup_root()
    }

    fn ctr(&self) -> Command {
        let mut ctr = self.node.command("ctr").unwrap();
        ctr.args(["--namespace", "k8s.io"]);
        ctr
    }

    /// Starts containerd, unless it runs, and connects to it.
    pub(crate) fn start_containerd(&mut self) {
        self.node.start_component(Component::Containerd).unwrap();
        self.kubelet = Some(eventually("containerd to answer", TIMEOUT, || self.connect()));
    }

    /// Creates another connection to containerd, for another thread. `None` while containerd does not answer.
    pub(crate) fn connect(&self) -> Option<Kubelet> {
        self.connector()()
    }

    /// Returns a function that connects to containerd from any thread, also after a restart.
    pub(crate) fn connector(&self) -> impl Fn() -> Option<Kubelet> + Send + 'static {
        // Processes inside and outside of the node have this directory at the same path.
        let (socket, directory) = (self.socket(), self.node.path("/var/log/pods"));
        let (cgroup_root, sandboxes) = (self.cgroup_root(), self.sandboxes.clone());
        move || Kubelet::connect(&socket, &directory, &cgroup_root, &sandboxes)
    }

    /// Kills containerd. Containers keep running, because their shims do not depend on it.
    pub(crate) fn kill_containerd(&mut self) {
        self.kubelet = None;
        self.node.kill_component(Component::Containerd);
    }

    /// The node's own connection.
    pub(crate) fn kubelet(&mut self) -> &mut Kubelet {
        self.kubelet.as_mut().expect("containerd runs")
    }

    /// Creates a sandbox like the kubelet. `options` include the annotations of the pod.
    pub(crate) fn run_sandbox(
        &mut self,
        uid: &str,
        name: &str,
        attempt: u32,
        options: SandboxOptions<'_>,
    ) -> String {
        self.kubelet().run_sandbox(uid, name, attempt, options).unwrap()
    }

    /// Creates a container like the kubelet.
    pub(crate) fn create_container(&mut self, sandbox: &str, options: &ContainerOptions<'_>) -> String {
        self.kubelet().create_container(sandbox, options).unwrap()
    }

    /// Starts a container. Returns whether containerd could start it.
    pub(crate) fn start_container(&mut self, container: &str) -> bool {
        self.kubelet().start_container(container).is_ok()
    }

    /// Creates and starts a container.
    pub(crate) fn run_container(&mut self, sandbox: &str, options: &ContainerOptions<'_>) -> String {
        let id = self.create_container(sandbox, options);
        let started = self.kubelet().start_container(&id);
        assert!(started.is_ok(), "{options:?} must start: {started:?}");
        id
    }

    /// The ID of a container's first process, which containerd's shim stores in a file.
    pub(crate) fn first_process(&self, container: &str) -> i32 {
        let tasks = self.node.path("/run/containerd/io.containerd.runtime.v2.task/k8s.io");
        std::fs::read_to_string(tasks.join(container).join("init.pid")).unwrap().trim().parse().unwrap()
    }

    /// Kills a container.
    pub(crate) fn kill_container(&mut self, container: &str) {
        self.kubelet().kill_container(container).unwrap();
    }

    /// Runs a script in a container and waits until it ends.
    pub(crate) fn execute(&self, container: &str, script: &str) {
        succeed(self.ctr().args(["tasks", "exec", "--exec-id", "test", container, "/bin/sh", "-c", script]));
    }

    pub(crate) fn stop_sandbox(&mut self, sandbox: &str) {
        self.kubelet().stop_sandbox(sandbox).unwrap();
    }

    pub(crate) fn remove_sandbox(&mut self, sandbox: &str) {
        self.kubelet().remove_sandbox(sandbox).unwrap();
    }

    /// The first address of a sandbox.
    pub(crate) fn ip(&mut self, sandbox: &str) -> String {
        self.kubelet().ip(sandbox).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.node.log(Component::Containerd);
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "the end of containerd's log:\n{}",
                lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
            );
        }
    }
}
