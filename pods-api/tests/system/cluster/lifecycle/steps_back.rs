//! Compares the watch of a server without the kubelet's socket with the kubelet's own reports.
//!
//! That watch may skip states, and be early. But it goes back only as often as the kubelet does, and has no UID and no
//! field that the kubelet never reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Instant;

use pods_api_testnode::Version;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::super::events::EventLog;
use super::super::second_server::SecondServer;
use super::super::served::{KUBELET_SOCKET, ServedNode, TIMEOUT};
use crate::harness::{ChildGuard, eventually};

/// The states of each pod, by its name and the UID that the kubelet uses.
type PodStates = BTreeMap<(String, String), Vec<Value>>;

/// The watches of the server, of the API server, and of the kubelet if it has the Pods API.
pub(super) struct ComparedWatches {
    server: SecondServer,
    api_server: NamedTempFile,
    _kubectl: ChildGuard,
    kubelet: Option<EventLog>,
}

impl ComparedWatches {
    pub(super) fn start(served: &ServedNode, version: Version) -> Self {
        let (api_server, mut kubectl) = (NamedTempFile::new().unwrap(), served.command("kubectl"));
        kubectl
            .args(["get", "--raw=/api/v1/pods?watch=1&resourceVersion=0"])
            .stdout(api_server.reopen().unwrap());
        Self {
            _kubectl: ChildGuard(kubectl.spawn().unwrap()),
            server: SecondServer::start(&served.node),
            kubelet: (version == Version::Newest).then(|| EventLog::watch(&served.node.path(KUBELET_SOCKET))),
            api_server,
        }
    }

    /// Compares the watches. Returns the kubelet's UIDs by the name of the pod.
    pub(super) fn check(&self) -> BTreeMap<String, BTreeSet<String>> {
        let (ours, start) = (states_in(&self.server.events), Instant::now());
        // The other watches can be behind.
        let theirs = eventually("the kubelet's reports", TIMEOUT, || {
            let theirs = [self.api_server_states(), self.kubelet.as_ref().map(states_in).unwrap_or_default()];
            let problems = compare(&ours, &theirs);
            assert!(problems.is_empty() || start.elapsed() < TIMEOUT / 4, "{}", problems.join("\n"));
            problems.is_empty().then_some(theirs)
        });
        let mut uids = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, uid) in theirs.into_iter().flat_map(BTreeMap::into_keys) {
            uids.entry(name).or_default().insert(uid);
        }
        self.server.events.check(&uids);
        uids
    }

    fn api_server_states(&self) -> PodStates {
        let text = fs::read_to_string(&self.api_server).unwrap();
        by_pod(text.lines().flat_map(serde_json::from_str).map(|mut event: Value| event["object"].take()))
    }
}

fn states_in(log: &EventLog) -> PodStates {
    by_pod(log.since(0).iter().map(|event| event.pod.to_json()))
}

fn by_pod(pods: impl Iterator<Item = Value>) -> PodStates {
    let mut states = PodStates::new();
    for pod in pods {
        let text = |field: &str| pod["metadata"][field].as_str().unwrap();
        let uid =
            pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].as_str().unwrap_or(text("uid"));
        let key = (format!("{}/{}", text("namespace"), text("name")), uid.to_owned());
        // The kubelet sends some pods without a status.
        states
            .entry(key)
            .or_default()
            .extend(pod["status"]["phase"].is_string().then(|| pod["status"].clone()));
    }
    states
}

fn compare(ours: &PodStates, theirs: &[PodStates]) -> Vec<String> {
    let reported: BTreeSet<_> = theirs.iter().flat_map(BTreeMap::values).flatten().flat_map(fields).collect();
    let mut problems = Vec::new();
    for (pod, states) in ours {
        let allowed: Vec<_> =
            theirs.iter().filter_map(|theirs| theirs.get(pod)).map(|it| steps_back(it)).collect();
        let mut wrong: BTreeSet<_> =
            states.iter().flat_map(fields).filter(|it| !reported.contains(it)).collect();
        wrong.extend(allowed.is_empty().then(|| "UID".to_owned()));
        for (part, count) in steps_back(states) {
            if allowed.iter().all(|allowed| allowed.get(part) < Some(&count)) {
                wrong.insert(format!("step back of {part}"));
            }
        }
        if !wrong.is_empty() {
            let states: Vec<_> = states.iter().map(Value::to_string).collect();
            problems.push(format!("{pod:?}: the kubelet has no such {wrong:?}\n{}", states.join("\n")));
        }
    }
    problems
}

/// How often each part of a status goes back.
fn steps_back(states: &[Value]) -> BTreeMap<&'static str, usize> {
    let phase =
        |status: &Value| ["Pending", "Running"].iter().position(|it| status["phase"] == *it).unwrap_or(2);
    let holds = |status: &Value, kind| {
        items(status, "conditions").any(|it| it["type"] == kind && it["status"] == "True")
    };
    let running = |status: &Value| -> Vec<Value> {
        containers(status)
            .filter(|it| it["state"]["running"].is_object())
            .map(|it| it["containerID"].clone())
            .collect()
    };
    let (mut counts, mut had_sandbox) = (BTreeMap::new(), false);
    for [old, new] in states.array_windows() {
        let falls = |kind| holds(old, kind) && !holds(new, kind);
        // The end of a container or a sandbox is a step forward, which the kubelet can miss.
        let (is_same_run, sandbox) = (running(old) == running(new), "PodReadyToStartContainers");
        had_sandbox |= holds(old, sandbox);
        for (part, goes_back) in [
            ("phase", phase(new) < phase(old)),
            ("podIPs", old["podIPs"].is_array() && old["podIPs"] != new["podIPs"]),
            ("PodScheduled", falls("PodScheduled")),
            ("Initialized", falls("Initialized")),
            ("Ready", falls("Ready") && is_same_run),
            ("ContainersReady", falls("ContainersReady") && is_same_run),
            (sandbox, had_sandbox && !holds(old, sandbox) && holds(new, sandbox)),
        ] {
            if goes_back {
                *counts.entry(part).or_default() += 1;
            }
        }
    }
    counts
}

/// The names of the fields of a status, of its conditions, and of its containers.
fn fields(status: &Value) -> Vec<String> {
    let conditions = items(status, "conditions").map(|it| (it["type"].as_str().unwrap(), it));
    let objects =
        containers(status).map(|it| ("container", it)).chain(conditions).chain([("status", status)]);
    objects
        .flat_map(|(name, it)| it.as_object().unwrap().keys().map(move |key| format!("{name}.{key}")))
        .collect()
}

fn containers(status: &Value) -> impl Iterator<Item = &Value> {
    items(status, "initContainerStatuses").chain(items(status, "containerStatuses"))
}

fn items<'a>(status: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    status[list].as_array().into_iter().flatten()
}
