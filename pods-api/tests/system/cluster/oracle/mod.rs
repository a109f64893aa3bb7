//! The real kubelet judges the status of generated pods.
//!
//! [`generate`] makes pods and actions from seeds, and [`player`] runs them. The [`Oracle`] records the watches of the kubelet, of the
//! API server, and of one server each with and without the kubelet's socket. [`check`] compares them. A pod's name has its seed, so
//! `ORACLE_SEEDS=7..8` repeats one pod, although not its timing.

mod check;
mod generate;
mod player;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use pods_api_testnode::programs::VERSION_VARIABLE;
use pods_api_testnode::{Component, Options, Version};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::events::{EventLog, list_pods};
use super::second_server::SecondServer;
use super::served::{KUBELET_SOCKET, ServedNode, TIMEOUT};
use crate::harness::{ChildGuard, eventually};
use check::PodHistories;
use generate::GeneratedPod;

/// The most generated pods on the node at a time.
const BATCH: usize = 25;
/// Each check reads all that a node has recorded, so a new node follows after this many pods.
const NODE_PODS: u8 = 100;
/// Without a report for this time, the pods are at rest.
const QUIET: Duration = Duration::from_secs(4);

#[test]
#[ignore = "cargo xtask release --scheduled runs it"]
fn many_generated_pods_have_the_kubelets_status() {
    let version =
        if std::env::var_os(VERSION_VARIABLE).is_some() { Version::Oldest } else { Version::Newest };
    let seeds = std::env::var("ORACLE_SEEDS").unwrap_or_else(|_| "0..500".into());
    let (first, end) = seeds.split_once("..").expect("ORACLE_SEEDS is a range, such as 0..500");
    let end: u64 = end.parse().unwrap();
    for first in (first.parse().unwrap()..end).step_by(NODE_PODS.into()) {
        let Some(mut served) = ServedNode::start(Options { version, ..Options::default() }) else { return };
        Oracle::start(&served, version).run(&mut served, first..end.min(first + u64::from(NODE_PODS)));
    }
}

/// The recordings of one node.
pub(super) struct Oracle {
    server: SecondServer,
    api_server: NamedTempFile,
    _kubectl: ChildGuard,
    /// One watch for each run of a kubelet with the Pods API.
    kubelet: Vec<EventLog>,
    generated: BTreeMap<String, GeneratedPod>,
}

impl Oracle {
    pub(super) fn start(served: &ServedNode, version: Version) -> Self {
        let (api_server, mut kubectl) = (NamedTempFile::new().unwrap(), served.command("kubectl"));
        kubectl.args(["get", "--raw=/api/v1/pods?watch=1&resourceVersion=0&timeoutSeconds=86400"]);
        let kubelet =
            (version == Version::Newest).then(|| EventLog::watch(&served.node.path(KUBELET_SOCKET)));
        Self {
            _kubectl: ChildGuard(kubectl.stdout(api_server.reopen().unwrap()).spawn().unwrap()),
            server: SecondServer::start(&served.node),
            kubelet: kubelet.into_iter().collect(),
            api_server,
            generated: BTreeMap::new(),
        }
    }

    /// Runs the pods of these seeds. After each batch, checks all pods that the node has had.
    pub(super) fn run(&mut self, served: &mut ServedNode, seeds: Range<u64>) {
        let version = served.kubectl(&["get", "nodes", "--output=jsonpath={..kubeletVersion}"]);
        let minor = version.split('.').nth(1).unwrap().parse().unwrap();
        let (seeds, mut problems) = (Vec::from_iter(seeds), BTreeSet::new());
        for (number, batch) in seeds.chunks(BATCH).enumerate() {
            if number > 0 {
                served.kubectl(&["delete", "pods", "--all"]);
            }
            eprintln!("{version}: seeds {} to {}", batch[0], batch[batch.len() - 1]);
            let pods: Vec<_> = batch.iter().map(|seed| generate::pod(*seed, minor)).collect();
            player::play(served, &pods, |served| self.restart_kubelet(served));
            self.generated.extend(pods.into_iter().map(|pod| (format!("default/{}", pod.name), pod)));
            self.wait_for_rest();
            problems.extend(self.problems(served, &problems));
        }
        let histories = self.histories(served);
        problems.iter().for_each(|(pod, problem)| eprintln!("{}: {problem}", pod.0));
        for pod in problems.iter().map(|(pod, _)| pod).collect::<BTreeSet<_>>() {
            let generated = self.generated.get(&pod.0).map(|it| format!("{:?} {}", it.actions, it.manifest));
            eprintln!("\n{} {}\n{}", pod.0, generated.unwrap_or_default(), histories.describe(pod));
        }
        assert!(problems.is_empty(), "the pods above differ from the kubelet's reports");
        let uids = histories.reported_uids();
        [&served.events, &self.server.events].into_iter().for_each(|events| events.check(&uids));
    }

    fn restart_kubelet(&mut self, served: &mut ServedNode) {
        served.node.restart_component(Component::Kubelet).unwrap();
        if !self.kubelet.is_empty() {
            let socket = served.node.path(KUBELET_SOCKET);
            eventually("the new kubelet to answer", TIMEOUT, || list_pods(&socket).ok());
            self.kubelet.push(EventLog::watch(&socket));
        }
    }

    /// A pod that never rests, such as one in a crash loop, is still checked.
    fn wait_for_rest(&self) {
        let (start, length) = (Instant::now(), || self.api_server.as_file().metadata().unwrap().len());
        let mut before = 0;
        while std::mem::replace(&mut before, length()) != before && start.elapsed() < TIMEOUT / 4 {
            std::thread::sleep(QUIET);
        }
    }

    /// Returns the new problems that last. Any of the watches can be behind for a while.
    fn problems(&self, served: &ServedNode, known: &BTreeSet<check::Problem>) -> BTreeSet<check::Problem> {
        let find = || {
            let kills = |name: &str| self.generated.get(name).is_some_and(GeneratedPod::kills_sandbox);
            self.histories(served).problems(kills)
        };
        // On a busy machine, one search can take longer than the whole wait.
        let (mut lasting, start) = (&find() - known, Instant::now());
        while !lasting.is_empty() && start.elapsed() < TIMEOUT / 2 {
            std::thread::sleep(QUIET / 2);
            lasting = &lasting & &find();
        }
        lasting
    }

    fn histories(&self, served: &ServedNode) -> PodHistories {
        // Copies all watches before it converts any, so that they end at the same moment.
        let ours = [&served.events, &self.server.events].map(|log| log.since(0));
        let kubelet: Vec<_> = self.kubelet.iter().flat_map(|log| log.since(0)).collect();
        let text = fs::read_to_string(&self.api_server).unwrap();
        let events = text.lines().flat_map(serde_json::from_str::<Value>);
        PodHistories {
            ours: ours.map(|events| check::by_pod(events.iter().map(|event| event.pod.to_json()))),
            api_server: check::by_pod(events.map(|mut event| event["object"].take())),
            kubelet: check::by_pod(kubelet.iter().map(|event| event.pod.to_json())),
        }
    }
}
