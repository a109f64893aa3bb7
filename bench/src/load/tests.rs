//! Loads the comparison servers, and checks contents and numbers, but no times.

use std::time::{Duration, Instant};

use ::tonic::Code;
use bytes::Bytes;
use pods_api_sources::manifest::{Origin, decode};
use pods_api_wire::PodEdit;
use pods_bench::client::{DEFAULT_WINDOW_BYTES, EncodedCall, Settings};
use pods_bench::load::{
    LoadOutcome, RequestPace, RequestPlan, SingleCaller, Target, Watchers, get_calls, list_pods, request,
    sync_sample, uid_of,
};

use super::*;
use crate::generate::{self, PodPlan};
use crate::launch::NODE_NAME;
use crate::servers::{ComparisonServer, ServeOptions};

const PODS: PodPlan = PodPlan { pods: 40, pod_bytes: 6_000 };
const TIMEOUT: Duration = Duration::from_secs(20);

/// A comparison server on its own thread, which runs until the test's process ends.
struct Running {
    changer: PodChanger,
    _directory: tempfile::TempDir,
    target: Target,
}

fn start(kind: ComparisonServer) -> Running {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let options = ServeOptions { kind, socket: path("sock"), manifests: path("manifests") };
    let changer = PodChanger::new(&options.manifests, &path("staging"), &generate::manifests(PODS)).unwrap();
    let socket = options.socket.clone();
    std::thread::spawn(move || crate::servers::run(&options).unwrap());
    let deadline = Instant::now() + TIMEOUT;
    while std::os::unix::net::UnixStream::connect(&socket).is_err() {
        assert!(Instant::now() < deadline, "{kind:?} does not listen");
        std::thread::sleep(Duration::from_millis(2));
    }
    let mut target = Target { settings: Settings::default(), ..Target::new(socket, std::process::id()) };
    if kind == ComparisonServer::Floor {
        target.open_session = crate::floor::open_session;
    }
    Running { changer, _directory: directory, target }
}

/// UID and size of the generated pods, in UID order.
fn expected() -> Vec<(String, usize)> {
    let origin = Origin { node_name: &NODE_NAME.into(), path: "/".as_ref() };
    let decode = |manifest: String| decode(manifest.as_bytes(), origin, |_| String::new()).unwrap().pod.pod;
    let pods: Vec<_> = generate::manifests(PODS).iter().map(ToString::to_string).map(decode).collect();
    let mut pods = uids_and_sizes(&pods);
    pods.sort();
    pods
}

fn uids_and_sizes(pods: &[Bytes]) -> Vec<(String, usize)> {
    // The length of this time varies.
    let size =
        |pod| PodEdit::new(pod).without_annotation("kubernetes.io/config.seen").finish().unwrap().len();
    pods.iter().map(|pod| (uid_of(pod).unwrap(), size(pod))).collect()
}

fn plan(calls: Vec<EncodedCall>, connections: usize, streams: usize, pace: RequestPace) -> RequestPlan {
    RequestPlan {
        calls,
        connections,
        streams,
        pace,
        warm_up: Duration::ZERO,
        duration: Duration::from_millis(100),
    }
}

fn list_has_all_pods_in_uid_order(kind: ComparisonServer) {
    let mut server = start(kind);
    // A window that is smaller than a frame, the default, and one that is larger than the list.
    for window_bytes in [1_024, DEFAULT_WINDOW_BYTES, 1 << 30] {
        server.target.settings.window_bytes = window_bytes;
        assert_eq!(uids_and_sizes(&list_pods(&server.target).unwrap()), expected());
    }
}

fn every_request_is_answered_once(kind: ComparisonServer) {
    let server = start(kind);
    let calls: Vec<EncodedCall> = expected().iter().map(|(uid, _)| EncodedCall::get(uid)).collect();
    for (connections, streams) in [(1, 1), (1, 8), (7, 5)] {
        let outcome =
            request(&server.target, &plan(calls.clone(), connections, streams, RequestPace::Closed)).unwrap();
        assert!(outcome.failed.is_empty(), "{outcome:?}");
        assert!(outcome.answered > 0, "{outcome:?}");
        assert_eq!(outcome.latency.summary().count, outcome.answered);
        assert!(outcome.costs.server.cpu_nanos > 0);
    }
}

