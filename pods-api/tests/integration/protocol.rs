//! Tests of gRPC and HTTP/2 with unusual clients, and of the number of system calls. Most run with both
//! drivers.

use std::collections::HashMap;
use std::time::Instant;

use pods_api_proto::v1alpha1::{EventType, GetPodRequest, ListPodsResponse, WatchPodsEvent};
use prost::Message as _;
use tonic::Code;

use crate::harness::{Server, Setup, TIMEOUT, eventually, transports};
use crate::raw::{DATA, GET, GOAWAY, INITIAL_WINDOW_SIZE, LIST, PING, RST_STREAM, RawClient, WATCH};

/// The error code CANCEL of RST_STREAM.
const CANCEL: [u8; 4] = 8u32.to_be_bytes();

/// The number of pods in `examples/manifests`.
const PODS: usize = 6;
/// A watch begins with the pods and INITIAL_SYNC_COMPLETE.
const INITIAL_MESSAGES: usize = PODS + 1;

fn on_both_drivers(test: impl Fn(&Server)) {
    for transport in transports() {
        test(&Setup::new().examples().without_rate_limit().argument(transport).start());
    }
}

fn count_pods(messages: &[Vec<u8>]) -> usize {
    ListPodsResponse::decode(&*messages[0]).unwrap().pods.len()
}

fn wait_for_no_watcher(server: &Server) {
    eventually("the watch to be closed", TIMEOUT, || {
        (server.metric("pods_api_watchers") == Some(0.0)).then_some(())
    });
}

#[test]
fn every_authority_is_accepted() {
    // On a UNIX socket, C and Swift send the percent-encoded path, Java and old versions of Go the path,
    // others nothing.
    on_both_drivers(|server| {
        let path = server.socket().to_str().unwrap().to_owned();
        let encoded = path.replace('/', "%2F");
        for authority in [
            None,
            Some(""),
            Some("localhost"),
            Some(&*path),
            Some(&*encoded),
            Some("pods-api.sock"),
            Some("\u{e9}"),
        ] {
            let mut client = RawClient::connect(&server.socket());
            let stream = client.open(authority, LIST, &[]);
            client.last_data(stream, &[0; 5]);
            let answer = client.finish(stream);
            assert_eq!(answer.status(), (Code::Ok, ""), "{authority:?}");
            assert_eq!(count_pods(&answer.messages()), PODS);
        }
    });
}

#[test]
fn requests_other_than_grpc_are_rejected() {
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        let head = |method| [(":method", method), (":scheme", "http"), (":path", "/"), (":authority", "x")];
        let stream = client.headers(&head("GET"), true);
        let answer = client.finish(stream);
        assert_eq!((answer.field(":status"), answer.field("allow")), ("405", "POST"));
        assert!(String::from_utf8_lossy(&answer.body).contains("gRPC"));
        let stream = client.headers(&head("HEAD"), true);
        let answer = client.finish(stream);
        assert_eq!((answer.field(":status"), answer.body.len()), ("405", 0));
        let stream = client.headers(&[&head("POST")[..], &[("content-type", "text/html")]].concat(), true);
        assert_eq!(client.finish(stream).field(":status"), "415");
        assert_eq!(
            client.run("/v1.Pods/ListPods", &[], &[]).status(),
            (Code::Unimplemented, "unknown service v1.Pods")
        );
        assert_eq!(
            client.run("/Pods/Nothing", &[], &[]).status(),
            (Code::Unimplemented, "unknown method Nothing for service Pods")
        );
        assert_eq!(client.run("/podsapi.v1.Node/Nothing", &[], &[]).code(), Code::Unimplemented);
        assert_eq!(client.run(LIST, &[], &[]).code(), Code::Ok, "the connection still works");
    });
}

#[test]
fn compressed_requests_are_rejected_and_responses_are_not_compressed() {
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        let answer = client.run(LIST, &[], &[("grpc-encoding", "snappy")]);
        assert_eq!((answer.code(), answer.field("grpc-accept-encoding")), (Code::Unimplemented, "identity"));
        // The message is marked as compressed, but the request has no encoding.
        let stream = client.open(None, LIST, &[]);
        client.last_data(stream, &[1, 0, 0, 0, 0]);
        assert_eq!(client.finish(stream).code(), Code::Internal);
        let answer = client.run(LIST, &[], &[("grpc-accept-encoding", "gzip")]);
        assert_eq!((answer.code(), answer.field("grpc-encoding")), (Code::Ok, ""));
        assert_eq!(count_pods(&answer.messages()), PODS);
    });
}

