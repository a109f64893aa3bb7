//! Measures how much earlier pods-api reports each kind of change than the kubelet's own stream. A second
//! server, which does not use that stream, is compared with an informer of client-go at the API server.
//!
//! Pods with real containers start, become ready and exit, each at different times. One watch at each server
//! records when the server shows each change.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::ensure;
use pods_api_proto::k8s::io::api::core::v1::{ContainerStatus, Pod};
use pods_api_proto::v1alpha1::EventType;
use pods_api_testnode::{NODE_NAME, TEST_IMAGE, TestNode};
use pods_api_wire::{encode_pod, parse_json};
use pods_bench::load::Target;
use pods_bench::measure::Spread;
use pods_bench::random::Random;
use pods_bench::units::Unit;
use prost::Message as _;
use serde_json::{Value, json};

use super::go_client::{AT_API_SERVER, GoCaller, GoClient};
use super::server;
use crate::load::EventWatch;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const PREFIX: &str = "lead-";
const SEED: u64 = 1;
/// The time limit for the measurement. The node starts the pods one after the other.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The fewest changes of each kind to compare. A busy kubelet misses some, and they come again after a
/// restart.
const MIN_CHANGES: usize = 2;
const POLL: Duration = Duration::from_millis(100);

/// A kind of change, in the order in which a pod goes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Change {
    NewPod,
    Start,
    Ready,
    NotReady,
    Exit,
    Deletion,
    PodRemoved,
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Self::NewPod => "new pod",
            Self::Start => "container starts",
            Self::Ready => "container becomes ready",
            Self::NotReady => "container is no longer ready",
            Self::Exit => "container exits",
            Self::Deletion => "deletion is requested",
            Self::PodRemoved => "pod has gone",
        }
    }
}

/// The UID of a pod and the ID of the container that has changed. The ID is empty for changes of the pod.
type ChangedObject = (String, String);

/// A change that an event shows. Later events show it, too.
#[derive(Debug)]
struct ObservedChange {
    change: Change,
    object: ChangedObject,
    at: Instant,
}

/// When one server first showed each change.
#[derive(Debug, Default)]
struct FirstObservations(HashMap<(Change, ChangedObject), Instant>);

impl FirstObservations {
    fn add(&mut self, observed: ObservedChange) {
        let ObservedChange { change, object, at } = observed;
        // A container that has not been ready yet does not stop being ready.
        if change != Change::NotReady || self.0.contains_key(&(Change::Ready, object.clone())) {
            self.0.entry((change, object)).or_insert(at);
        }
    }
}

/// The number of pods for which both servers have shown the same change. Their containers restart, so one pod
/// can show it several times.
fn count_pods([ours, kubelet, _]: &[FirstObservations; 3], change: Change) -> usize {
    let shared = ours.0.keys().filter(|key| key.0 == change && kubelet.0.contains_key(key));
    shared.map(|(_, (uid, _))| uid).collect::<HashSet<_>>().len()
}

/// By how many microseconds `ours` was earlier, for every change that both have shown.
fn leads(ours: &FirstObservations, theirs: &FirstObservations) -> BTreeMap<Change, Vec<f64>> {
    let mut micros = BTreeMap::<Change, Vec<f64>>::new();
    for (key, &ours) in &ours.0 {
        let Some(&theirs) = theirs.0.get(key) else { continue };
        let lead = (theirs - ours).as_secs_f64() - (ours - theirs).as_secs_f64();
        micros.entry(key.0).or_default().push(lead * 1e6);
    }
    micros
}

fn table(title: &str, other: &str, micros: BTreeMap<Change, Vec<f64>>) -> Figures {
    let mut figures = Figures::new(title);
    for (change, micros) in micros {
        figures.add(change.name(), "changes", Unit::Count, micros.len() as f64);
        for lead in micros {
            figures.add(change.name(), &format!("earlier than {other} by"), Unit::Micros, lead);
        }
    }
    figures
}

/// Returns the changes that an event shows, if its pod belongs to this measurement.
fn read_event(kind: EventType, pod: Pod, at: Instant) -> Vec<ObservedChange> {
    let metadata = pod.metadata.unwrap_or_default();
    if !metadata.name().starts_with(PREFIX) {
        return Vec::new();
    }
    let observed = |change, container: &str| ObservedChange {
        change,
        object: (metadata.uid().to_owned(), container.to_owned()),
        at,
    };
    if kind == EventType::Deleted {
        return vec![observed(Change::PodRemoved, "")];
    }
    let mut changes = vec![observed(Change::NewPod, "")];
    if metadata.deletion_timestamp.is_some() {
        changes.push(observed(Change::Deletion, ""));
    }
    for status in pod.status.unwrap_or_default().container_statuses {
        let of_container = changes_of(&status).into_iter();
        changes.extend(of_container.map(|change| observed(change, status.container_id())));
    }
    changes
}

