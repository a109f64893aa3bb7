//! A node with the agents of `tests/clients/agents`, and access to their containers, also without the API
//! server.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use pods_api_testnode::{Clients, Options, TestNode, Version, programs, slow_tools};
use serde_json::Value;

use crate::chart;
use crate::clients::installed;
use crate::cluster::agent::KUBECTL_TIMEOUT;
use crate::cluster::deployed;
use crate::cluster::served::TIMEOUT;
use crate::harness::{BINARY, cannot_run, root, succeed};

/// Selects the namespace of the agents.
pub(super) const NAMESPACE: &str = "--namespace=agents";
/// The directory in which clients look for their credentials.
pub(super) const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Each attempt starts several programs.
const POLL: Duration = Duration::from_millis(500);
/// How much of each container's log a failed test prints.
const LOG_LINES: usize = 15;

pub(super) const PROMETHEUS: Agent =
    Agent { name: "prometheus", view: "node", resources: &["pods", "nodes", "services"] };
pub(super) const FLUENTD: Agent = Agent { name: "fluentd", view: "node", resources: &["pods", "namespaces"] };
/// Selects the pods of its node itself, so pods-api answers it in this view, too.
pub(super) const VECTOR: Agent =
    Agent { name: "vector", view: "cluster", resources: &["pods", "nodes", "namespaces"] };
/// May update pods, so it is in pass-through.
pub(super) const MANAGER: Agent =
    Agent { name: "manager", view: "node", resources: &["pods", "nodes", "namespaces"] };
pub(super) const KUBECTL: Agent =
    Agent { name: "kubectl", view: "node", resources: &["pods", "nodes", "namespaces", "services"] };
/// Has no rights of its own.
pub(super) const WATCHER: Agent = Agent { name: "watcher", view: "node", resources: &[] };

pub(super) struct Agent {
    /// The name of its manifest, DaemonSet, container and service account.
    pub(super) name: &'static str,
    /// The value of the label that moves it.
    pub(super) view: &'static str,
    /// The resources that it reports.
    pub(super) resources: &'static [&'static str],
}

/// The node. If the test fails, dropping it prints the end of each container's log.
pub(super) struct Cluster {
    pub(super) node: TestNode,
    pub(super) version: Version,
    agents: &'static [&'static Agent],
    /// Whether the agents have their label.
    pub(super) is_moved: bool,
    /// The number of changes that the test has made to the objects.
    pub(super) round: u32,
}