#[test]
fn message_can_be_split_into_frames_at_every_byte() {
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        let request = GetPodRequest { pod_uid: "missing".into() }.encode_to_vec();
        let message = [&[0, 0, 0, 0, u8::try_from(request.len()).unwrap()], &*request].concat();
        let stream = client.open(None, GET, &[]);
        for byte in &message {
            client.frame(DATA, 0, stream, &[*byte]);
        }
        client.last_data(stream, &[]);
        assert_eq!(client.finish(stream).status(), (Code::NotFound, "pod with UID missing not found"));
        // The stream ends within the message.
        let stream = client.open(None, GET, &[]);
        client.last_data(stream, &message[..4]);
        assert_eq!(client.finish(stream).status(), (Code::Internal, "the request has no message"));
    });
}

#[test]
fn pod_with_an_empty_uid_is_not_found() {
    on_both_drivers(|server| {
        let answer = RawClient::connect(&server.socket()).run(GET, &[], &[]);
        assert_eq!(answer.status(), (Code::NotFound, "pod with UID  not found"));
    });
}

#[test]
fn deadline_closes_a_watch() {
    on_both_drivers(|server| {
        let answer = RawClient::connect(&server.socket()).run(WATCH, &[], &[("grpc-timeout", "100m")]);
        assert_eq!(answer.status(), (Code::DeadlineExceeded, "deadline exceeded"));
        assert_eq!(answer.messages().len(), INITIAL_MESSAGES);
        wait_for_no_watcher(server);
        let counted = "kubelet_pod_requests_watch_total{server_api_version=\"v1alpha1\",status_code=\"DeadlineExceeded\"}";
        eventually("the watch to be counted", TIMEOUT, || {
            (server.metric(counted) == Some(1.0)).then_some(())
        });
    });
}

#[test]
fn deadline_resets_a_stream_if_the_client_does_not_read() {
    on_both_drivers(|server| {
        let mut client = RawClient::with_settings(&server.socket(), &[(INITIAL_WINDOW_SIZE, 10)]);
        client.opens_windows = false;
        for path in [LIST, WATCH] {
            let answer = client.run(path, &[], &[("grpc-timeout", "100m")]);
            assert_eq!((answer.reset, answer.body.len()), (Some(8), 10), "{path}");
        }
        wait_for_no_watcher(server);
    });
}

#[test]
fn resets_and_lost_connections_are_counted_as_canceled() {
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        let stream = client.call(WATCH, &[], &[]);
        // The first frame is SETTINGS. A call that is reset before the server has started it does not count.
        while client.read().unwrap().stream != stream {}
        client.frame(RST_STREAM, 0, stream, &CANCEL);
        wait_for_no_watcher(server);
        // Answers on the first stream may still arrive.
        let stream = client.call(WATCH, &[], &[]);
        while client.read().unwrap().stream != stream {}
        drop(client);
        wait_for_no_watcher(server);
        let counted =
            "kubelet_pod_requests_watch_total{server_api_version=\"v1alpha1\",status_code=\"Canceled\"}";
        eventually("both watches to be counted", TIMEOUT, || {
            (server.metric(counted) == Some(2.0)).then_some(())
        });
    });
}

#[test]
fn connection_can_have_a_thousand_streams() {
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        let streams: Vec<u32> = (0..1000).map(|_| client.call(WATCH, &[], &[])).collect();
        let mut answers = HashMap::new();
        client.read_until(&streams, INITIAL_MESSAGES, &mut answers);
        server.remove_manifest("etcd.yaml");
        client.read_until(&streams, INITIAL_MESSAGES + 1, &mut answers);
        let last = answers[&streams[999]].messages().pop().unwrap();
        assert_eq!(WatchPodsEvent::decode(&*last).unwrap().r#type(), EventType::Deleted);
    });
}