fn watch_receives_all_pods_and_then_each_change(kind: ComparisonServer, streams: usize) {
    let mut server = start(kind);
    let mut watchers = Watchers::open(&server.target, 3, streams).unwrap();
    watchers.sync(TIMEOUT).unwrap();
    for watcher in watchers.all() {
        assert_eq!((watcher.added, watcher.changes), (PODS.pods as u64, 0));
    }
    let mut seen = Vec::new();
    for sequence in 1..=5 {
        server.changer.stage().unwrap().publish().unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while seen.iter().filter(|seen| **seen == Some(sequence)).count() < 3 * streams {
            assert!(Instant::now() < deadline, "change {sequence} is missing: {seen:?}");
            watchers
                .receive(TIMEOUT, &mut |delivery| seen.push(generate::sequence_of(delivery.head)))
                .unwrap();
        }
    }
    assert_eq!(seen.len(), 5 * 3 * streams, "each watch shows each change once");
    assert_eq!(watchers.ended(), 0);
}

fn workloads_count_their_operations(kind: ComparisonServer) {
    let mut server = start(kind);
    let plan = FanoutPlan { connections: 4, streams: 1, changes: 6, rate: 200.0 };
    let sample = fan_out(&server.target, &mut server.changer, plan).unwrap();
    assert_eq!((sample.operations, sample.latency.count), (24, 6));
    assert!(read_changes(&server.target, &mut server.changer, 6, 200.0).unwrap() > 0.0);

    let burst = FanoutPlan { rate: f64::INFINITY, changes: 30, ..plan };
    assert_eq!(fan_out(&server.target, &mut server.changer, burst).unwrap().operations, 120);

    let (lists, event) = list_after_event(&server.target, &mut server.changer, 4).unwrap();
    assert_eq!((lists.operations, lists.latency.count, event.count), (4, 4, 4));

    let sync = sync_sample(&server.target, 5).unwrap();
    assert_eq!((sync.operations, sync.latency.count), (5 * PODS.pods as u64, 5));
}

/// Creates a test for each check of one server.
macro_rules! against {
    ($server:ident, $kind:expr, $streams:expr) => {
        mod $server {
            use super::*;

            #[test]
            fn list_has_all_pods_in_uid_order() {
                super::list_has_all_pods_in_uid_order($kind);
            }

            #[test]
            fn every_request_is_answered_once() {
                super::every_request_is_answered_once($kind);
            }

            #[test]
            fn watch_receives_all_pods_and_then_each_change() {
                super::watch_receives_all_pods_and_then_each_change($kind, $streams);
            }

            #[test]
            fn workloads_count_their_operations() {
                super::workloads_count_their_operations($kind);
            }
        }
    };
}

against!(floor, ComparisonServer::Floor, 1);
against!(tonic, ComparisonServer::Tonic, 4);
against!(tokio_uring, ComparisonServer::TokioUring, 4);

#[test]
fn failed_calls_are_counted_by_code() {
    let server = start(ComparisonServer::Tonic);
    let plan = plan(vec![EncodedCall::get("no-such-uid")], 1, 1, RequestPace::Closed);
    let outcome = request(&server.target, &plan).unwrap();
    assert!(outcome.failed.keys().eq([&Code::NotFound]), "{outcome:?}");
    assert_eq!(outcome.answered, 0);
}

#[test]
fn open_loop_sends_every_request_that_is_due() {
    let server = start(ComparisonServer::Tonic);
    let mut plan =
        plan(vec![EncodedCall::list()], 2, 4, RequestPace::Open { rate: 400.0, is_poisson: false });
    plan.duration = Duration::from_millis(500);
    let outcome = request(&server.target, &plan).unwrap();
    assert_eq!(outcome.latency.summary().count, 200);
}

#[test]
fn latency_includes_the_time_before_a_request_can_be_sent() {
    // This server never answers. With one stream, only the first request can be sent. But the latencies must
    // include each request that was due.
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("sock");
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let target = Target::new(socket, std::process::id());
    let mut plan =
        plan(vec![EncodedCall::list()], 1, 1, RequestPace::Open { rate: 100.0, is_poisson: false });
    plan.duration = Duration::from_millis(200);
    let outcome = request(&target, &plan).unwrap();
    drop(listener);
    assert_eq!((outcome.answered, outcome.latency.summary().count), (0, 20));
    let spread = outcome.latency.summary().max - outcome.latency.summary().curve[0].1;
    assert!(spread > 150_000_000, "the first request has waited 190 ms longer than the last: {spread} ns");
}

#[test]
fn single_calls_are_counted_by_their_status() {
    let server = start(ComparisonServer::Tonic);
    let known = get_calls(&server.target).unwrap().remove(0);
    for reconnects in [false, true] {
        let calls = vec![known.clone(), EncodedCall::get("unknown"), EncodedCall::watch()];
        let mut caller = SingleCaller::new(&server.target, calls, reconnects).unwrap();
        let mut outcome = LoadOutcome::start(&server.target).unwrap();
        (0..6).for_each(|_| caller.call(&mut outcome).unwrap());
        assert_eq!(
            (outcome.answered, outcome.latency.summary().count, outcome.failed[&Code::NotFound]),
            (4, 4, 2)
        );
    }
}
