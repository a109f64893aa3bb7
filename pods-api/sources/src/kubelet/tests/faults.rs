//! Tests with kubelets that restart or fail, and with other servers at the socket.

use std::io::Write as _;
use std::os::unix::net::UnixListener;

use pods_api_core::sizing::memory::RESERVED_BYTES;
use pods_api_proto::v1alpha1::EventType;
use serde_json::json;
use tonic::Status;

use super::fake::{pod, static_pod};
use super::*;

#[test]
fn kubelet_that_starts_later_is_detected() {
    let mut fixture = Fixture::start(|_| {});
    fixture.eventually("a report of the missing socket", |fixture| {
        fixture.report().link == UpstreamLink::Absent && fixture.report().problem.is_some()
    });
    assert!(fixture.report().summary(Instant::now()).contains("no kubelet serves the Pods API (/"));
    fixture.kubelet.state().report(EventType::Added, &pod("a", "Running"));
    fixture.kubelet.start();
    fixture.eventually_has(&["a"]);
}

#[test]
fn restart_of_the_kubelet_changes_no_pod() {
    let mut fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.state().report(EventType::Added, &static_pod("s", "first"));
        kubelet.start();
    });
    fixture.eventually_has(&["a", "s"]);
    let changes = fixture.store().changes;
    fixture.kubelet.stop();
    fixture.eventually("the end of the connection", |fixture| !fixture.store().is_connected);
    fixture.eventually_problem("the kubelet has stopped");
    // The new kubelet has not read its pods yet.
    fixture.kubelet.state().is_initializing = true;
    fixture.kubelet.start();
    fixture.eventually_problem("Kubelet is initializing");
    {
        let mut state = fixture.kubelet.state();
        // The new kubelet writes a new `config.seen` to its static pods.
        state.report(EventType::Added, &static_pod("s", "second"));
        state.is_initializing = false;
    }
    fixture.eventually_has(&["a", "s"]);
    assert!(fixture.store().is_connected);
    assert_eq!(fixture.store().changes, changes);
}

#[test]
fn changes_while_the_kubelet_was_stopped_are_sent_after_its_restart() {
    let mut fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("changed", "Running"));
        kubelet.state().report(EventType::Added, &pod("gone", "Running"));
        kubelet.start();
    });
    fixture.eventually_has(&["changed", "gone"]);
    fixture.kubelet.stop();
    fixture.kubelet.state().pods.clear();
    fixture.kubelet.state().report(EventType::Added, &pod("changed", "Failed"));
    fixture.kubelet.state().report(EventType::Added, &pod("new", "Pending"));
    fixture.kubelet.start();
    fixture.eventually_has(&["changed", "new"]);
    assert_eq!(fixture.pod("changed")["status"]["phase"], "Failed");
}

#[test]
fn watch_that_was_too_slow_is_reopened() {
    let fixture = Fixture::start(FakeKubelet::start);
    fixture.eventually_has(&[]);
    fixture.kubelet.state().end_watches(&Status::resource_exhausted("watch client channel closed"));
    fixture.eventually("the second watch", |fixture| fixture.report().watches == 2);
    fixture.kubelet.state().report(EventType::Added, &pod("a", "Running"));
    fixture.eventually_has(&["a"]);
}

#[test]
fn list_that_exceeds_the_rate_limit_is_repeated() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.state().rejected_lists = 3;
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    fixture.kubelet.state().pods.clear();
    fixture.eventually_has(&[]);
    assert_eq!(fixture.report().watches, 1, "the connection stays");
}

#[test]
fn another_pods_api_is_not_used() {
    let mut fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.start_as_pods_api();
    });
    fixture.eventually_problem("pods-api itself serves");
    assert_eq!(fixture.report().link, UpstreamLink::Absent);
    assert!(!fixture.store().has_set);
    // A kubelet replaces the socket.
    fixture.kubelet.start();
    fixture.eventually_has(&["a"]);
}

#[test]
fn server_that_does_not_speak_grpc_is_a_problem() {
    let mut fixture = Fixture::start(|kubelet| {
        let listener = UnixListener::bind(&kubelet.socket).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _ = stream.unwrap().write_all(&[0xff; 4096]);
            }
        });
    });
    fixture.eventually("a report of the failure", |fixture| {
        matches!(fixture.report().link, UpstreamLink::Failing(_)) && fixture.report().problem.is_some()
    });
    fixture.kubelet.start();
    fixture.eventually_has(&[]);
}

#[test]
fn invalid_pod_does_not_affect_the_others() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.state().pods.insert("b".to_owned(), bytes::Bytes::from_static(b"\x0a\xff"));
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    fixture.wait_for_list();
    assert!(fixture.is_connected());
}

#[test]
fn list_can_exceed_the_default_message_size() {
    let fixture = Fixture::start(|kubelet| {
        for uid in ["a", "b", "c"] {
            let mut pod = pod(uid, "Running");
            pod["metadata"]["annotations"]["long"] = json!("x".repeat(3 << 20));
            kubelet.state().report(EventType::Added, &pod);
        }
        kubelet.start();
    });
    fixture.eventually_has(&["a", "b", "c"]);
    fixture.wait_for_list();
    assert_eq!(fixture.report().watches, 1);
}

#[test]
fn list_beyond_the_memory_changes_no_pod_until_the_limit_is_raised() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    // First `ListPods` is refused, and then the initial events of the next watch.
    fixture.memory.lock().unwrap().bytes = 10;
    fixture.eventually_problem("of memory allow; raise the limit");
    fixture.kubelet.state().report(EventType::Added, &pod("b", "Running"));
    for _ in 0..2 {
        let attempt = fixture.report().next_attempt;
        fixture.eventually("another attempt", |fixture| fixture.report().next_attempt != attempt);
    }
    assert_eq!(fixture.report().watches, 1);
    assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a"]);
    assert!(fixture.report().is_list_refused);

    fixture.memory.lock().unwrap().bytes = 768 * MIB;
    fixture.eventually_has(&["a", "b"]);
    fixture.eventually("no refusal", |fixture| !fixture.report().is_list_refused);
}

#[test]
fn limit_of_a_list_does_not_count_managed_fields() {
    let mut fixture = Fixture::start(|_| {});
    // The limit of a list is half of this.
    fixture.memory.lock().unwrap().bytes = RESERVED_BYTES + 60_000;
    let uids = ["a", "b", "c", "d", "e"];
    for uid in uids {
        let mut pod = pod(uid, "Running");
        pod["metadata"]["managedFields"][0]["manager"] = "x".repeat(20_000).into();
        fixture.kubelet.state().report(EventType::Added, &pod);
    }
    fixture.kubelet.start();
    fixture.eventually_has(&uids);
    fixture.wait_for_list();
    assert_eq!(fixture.report().watches, 1);
}