#[test]
fn flow_control_windows_are_never_exceeded() {
    on_both_drivers(|server| {
        let whole = RawClient::connect(&server.socket()).run(LIST, &[], &[]).body;
        let mut client = RawClient::with_settings(&server.socket(), &[(INITIAL_WINDOW_SIZE, 1)]);
        client.opens_windows = false;
        let stream = client.call(LIST, &[], &[]);
        let mut answers = HashMap::new();
        let mut step = 1;
        loop {
            let frame = client.read().expect("the server keeps the connection");
            if frame.kind == DATA {
                assert!(frame.payload.len() <= step as usize, "no more than the window");
                step = step % 500 + 1;
                client.widen(0, step);
                client.widen(stream, step);
            }
            if client.take(&frame, &mut answers).is_some() {
                break;
            }
        }
        assert_eq!(answers[&stream].body, whole);
    });
}

#[test]
fn keepalive_pings_without_streams_are_allowed() {
    // A client that sends a ping every ten seconds needs five minutes for this number.
    on_both_drivers(|server| {
        let mut client = RawClient::connect(&server.socket());
        for number in 0..30u64 {
            client.frame(PING, 0, 0, &number.to_be_bytes());
            let pong = std::iter::from_fn(|| client.read()).find(|frame| frame.kind == PING).unwrap();
            assert_eq!((pong.flags, pong.payload), (1, number.to_be_bytes().to_vec()));
        }
        assert_eq!(client.run(LIST, &[], &[]).code(), Code::Ok);
    });
}

/// The metric counts the system calls with which workers send, receive and wait.
#[test]
fn calls_and_events_need_few_system_calls() {
    const CALLS: u32 = 200;
    const WATCHERS: usize = 100;
    for driver in transports() {
        let (per_call, per_event) = if driver.ends_with("io_uring") { (2.2, 0.2) } else { (3.2, 1.3) };
        let server =
            Setup::new().examples().without_rate_limit().argument("--workers=1").argument(driver).start();
        let calls = || server.metric("pods_api_worker_system_calls_total").unwrap();
        // The windows are large enough for all answers. The server would need further system calls to receive
        // WINDOW_UPDATE frames.
        let mut client = RawClient::with_settings(&server.socket(), &[(INITIAL_WINDOW_SIZE, 1 << 30)]);
        client.widen(0, 1 << 30);
        client.opens_windows = false;
        client.run(LIST, &[], &[]);
        for (path, name) in [(GET, "GetPod"), (LIST, "ListPods")] {
            let before = calls();
            for _ in 0..CALLS {
                client.run(path, &[], &[]);
            }
            let cost = (calls() - before) / f64::from(CALLS);
            eprintln!("{driver}: {cost:.2} system calls per {name}");
            assert!(cost <= per_call, "{driver}: {cost} system calls per {name}");
        }
        let mut watchers: Vec<_> = (0..WATCHERS)
            .map(|_| {
                let mut client = RawClient::connect(&server.socket());
                let stream = client.call(WATCH, &[], &[]);
                let mut answers = HashMap::new();
                // The remaining messages fit into the window of 64 KiB.
                client.opens_windows = false;
                client.read_until(&[stream], INITIAL_MESSAGES, &mut answers);
                (client, stream, answers)
            })
            .collect();
        let before = calls();
        server.remove_manifest("etcd.yaml");
        for (client, stream, answers) in &mut watchers {
            client.read_until(&[*stream], INITIAL_MESSAGES + 1, answers);
        }
        let cost = (calls() - before) / WATCHERS as f64;
        eprintln!("{driver}: {cost:.3} system calls per delivered event");
        assert!(cost <= per_event, "{driver}: {cost} system calls per delivered event");
    }
}