fn changes_of(status: &ContainerStatus) -> Vec<Change> {
    let state = status.state.clone().unwrap_or_default();
    match (state.running, state.terminated) {
        (Some(_), _) => vec![Change::Start, if status.ready() { Change::Ready } else { Change::NotReady }],
        (None, Some(_)) => vec![Change::Exit],
        (None, None) => Vec::new(),
    }
}

/// Starts and deletes `count` pods on the node while watching both servers.
pub(super) fn lead(
    node: &TestNode,
    [ours, kubelet]: &[Target; 2],
    client: &GoClient,
    count: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<[Figures; 3]> {
    let mut second = server::start(node, "lead", &[server::WITHOUT_KUBELET], setup)?;
    second.wait_for_pods(client.pods)?;
    let mut informer = client.caller(node, "events", &AT_API_SERVER)?;
    read_informer(&mut informer)?;
    let open = |target| EventWatch::open(target, read_event);
    let mut watches = [open(ours)?, open(kubelet)?, open(&second.target)?];
    let mut observations = <[FirstObservations; 3]>::default();
    let mut wait_for = |change, count| {
        let deadline = Instant::now() + TIMEOUT;
        while count_pods(&observations, change) < count {
            setup.check_for_signal()?;
            let shown = count_pods(&observations, change);
            ensure!(Instant::now() < deadline, "{}: {shown} of {count} after {TIMEOUT:?}", change.name());
            for (watch, observations) in watches.iter_mut().zip(&mut observations) {
                while let Some(observed) = watch.next(Instant::now() + POLL)? {
                    observations.add(observed);
                }
            }
        }
        Ok(())
    };
    let mut random = Random::new(SEED);
    let pods: Vec<_> = (0..count).map(|number| pod(number, &mut random)).collect();
    let file = tempfile::Builder::new().prefix("pods-bench-").suffix(".json").tempfile()?;
    serde_json::to_writer(&file, &json!({"apiVersion": "v1", "kind": "List", "items": pods}))?;
    node.kubectl(&["create", "--filename", &file.path().to_string_lossy()])?;
    wait_for(Change::Exit, count)?;
    // This one comes after a start and a readiness.
    wait_for(Change::NotReady, count.min(MIN_CHANGES))?;
    node.kubectl(&["delete", "pods", "--selector=app=lead", "--wait=false"])?;
    wait_for(Change::PodRemoved, count)?;
    let [ours, kubelet, second] = &observations;
    let at_informer = read_informer(&mut informer)?;
    let of_second = leads(second, &at_informer);
    let mut delay = Figures::new("Readiness");
    let readiness = of_second.range(Change::Ready..=Change::NotReady).flat_map(|(_, micros)| micros);
    if let Some(lead) = Spread::of(&readiness.copied().collect::<Vec<_>>()) {
        delay.add("readiness, later than at an informer", "p50", Unit::Micros, -lead.median);
    }
    let without = table("Changes without the kubelet's Pods API", "an informer", of_second);
    Ok([table("Changes", "the kubelet", leads(ours, kubelet)), without, delay])
}

/// Returns what the informer of `bench/caches/events.go` has seen since the last call.
fn read_informer(informer: &mut GoCaller) -> anyhow::Result<FirstObservations> {
    let events: Vec<(u64, bool, Value)> = informer.next_result()?;
    let mut observations = FirstObservations::default();
    let now = Instant::now();
    let unix_now = UNIX_EPOCH.elapsed()?;
    for (micros, is_deleted, pod) in events {
        let pod = Pod::decode(encode_pod(&parse_json(pod.to_string().as_bytes())?)?)?;
        let kind = if is_deleted { EventType::Deleted } else { EventType::Modified };
        let at = now - unix_now.saturating_sub(Duration::from_micros(micros));
        for observed in read_event(kind, pod, at) {
            observations.add(observed);
        }
    }
    Ok(observations)
}

/// A pod whose container becomes ready, stops being ready, and exits.
fn pod(number: usize, random: &mut Random) -> Value {
    let mut pause = || 2.0 + random.unit();
    let script = format!(
        "mkdir /www; httpd -p 80 -h /www; sleep {:.3}; touch /www/ready; sleep {:.3}; rm /www/ready; \
         sleep {:.3}; exit 1",
        pause(),
        pause(),
        pause()
    );
    let probe = json!({"httpGet": {"path": "/ready", "port": 80}, "periodSeconds": 1, "failureThreshold": 1});
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("{PREFIX}{number}"), "labels": {"app": "lead"}},
        "spec": {
            "nodeName": NODE_NAME,
            "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "main",
                "image": TEST_IMAGE,
                "command": ["sh", "-c", script],
                "readinessProbe": probe,
            }],
        },
    })
}
