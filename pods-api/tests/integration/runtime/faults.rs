//! Runtimes that fail, hang, or return invalid values.

use std::time::{Duration, Instant};

use pods_api_core::pod::RuntimeHint;
use pods_api_proto::runtime::v1 as cri;
use tonic::Code;

use super::fake::Fault;
use super::fixture::{Fixture, NEVER, OFTEN, pod};
use crate::harness::{TIMEOUT, eventually};

#[test]
fn invalid_states_times_and_labels_are_tolerated() {
    let fixture = Fixture::new(|state| {
        state.add_sandbox("unknown", "s1").created_at = 0;
        let container = state.add_container("a1");
        container.state = cri::ContainerState::ContainerUnknown as i32;
        (container.created_at, container.started_at) = (0, -5);
        state.add_sandbox("times", "s2").created_at = i64::MAX;
        let container = state.add_container("a2");
        (container.created_at, container.started_at) = (i64::MIN, i64::MAX);
        // The kubelet did not create this sandbox.
        state.add_sandbox("ours", "s3").labels.remove("io.kubernetes.pod.uid");
        state.sandboxes.last_mut().unwrap().labels.insert("io.kubernetes.pod.uid".to_owned(), String::new());
        // An unknown state, and no metadata or network.
        let sandbox = state.add_sandbox("future", "s4");
        (sandbox.metadata, sandbox.network) = (None, None);
        let container = state.add_container("a4");
        (container.metadata, container.state) = (None, 77);
    })
    .start(OFTEN);
    fixture.set_pods(&[pod("unknown"), pod("times"), pod("ours"), pod("future")]);
    fixture.wait_ready();
    fixture.wait_for("unknown", "Pending a:waiting() r0");
    fixture.wait_for("times", "Running a:running(a2) r0 ready");
    fixture.wait_for("ours", "Pending a:waiting(ContainerCreating) r0");
    fixture.wait_for("future", "Pending a:waiting() r0");
    let text = format!("{:?}", fixture.served_pod("unknown"));
    assert!(!text.contains("seconds: Some(0)"), "a missing time is not 1970: {text}");
}

#[test]
fn newest_sandbox_counts_in_any_order() {
    for is_reversed in [false, true] {
        let fixture = Fixture::new(|state| {
            state.add_sandbox("p", "old").state = cri::PodSandboxState::SandboxNotready as i32;
            state.add_container("a0");
            state.end_container("a0", 255, "Unknown");
            state.add_pod("p", "a1");
            if is_reversed {
                state.sandboxes.reverse();
                state.containers.reverse();
            }
        })
        .start(OFTEN);
        fixture.set_pods(&[pod("p")]);
        fixture.wait_ready();
        fixture.wait_for("p", "Running a:running(a1) r1 ready last=255/Unknown");
        assert_eq!(fixture.store.load().len(), 1);
    }
}

#[test]
fn nine_megabytes_of_sandboxes_fit_into_one_message() {
    // This is much more than 4 MiB, the default limit of gRPC.
    const PODS: usize = 100;
    let fixture = Fixture::new(|state| {
        for number in 0..PODS {
            let sandbox = state.add_sandbox(&format!("p{number}"), &format!("s{number}"));
            sandbox.annotations.insert("padding".to_owned(), "x".repeat(90_000));
            state.add_container(&format!("a{number}"));
        }
    });
    let fixture = fixture.start(Duration::from_secs(3));
    fixture.set_pods(&(0..PODS).map(|number| pod(&format!("p{number}"))).collect::<Vec<_>>());
    eventually("the store to have all pods", 3 * TIMEOUT, || {
        fixture.store.readiness().is_ready().then_some(())
    });
    for number in [0, PODS / 2, PODS - 1] {
        fixture.wait_for(&format!("p{number}"), &format!("Running a:running(a{number}) r0 ready"));
    }
    // The list shows which pods have changed, so there are few reads.
    let earlier_reads = fixture.report().counts.reads;
    fixture.with_state(|state| state.end_container("a7", 1, "Error"));
    fixture.wait_for("p7", "Running a:1/Error(a7) r0");
    let reads = fixture.report().counts.reads - earlier_reads;
    assert!(reads < 10, "{reads} reads for one change");
}

#[test]
fn pod_keeps_its_status_if_a_call_fails() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
    });
    let fixture = fixture.start(OFTEN);
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    fixture.with_state(|state| {
        state.set_fault("ContainerStatus a0", Fault::Error(Code::Internal));
        state.end_container("a0", 1, "Error");
        state.end_container("b0", 1, "Error");
    });
    fixture.wait_for("q", "Running a:1/Error(b0) r0");
    assert_eq!(fixture.served_status("p"), "Running a:running(a0) r0 ready");
    eventually("two calls to fail", TIMEOUT, || (fixture.report().counts.failures >= 2).then_some(()));
    assert_eq!(fixture.report().counts.sessions, 1, "the connection still works");
    fixture.with_state(|state| state.clear_faults());
    fixture.wait_for("p", "Running a:1/Error(a0) r0");
}

#[test]
fn hanging_read_does_not_block_the_start() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
        // The status of one container hangs from the beginning.
        state.set_fault("ContainerStatus a0", Fault::Hang);
    })
    .start_with_short_timeout();
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_ready();
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    assert_eq!(fixture.served_status("p"), "", "the pod has not been read, and its source has no status");
    fixture.with_state(|state| state.clear_faults());
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
}

