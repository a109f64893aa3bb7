//! Compares our stream with that of the kubelet, while many pods run.

mod compare;
mod player;
mod scenarios;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::{Duration, Instant};

use compare::{Comparison, StreamEvent};
use jiff::Timestamp;
use pods_api_proto::v1alpha1::EventType;
use pods_api_testnode::{Options, Runtime};
use serde_json::Value;

use super::events::{EventLog, NamedPod, WatchedEvent, list_pods};
use super::served::{KUBELET_SOCKET, ServedNode, TIMEOUT};
use crate::harness::eventually;

const POLL: Duration = Duration::from_secs(1);

/// The runtime of the node. `cargo xtask test --runtimes all` repeats the test with CRI-O.
fn runtime() -> Runtime {
    if std::env::var_os("PODS_API_TEST_CRIO").is_some() { Runtime::Crio } else { Runtime::Containerd }
}

#[test]
fn our_stream_contains_every_state_of_the_kubelets_stream() {
    let options = Options { runtime: runtime(), local_storage_limits: true, ..Options::default() };
    let Some(mut served) = ServedNode::start(options) else { return };
    let kubelet = EventLog::watch(&served.node.path(KUBELET_SOCKET));
    player::play(&served, &kubelet, &scenarios::all());
    let mut rules = compare_lists(&served);
    let restarted = player::restart_kubelet(&mut served);
    player::restart_api_server(&mut served, &restarted);
    rules.extend(compare_lists(&served));
    let kubelet = [kubelet, restarted];
    rules.extend(compare_streams(&served, &kubelet).into_iter().map(str::to_owned));

    let unused: Vec<_> =
        NEEDED_RULES.into_iter().filter(|rule| !rules.iter().any(|used| used == rule)).collect();
    assert_eq!(unused, [""; 0], "these rules explain nothing any more");
    let mut static_uids = BTreeMap::<_, BTreeSet<_>>::new();
    for event in kubelet.iter().flat_map(|log| log.since(0)) {
        static_uids.entry(event.pod.name).or_default().insert(event.pod.uid);
    }
    served.events.check(&static_uids);
}

/// Waits until `doctor --compare` finds no unexpected difference. Returns the rules that explain the others.
#[track_caller]
fn compare_lists(served: &ServedNode) -> BTreeSet<String> {
    let report = eventually("doctor to find no unexpected difference", TIMEOUT, || {
        let mut doctor = served.command("pods-api");
        // Stderr has a note for each source to which the server has not yet reconnected.
        let output =
            doctor.args(["doctor", "--compare", "--output=json"]).stderr(Stdio::inherit()).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        // In this test, the kubelet sees every change of a condition.
        (output.status.success() && !report.contains("missed-transitions")).then_some(report)
    });
    let comparison: Value = serde_json::from_str(&report).unwrap();
    let differences = comparison["differences"].as_array().unwrap().iter();
    differences.map(|difference| difference["rule"].as_str().unwrap().to_owned()).collect()
}

/// Waits until our stream contains every state of the kubelet's stream. Returns the rules that explain differences.
///
/// `kubelet` contains the stream of the kubelet that was stopped, and then that of the running kubelet.
#[track_caller]
fn compare_streams(served: &ServedNode, kubelet: &[EventLog; 2]) -> BTreeSet<&'static str> {
    let start = Instant::now();
    let (mut their_pods, mut our_pods) = (Pods::default(), Pods::default());
    their_pods.add(&kubelet[0], 0);
    let (mut their_position, mut our_position) = (0, 0);
    loop {
        their_position += their_pods.add(&kubelet[1], their_position);
        our_position += our_pods.add(&served.events, our_position);
        let listed = eventually("the kubelet to list its pods", TIMEOUT, || {
            list_pods(&served.node.path(KUBELET_SOCKET)).ok()
        });
        let mut comparison = Comparison::default();
        for (uid, (name, events)) in &their_pods.0 {
            let mut events = events.clone();
            // The kubelet's stream omits some changes, and all changes while the kubelet is stopped.
            let last = listed.iter().find(|pod| pod.uid == *uid);
            if last.is_some() || events.last().is_some_and(|event| event.kind != EventType::Deleted) {
                let kind = if last.is_some() { EventType::Modified } else { EventType::Deleted };
                let pod = last.map(NamedPod::to_json).unwrap_or_default();
                events.push(StreamEvent { at: Timestamp::now(), is_initial: false, kind, pod });
            }
            let ours = our_pods.0.get(uid).map(|(_, events)| &events[..]).unwrap_or_default();
            comparison.add(name, &events, ours);
        }
        if comparison.problems.is_empty() {
            return comparison.rules;
        }
        let problems = comparison.problems.join("\n");
        assert!(
            start.elapsed() < TIMEOUT,
            "{problems}\n\nthe kubelet's events:\n{}\nours:\n{}",
            their_pods.mentioned_in(&problems),
            our_pods.mentioned_in(&problems)
        );
        std::thread::sleep(POLL);
    }
}

/// The events of each pod by UID, with its name.
#[derive(Default)]
struct Pods(BTreeMap<String, (String, Vec<StreamEvent>)>);

impl Pods {
    /// Adds the events of a log after a position. Returns how many there were.
    fn add(&mut self, log: &EventLog, position: usize) -> usize {
        let new = log.since(position);
        let count = new.len();
        for WatchedEvent { at, is_initial, kind, pod } in new {
            let event = StreamEvent { at, is_initial, kind, pod: pod.to_json() };
            self.0.entry(pod.uid).or_insert((pod.name, Vec::new())).1.push(event);
        }
        count
    }

    /// The events of the pods whose names are in `problems`, one in each line.
    fn mentioned_in(&self, problems: &str) -> String {
        let pods = self.0.values().filter(|(name, _)| problems.contains(name));
        let event = |name: &str, event: &StreamEvent| {
            let StreamEvent { at, is_initial, kind, pod } = event;
            let kind = kind.as_str_name();
            format!("{at} {name} {kind} initial={is_initial} {} {}\n", pod["metadata"], pod["status"])
        };
        pods.flat_map(|(name, events)| events.iter().map(move |it| event(name, it))).collect()
    }
}

/// The rules that every run needs. The others depend on timing.
const NEEDED_RULES: [&str; 11] = [
    "first-sight",
    "storage-fields",
    "old-metadata",
    "conditions-of-others",
    "transition-times",
    "finished-addresses",
    "static-mounts",
    "terminating-pods",
    "early-phase",
    "finished-pods",
    "forced-deletion",
];
