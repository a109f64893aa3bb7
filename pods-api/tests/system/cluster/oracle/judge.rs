//! Records what the kubelet reports, and lets [`check`](super::check) judge our watches by that.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use pods_api_proto::v1alpha1::EventType;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::check::{self, PodEvent, PodHistories, Problem};
use crate::cluster::events::{EventLog, WatchedEvent, list_pods};
use crate::cluster::served::{KUBELET_SOCKET, ServedNode, TIMEOUT};
use crate::harness::{ChildGuard, eventually};

/// A search for problems needs much CPU time, so there is a pause before the next one.
const POLL: Duration = Duration::from_secs(2);

/// The watches of the kubelet and of the API server on one node, and the problems that were found so far.
pub(in crate::cluster) struct Judge {
    /// The output of one kubectl for each run of the API server.
    api_server: Vec<(NamedTempFile, ChildGuard)>,
    /// One watch for each run of a kubelet with the Pods API.
    kubelet: Vec<EventLog>,
    /// The names of the pods whose sandbox the test kills. The kubelet can miss that.
    pub(super) killed_sandboxes: BTreeSet<String>,
    problems: BTreeSet<Problem>,
}

/// The watches to judge, each with the name of its server.
type Watches<'a> = [(&'static str, &'a EventLog)];

impl Judge {
    /// `kubelet_pods_api` says whether the kubelet serves its Pods API.
    pub(in crate::cluster) fn start(served: &ServedNode, kubelet_pods_api: bool) -> Self {
        let mut judge = Self {
            api_server: Vec::new(),
            kubelet: Vec::new(),
            killed_sandboxes: BTreeSet::new(),
            problems: BTreeSet::new(),
        };
        judge.watch_api_server(served);
        if kubelet_pods_api {
            judge.watch_kubelet(served);
        }
        judge
    }

    /// Call this again after each restart of the API server.
    pub(in crate::cluster) fn watch_api_server(&mut self, served: &ServedNode) {
        let output = NamedTempFile::new().unwrap();
        let mut kubectl = served.command("kubectl");
        kubectl.args(["get", "--raw=/api/v1/pods?watch=1&resourceVersion=0&timeoutSeconds=86400"]);
        let kubectl = ChildGuard(kubectl.stdout(output.reopen().unwrap()).spawn().unwrap());
        self.api_server.push((output, kubectl));
    }

    /// Call this again after each restart of a kubelet with the Pods API.
    pub(in crate::cluster) fn watch_kubelet(&mut self, served: &ServedNode) {
        let socket = served.node.path(KUBELET_SOCKET);
        eventually("the kubelet to answer", TIMEOUT, || list_pods(&socket).ok());
        self.kubelet.push(EventLog::watch(&socket));
    }

    /// The watch of the running kubelet. `None` if it has no Pods API.
    pub(in crate::cluster) fn kubelet(&self) -> Option<&EventLog> {
        self.kubelet.last()
    }

    /// Notes the problems that last. Any of the watches can be behind for a while.
    pub(in crate::cluster) fn look_for_problems(&mut self, ours: &Watches<'_>) {
        let search = || self.histories(ours).problems(&self.killed_sandboxes);
        let mut lasting = &search() - &self.problems;
        // On a busy machine, the first search can take longer than the whole wait.
        let start = Instant::now();
        while !lasting.is_empty() && start.elapsed() < TIMEOUT / 2 {
            std::thread::sleep(POLL);
            lasting = &lasting & &search();
        }
        self.problems.extend(lasting);
    }

    /// Fails if a problem was found, or if a watch breaks a rule of all watches. `describe` returns what the
    /// test knows about the pod with a name.
    #[track_caller]
    pub(in crate::cluster) fn assert_no_problem(
        &self,
        ours: &Watches<'_>,
        describe: impl Fn(&str) -> String,
    ) {
        let histories = self.histories(ours);
        for ((name, _), problem) in &self.problems {
            eprintln!("{name}: {problem}");
        }
        let pods: BTreeSet<_> = self.problems.iter().map(|(pod, _)| pod).collect();
        for pod in pods {
            let (name, _) = pod;
            eprintln!("\n{name} {}\n{}", describe(name), histories.describe(pod));
        }
        assert!(self.problems.is_empty(), "the pods above differ from the kubelet's reports");

        let uids = histories.reported_uids();
        for (_, watch) in ours {
            watch.check(&uids);
        }
    }

    fn histories(&self, ours: &Watches<'_>) -> PodHistories {
        // Copies all watches before it converts any, so that they end at the same moment.
        let ours: Vec<_> = ours.iter().map(|(server, watch)| (*server, watch.since(0))).collect();
        let kubelet: Vec<_> = self.kubelet.iter().flat_map(|watch| watch.since(0)).collect();
        let outputs: Vec<_> =
            self.api_server.iter().map(|(output, _)| fs::read_to_string(output).unwrap()).collect();

        let by_pod = |events: &[WatchedEvent]| check::by_pod(events.iter().map(from_grpc));
        let lines = outputs.iter().flat_map(|output| output.lines());
        PodHistories {
            ours: ours.iter().map(|(server, events)| (*server, by_pod(events))).collect(),
            api_server: check::by_pod(lines.filter_map(from_kubectl)),
            kubelet: by_pod(&kubelet),
        }
    }
}

fn from_grpc(event: &WatchedEvent) -> PodEvent {
    PodEvent { is_removal: event.kind == EventType::Deleted, pod: event.pod.to_json() }
}

/// `None` for a line that is not yet complete, and for the error with which a watch can end.
fn from_kubectl(line: &str) -> Option<PodEvent> {
    let mut event: Value = serde_json::from_str(line).ok()?;
    if event["type"] == "ERROR" {
        return None;
    }
    Some(PodEvent { is_removal: event["type"] == "DELETED", pod: event["object"].take() })
}