#[test]
fn hanging_calls_block_no_event_and_no_other_call() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
    })
    // What waits for a hanging call then waits for ever.
    .start_with(|config| config.call_timeout = NEVER);
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_ready();
    fixture.wait_for_events();
    for (fault, call, hint) in [
        ("ContainerStatus a0", "ContainerStatus", RuntimeHint::Ended("a0".into())),
        ("ListPodSandbox", "ListPodSandbox", RuntimeHint::Everything),
    ] {
        let before = fixture.with_state(|state| {
            state.set_fault(fault, Fault::Hang);
            state.calls[call]
        });
        fixture.send_hint(hint);
        eventually("the call to hang", TIMEOUT, || (fixture.calls(call) > before).then_some(()));
    }
    fixture.with_state(|state| {
        state.end_container("b0", 137, "Error");
        state.send_exit("b0", "b0", 137);
    });
    // Only the event causes a read, and only a read has the reason.
    fixture.wait_for("q", "Running a:137/Error(b0) r0");
}

#[test]
fn unavailable_status_of_one_pod_does_not_end_the_connection() {
    // containerd returns UNAVAILABLE if the shim of a pod has ended.
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
        state.set_fault("PodSandboxStatus sandbox-p", Fault::Error(Code::Unavailable));
    })
    .start(OFTEN);
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_ready();
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    eventually("three calls to fail", TIMEOUT, || (fixture.report().counts.failures >= 3).then_some(()));
    assert_eq!(fixture.report().counts.sessions, 1, "the connection still works");
    fixture.with_state(|state| state.clear_faults());
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
}

#[test]
fn failed_list_is_retried_soon_even_with_events() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.set_fault("ListContainers", Fault::Error(Code::Unavailable));
    })
    .start(NEVER);
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for_events();
    eventually("two lists to fail", TIMEOUT, || (fixture.report().counts.failures >= 2).then_some(()));
    fixture.with_state(|state| state.clear_faults());
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    assert_eq!(fixture.report().counts.sessions, 1);
}

#[test]
fn lists_are_rare_while_they_fail() {
    let fixture = Fixture::with_one_running(NEVER);
    fixture.wait_for_events();
    fixture.with_state(|state| {
        state.set_fault("ListContainers", Fault::Error(Code::Internal));
    });
    let (start, mut sent) = (Instant::now(), 0);
    // Each lookup fails, and requests a list.
    while sent <= 20 || start.elapsed() < Duration::from_millis(500) {
        fixture.send_hint(RuntimeHint::Ended(format!("unknown-{sent}").as_str().into()));
        sent += 1;
        eventually("the lookup to fail", TIMEOUT, || {
            (fixture.report().counts.failures >= sent).then_some(())
        });
    }
    let lists = fixture.report().counts.failures - sent;
    let pauses = start.elapsed().as_millis() / 200;
    assert!(u128::from(lists) < pauses + 8, "{lists} lists for {sent} hints");
    fixture.with_state(|state| {
        state.clear_faults();
        state.end_container("a0", 1, "Error");
    });
    fixture.send_hint(RuntimeHint::Everything);
    fixture.wait_for("p", "Running a:1/Error(a0) r0");
}

#[test]
fn event_stream_that_ends_at_once_is_not_used() {
    let fixture = Fixture::new(|state| {
        // The default configuration of CRI-O.
        (state.name, state.version) = ("cri-o".to_owned(), "1.30.0".to_owned());
        (state.has_cri_events, state.ends_cri_events) = (true, true);
        state.add_pod("p", "a0");
    })
    .start(NEVER);
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    eventually("the source to give the stream up", TIMEOUT, || {
        let report = fixture.report();
        (report.counts.streams_lost > 0 && !report.expects_events).then_some(())
    });
    // The start causes a list, and so do the beginning and the end of each stream.
    let lists = fixture.calls("ListPodSandbox");
    let subscriptions = fixture.calls("GetContainerEvents");
    assert!(lists <= 2 + 2 * subscriptions, "{lists} lists for {subscriptions} subscriptions");
    assert_eq!(fixture.report().events.as_str(), "none");
}

#[test]
fn pod_that_cannot_be_read_is_not_deleted() {
    let fixture = Fixture::new(|state| state.add_pod("p", "a0")).start_with_short_timeout();
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_ready();
    fixture.with_state(|state| {
        state.set_fault("ContainerStatus a9", Fault::Hang);
        state.add_pod("p9", "a9");
    });
    fixture.set_pods(&[pod("p9")]);
    eventually("a failed read to be repeated", TIMEOUT, || {
        fixture.with_state(|state| state.hung_calls >= 2).then_some(())
    });
    eventually("the store to have p9", TIMEOUT, || fixture.served_pod("p9"));
    fixture.set_pods(&[]);
    eventually("a deletion timestamp", TIMEOUT, || {
        fixture.served_pod("p9").expect("its containers may run").metadata?.deletion_timestamp
    });
    fixture.with_state(|state| {
        state.clear_faults();
        state.remove_pod("p9");
    });
    fixture.wait_for("p9", "none");
}

#[test]
fn subscription_without_an_answer_counts_as_open_and_causes_a_list() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        // The runtime has not subscribed yet when the server already considers the stream open.
        state.set_fault("Subscribe", Fault::Hang);
    });
    let fixture = fixture.start(NEVER);
    eventually("the stream to count as open", TIMEOUT, || {
        (fixture.report().events.as_str() == "containerd").then_some(())
    });
    eventually("the list after the subscription", TIMEOUT, || {
        (fixture.report().counts.lists >= 2).then_some(())
    });
}