#[test]
fn rate_limited_calls_get_a_retry_delay_and_are_counted_separately() {
    let server = Setup::new().examples().argument("--rate-limit-qps=1").start();
    let mut client = RawClient::connect(&server.socket());
    let start = Instant::now();
    let mut accepted = 0;
    let mut rejected = Vec::new();
    while rejected.len() < 3 {
        let answer = client.run(LIST, &[], &[]);
        if answer.code() == Code::ResourceExhausted {
            assert!(accepted >= 10, "a call is rejected after only {accepted}");
            rejected.push(answer);
            continue;
        }
        accepted += 1;
        let elapsed = start.elapsed();
        assert!(
            accepted <= 10 + elapsed.as_secs(),
            "10 at once, then one a second: {accepted} in {elapsed:?}"
        );
    }
    let message = "rejected by rate limit: at most 1 lists and gets a second, and 10 in a burst";
    assert_eq!(rejected[0].status(), (Code::ResourceExhausted, message));
    assert!(!rejected[0].field("grpc-status-details-bin").is_empty(), "RetryInfo");
    let counted = "kubelet_pod_requests_list_total{server_api_version=\"v1alpha1\",status_code=";
    assert_eq!(server.metric(&format!("{counted}\"OK\"}}")), Some(accepted as f64));
    assert_eq!(server.metric(&format!("{counted}\"ResourceExhausted\"}}")), None);
    assert_eq!(
        server.metric("pods_api_requests_rejected_total{reason=\"rate_limit\"}"),
        Some(rejected.len() as f64)
    );
    // Watches are not limited.
    assert_eq!(client.run(WATCH, &[], &[("grpc-timeout", "50m")]).code(), Code::DeadlineExceeded);
}

#[test]
fn calls_fail_until_all_sources_are_ready() {
    let server = Setup::new().device_as_manifests().listen();
    let mut client = RawClient::connect(&server.socket());
    for path in
        [LIST, GET, WATCH, "/Pods/ListPods", "/Pods/GetPod", "/Pods/WatchPods", "/podsapi.v1.Node/Lookup"]
    {
        let answer = client.run(path, &[], &[]);
        assert_eq!(
            answer.status(),
            (Code::FailedPrecondition, "Kubelet is initializing: pods-api is waiting for manifest"),
            "{path}"
        );
    }
    let (code, text) = server.http("/readyz");
    assert!(code == 503 && text.contains("[-]source/manifest failed"), "{code} {text}");
    let counted =
        "kubelet_pod_requests_total{server_api_version=\"v1alpha1\",status_code=\"FailedPrecondition\"}";
    assert_eq!(server.metric(counted), Some(3.0));
}

#[test]
fn stopping_server_closes_watches_with_unavailable() {
    for transport in transports() {
        let mut server = Setup::new().examples().argument(transport).start();
        let mut client = RawClient::connect(&server.socket());
        let stream = client.call(WATCH, &[], &[]);
        let mut answers = HashMap::new();
        client.read_until(&[stream], INITIAL_MESSAGES, &mut answers);
        let reader = std::thread::spawn(move || {
            while let Some(frame) = client.read() {
                if frame.kind != GOAWAY {
                    client.take(&frame, &mut answers);
                }
            }
            answers.remove(&stream).unwrap()
        });
        assert_eq!(server.stop().code(), Some(0));
        assert_eq!(reader.join().unwrap().status(), (Code::Unavailable, "the server is shutting down"));
        assert!(!server.socket().exists(), "the server removes its socket");
    }
}

#[test]
fn lookups_have_a_higher_limit_unless_the_operator_sets_one() {
    for (flags, is_limited) in [(&[][..], false), (&["--rate-limit-qps=100"], true)] {
        let server = Setup::new().arguments(flags).start();
        let mut client = RawClient::connect(&server.socket());
        // Many calls at a time exceed the rate also if each answer takes long.
        let has_refusal = (0..200).any(|_| {
            for _ in 0..50 {
                // The field `cgroup_path`, with a path of the host.
                client.call("/podsapi.v1.Node/Lookup", b"\x2a\x01/", &[]);
            }
            let mut answers = HashMap::new();
            let mut finished = 0;
            while finished < 50 {
                let frame = client.read().expect("the server keeps the connection");
                if let Some(stream) = client.take(&frame, &mut answers) {
                    if answers[&stream].code() != Code::NotFound {
                        return true;
                    }
                    finished += 1;
                }
            }
            false
        });
        assert_eq!(has_refusal, is_limited, "{flags:?}");
    }
}