impl Cluster {
    /// Starts a node with the programs of the agents and the objects that they read. `None` if this machine
    /// cannot.
    pub(super) fn start(version: Version, agents: &'static [&'static Agent]) -> Option<Self> {
        chart::has_helm().then_some(())?;
        let programs: Vec<_> =
            agents.iter().map(|agent| find_program(agent, version)).collect::<Option<_>>()?;
        let node = crate::cluster::start(Options { version, ..Options::default() })?;
        let directory = node.path("/etc/kubernetes/clients");
        fs::create_dir(&directory).unwrap();
        for (agent, program) in agents.iter().zip(programs) {
            symlink(program, directory.join(agent.name)).unwrap();
        }
        node.install(BINARY.as_ref()).unwrap();
        let cluster = Self { node, version, agents, is_moved: false, round: 0 };
        cluster.apply(&manifest("workloads"));
        // Prometheus ignores pods without an address.
        let status = r#"--patch={"status": {"podIP": "10.245.0.2", "podIPs": [{"ip": "10.245.0.2"}]}}"#;
        cluster.kubectl(&["patch", "--namespace=shop", "pod/elsewhere", "--subresource=status", status]);
        deployed::load_image(&cluster.node);
        Some(cluster)
    }

    /// The agents of this node.
    pub(super) fn agents(&self) -> impl DoubleEndedIterator<Item = &'static Agent> + use<> {
        self.agents.iter().copied()
    }

    /// Runs kubectl as the administrator, at the API server.
    #[track_caller]
    pub(super) fn kubectl(&self, arguments: &[&str]) -> String {
        self.node.kubectl(arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    pub(super) fn apply(&self, file: &Path) {
        self.kubectl(&["apply", "--filename", file.to_str().unwrap()]);
    }

    #[track_caller]
    pub(super) fn create(&self, object: &Value) {
        let file = tempfile::NamedTempFile::new().unwrap();
        serde_json::to_writer(&file, object).unwrap();
        self.kubectl(&["create", "--filename", file.path().to_str().unwrap()]);
    }

    #[track_caller]
    pub(super) fn wait_for_rollout(&self, agent: &Agent) {
        self.kubectl(&["rollout", "status", NAMESPACE, "daemonset", agent.name, KUBECTL_TIMEOUT]);
    }

    /// Returns a field of the agent's pod.
    pub(super) fn pod_field(&self, agent: &Agent, path: &str) -> String {
        let selector = format!("--selector=app={}", agent.name);
        self.kubectl(&[
            "get",
            "pods",
            NAMESPACE,
            &selector,
            &format!("--output=jsonpath={{.items[0]{path}}}"),
        ])
    }

    pub(super) fn crictl(&self, arguments: &[&str]) -> Command {
        let mut crictl = self.node.command("crictl").unwrap();
        crictl.args(arguments);
        crictl
    }

    /// Waits until one container of this name runs, and returns its ID.
    #[track_caller]
    pub(super) fn container(&self, name: &str) -> String {
        retry(&format!("the container {name}"), || {
            let ids = output(&mut self.crictl(&["ps", "--quiet", "--name", &format!("^{name}$")]))?;
            if ids.lines().count() == 1 { Ok(ids.trim().to_owned()) } else { Err(format!("found {ids:?}")) }
        })
    }

    /// Returns a command that runs in a container.
    #[track_caller]
    pub(super) fn exec(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.crictl(&["exec", &self.container(name)]);
        command.args(arguments);
        command
    }

    /// Returns the standard output and the standard error of the agent's running container.
    pub(super) fn log(&self, agent: &Agent) -> (String, String) {
        let log = self.crictl(&["logs", &self.container(agent.name)]).output().unwrap();
        (String::from_utf8_lossy(&log.stdout).into_owned(), String::from_utf8_lossy(&log.stderr).into_owned())
    }

    /// Returns the token at the path at which the agent reads it.
    pub(super) fn token(&self, agent: &Agent) -> String {
        succeed(&mut self.exec(agent.name, &["cat", &format!("{ACCOUNT}/token")]))
    }

    /// Returns the report of `pods-api doctor`, also if it has problems.
    pub(super) fn doctor(&self) -> String {
        String::from_utf8(self.node.command("pods-api").unwrap().arg("doctor").output().unwrap().stdout)
            .unwrap()
    }

    /// Requests a URL from the network of the node.
    pub(super) fn fetch(&self, url: &str) -> Result<String, String> {
        output(self.node.command("curl").unwrap().args(["-sS", "--fail-with-body", "--noproxy", "*", url]))
    }

    /// Counts the requests of an agent with this answer since pods-api started.
    pub(super) fn requests(&self, agent: &Agent, answer: &str) -> u64 {
        self.requests_of(&format!("agents/{}", agent.name), answer)
    }

    /// Like [`Cluster::requests`], for any service account.
    pub(super) fn requests_of(&self, account: &str, answer: &str) -> u64 {
        let series = format!(r#"pods_api_agent_requests_total{{account="{account}",answer="{answer}"}} "#);
        let metrics = self.fetch("http://127.0.0.1:9477/metrics").unwrap();
        metrics.lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |count| count.parse().unwrap())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for path in files(&self.node.path("/var/log/pods")) {
            let log = fs::read_to_string(&path).unwrap_or_default();
            // The standard output has whole objects.
            let lines: Vec<_> = log.lines().filter(|line| line.contains(" stderr ")).collect();
            eprintln!("{}:\n{}", path.display(), lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}

/// Returns the path of a manifest in `tests/clients/agents`.
pub(super) fn manifest(name: &str) -> PathBuf {
    root().join(format!("pods-api/tests/clients/agents/{name}.yaml"))
}

/// Returns the regular files in a directory and below it.
pub(super) fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.flat_map(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => files(&entry.path()),
        Ok(kind) if kind.is_file() => vec![entry.path()],
        _ => Vec::new(),
    });
    files.collect()
}

/// Runs a command. Returns its standard output, or all that it printed if it fails.
pub(in crate::cluster) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(stdout.into_owned()) } else { Err(format!("{stdout}{stderr}")) }
}

/// Repeats `attempt` until it succeeds. Fails the test with its last error after [`TIMEOUT`].
#[track_caller]
pub(in crate::cluster) fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "waited too long for {what}: {error}"),
        }
        thread::sleep(POLL);
    }
}

/// Finds the program of an agent. `None` if it is missing.
fn find_program(agent: &Agent, version: Version) -> Option<PathBuf> {
    let program = match (agent.name, version) {
        ("prometheus", _) => installed().join("prometheus/bin/prometheus"),
        ("fluentd", _) if !slow_tools::has_ruby() => {
            cannot_run("Ruby with kubeclient is missing");
            return None;
        }
        ("fluentd", _) => root().join("pods-api/tests/clients/ruby/fluentd.rb"),
        ("vector", _) => Clients::KubeRs.find()?.join("vector"),
        ("manager", _) => Clients::ClientGo.find()?.join("manager"),
        ("kubectl", Version::Newest) => programs::directory().join("kubectl"),
        ("kubectl", Version::Oldest) => programs::oldest_directory().join("kubectl"),
        (name, _) => panic!("{name} has no program"),
    };
    if !program.exists() {
        cannot_run(&format!("{} is missing", program.display()));
        return None;
    }
    Some(program)
}
