//! A test node on which `pods-api serve` runs without flags, and a comparison of what it shows with kubectl.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use pods_api_testnode::{Component, Options, TestNode};

use super::events::{EventLog, NamedPod, list_pods};
use crate::harness::{BINARY, eventually, succeed};

pub(super) const SOCKET: &str = "/run/pods-api/pods-api.sock";
pub(super) const KUBELET_SOCKET: &str = "/var/lib/kubelet/pods-api/pods-api.sock";
/// The time limit for work that the kubelet, the API server and pods-api do one after the other, on a busy
/// machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
/// kubectl needs much CPU time, so the pauses between its calls grow up to this.
const LONGEST_POLL: Duration = Duration::from_secs(1);

/// A node with `pods-api serve`, and a watch on it that began before there was any pod.
pub(super) struct ServedNode {
    pub(super) node: TestNode,
    pub(super) events: EventLog,
}

impl ServedNode {
    /// Starts the node, the server and the watch; `None` where this machine cannot run a node.
    pub(super) fn start(options: Options) -> Option<Self> {
        let mut node = super::start(options)?;
        node.install(BINARY.as_ref()).unwrap();
        node.start_component(Component::PodsApi).unwrap();
        let events = EventLog::watch(&node.path(SOCKET));
        Some(Self { node, events })
    }

    /// Creates the objects of a YAML text, or changes them.
    #[track_caller]
    pub(super) fn apply(&self, objects: &str) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, objects).unwrap();
        self.kubectl(&["apply", "-f", file.path().to_str().unwrap()]);
    }

    #[track_caller]
    pub(super) fn kubectl(&self, arguments: &[&str]) -> String {
        self.node.kubectl(arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Writes a static pod's manifest in one step, as editors do.
    pub(super) fn write_manifest(&self, file: &str, text: &str) {
        let directory = self.node.path("/etc/kubernetes/manifests");
        let temporary = directory.join(format!(".{file}"));
        fs::write(&temporary, text).unwrap();
        fs::rename(temporary, directory.join(file)).unwrap();
    }

    pub(super) fn remove_manifest(&self, file: &str) {
        fs::remove_file(self.node.path("/etc/kubernetes/manifests").join(file)).unwrap();
    }

    /// Returns the pods that pods-api lists. Repeats the call while it exceeds the rate limit, because some
    /// tests poll.
    pub(super) fn pods(&self) -> Vec<NamedPod> {
        let socket = self.node.path(SOCKET);
        eventually("pods-api to answer ListPods", TIMEOUT, || list_pods(&socket).ok())
    }

    /// Waits until kubectl shows the pods whose names begin with `prefix` as `expected`, each as
    /// `READY STATUS`, and pods-api prints the same table of all pods.
    ///
    /// Two differences are correct. They are temporary, so this waits until they have ended:
    /// - After an edit of a static pod's manifest, kubectl shows the API server's mirror of the old one for
    ///   some 10 s.
    /// - After a forced deletion, kubectl shows nothing, while the containers still run. pods-api shows the
    ///   pod as `Terminating` until they have ended.
    #[track_caller]
    pub(super) fn both_show(&self, stage: &str, prefix: &str, expected: &[&str]) {
        let start = Instant::now();
        loop {
            let kubectl = self.table("kubectl");
            let pods_api = self.table("pods-api");
            let is_reached = kubectl.states(prefix) == expected;
            if is_reached && kubectl == pods_api {
                return;
            }
            assert!(
                start.elapsed() < TIMEOUT,
                "{stage}: {}",
                if is_reached {
                    format!("pods-api and kubectl differ\n{}", kubectl.difference(&pods_api))
                } else {
                    format!("kubectl must show {expected:?}, but shows\n{}", kubectl.0.join("\n"))
                }
            );
            std::thread::sleep((start.elapsed() / 10).clamp(POLL, LONGEST_POLL));
        }
    }

    /// The metrics of pods-api.
    pub(super) fn metrics(&self) -> String {
        succeed(self.command("/bin/busybox").args(["wget", "-qO-", "http://127.0.0.1:9477/metrics"]))
    }

    /// Waits until `pods-api doctor` prints a text.
    #[track_caller]
    pub(super) fn wait_for_doctor(&self, text: &str) {
        eventually(&format!("doctor to print {text:?}"), TIMEOUT, || {
            self.doctor().contains(text).then_some(())
        });
    }

    /// Whether pods-api has been connected to the kubelet for at least a second.
    pub(super) fn is_connected_to_kubelet(&self) -> bool {
        let text = self.doctor();
        let upstream = text.lines().find(|line| line.contains("source/upstream"));
        let connected = upstream.and_then(|upstream| upstream.split_once(" pods, connected for "));
        connected.is_some_and(|(_, age)| !age.starts_with("0s"))
    }

    fn doctor(&self) -> String {
        let output = self.command("pods-api").arg("doctor").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// What `pods-api get pods -A` prints of the pods whose names begin with `prefix`, each as
    /// `READY STATUS`.
    pub(super) fn printed_states(&self, prefix: &str) -> Vec<String> {
        self.table("pods-api").states(prefix)
    }

    fn table(&self, program: &str) -> Table {
        Table::read(&succeed(self.node.command(program).unwrap().args(["get", "pods", "-A"])))
    }

    /// A command on the node.
    pub(super) fn command(&self, program: &str) -> Command {
        self.node.command(program).unwrap()
    }
}

/// The lines that `get pods -A` prints, without AGE and the time of the latest restart: they grow between two
/// calls.
#[derive(Debug, PartialEq, Eq)]
struct Table(Vec<String>);

impl Table {
    fn read(printed: &str) -> Self {
        let line = |line: &str| {
            let cells: Vec<_> = line.split_whitespace().collect();
            let restarted =
                if cells.get(5).is_some_and(|cell| cell.starts_with('(')) { " (... ago)" } else { "" };
            cells[..cells.len().min(5)].join(" ") + restarted
        };
        Self(printed.lines().map(line).collect())
    }

    /// `READY STATUS` of the pods whose names begin with `prefix`, sorted.
    fn states(&self, prefix: &str) -> Vec<String> {
        let cells = self.0.iter().map(|line| line.split(' ').collect::<Vec<_>>());
        let mut states: Vec<_> = cells
            .filter(|cells| cells.len() >= 5 && cells[1].starts_with(prefix))
            .map(|cells| format!("{} {}", cells[2], cells[3]))
            .collect();
        states.sort();
        states
    }

    /// The lines that only one of the two has.
    fn difference(&self, pods_api: &Self) -> String {
        let mut text = String::new();
        for (name, lines, others) in [("kubectl ", &self.0, &pods_api.0), ("pods-api", &pods_api.0, &self.0)]
        {
            for line in lines.iter().filter(|line| !others.contains(line)) {
                writeln!(text, "{name} {line}").unwrap();
            }
        }
        if text.is_empty() { "only in the order of the lines".to_owned() } else { text }
    }
}
