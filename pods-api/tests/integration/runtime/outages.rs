//! Runtimes that stop, are replaced, or do not exist.

use std::sync::{Arc, Mutex};

use pods_api_core::pod::RuntimeHint;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;

use super::fake::{FakeRuntime, FakeState, Fault};
use super::fixture::{Fixture, OFTEN, SHORT_CALL_TIMEOUT, pod};
use crate::harness::{TIMEOUT, eventually};

#[test]
fn pods_stay_as_they_are_while_the_runtime_is_away() {
    let mut fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
    })
    .start(OFTEN);
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    for round in 1..=3_u64 {
        let events = fixture.history("p").len();
        fixture.kill_runtime();
        eventually("the source to notice the loss", TIMEOUT, || {
            fixture.report().runtime.is_none().then_some(())
        });
        assert_eq!(
            (fixture.served_status("p").as_str(), fixture.history("p").len()),
            ("Running a:running(a0) r0 ready", events)
        );
        assert!(fixture.store.readiness().is_ready(), "the server stays ready");
        fixture.with_state(|state| {
            state.end_container(&format!("b{}", round - 1), 1, "Error");
            state.add_container(&format!("b{round}"));
        });
        fixture.start_runtime();
        fixture.wait_for("q", &format!("Running a:running(b{round}) r{round} ready last=1/Error"));
        assert_eq!(fixture.history("p").len(), events, "`p` has not changed");
        assert_eq!(fixture.report().counts.sessions, round + 1);
    }
    // A pod is removed while the runtime is away.
    fixture.set_pods(&[pod("p")]);
    fixture.kill_runtime();
    fixture.with_state(|state| state.remove_pod("q"));
    fixture.start_runtime();
    fixture.wait_for("q", "none");
}

#[test]
fn end_that_the_kernel_reports_is_shown_while_the_runtime_is_away() {
    let mut fixture = Fixture::with_one_running(OFTEN);
    fixture.kill_runtime();
    fixture.with_state(|state| state.end_container("a0", 0, "Completed"));
    fixture.send_hint(RuntimeHint::Ended("a0".into()));
    fixture.wait_for("p", "Running a:137/ContainerStatusUnknown(a0) r0");
    fixture.start_runtime();
    fixture.wait_for("p", "Running a:0/Completed(a0) r0");
}

#[test]
fn end_that_the_kernel_reports_is_shown_while_the_runtime_hangs() {
    let fixture = Fixture::new(|state| state.add_pod("p", "a0")).start_with_short_timeout();
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.with_state(|state| {
        state.set_fault("ContainerStatus a0", Fault::Hang);
        state.end_container("a0", 0, "Completed");
    });
    fixture.send_hint(RuntimeHint::Ended("a0".into()));
    fixture.wait_for("p", "Running a:137/ContainerStatusUnknown(a0) r0");
    fixture.with_state(FakeState::clear_faults);
    fixture.wait_for("p", "Running a:0/Completed(a0) r0");
}

#[test]
fn another_runtime_does_not_replace_the_one_with_the_pods() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
    });
    let (ours, other) = (fixture.socket("cri.sock"), fixture.socket("other.sock"));
    // The node was moved from one runtime to another, and still has both.
    let mut empty = FakeState::default();
    (empty.name, empty.version) = ("cri-o".to_owned(), "1.30.0".to_owned());
    let _other = FakeRuntime::start(&other, &Arc::new(Mutex::new(empty)));
    let mut fixture = fixture.start_with(|config| {
        config.list_interval = OFTEN;
        config.sockets = vec![ours.clone(), other];
    });
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    let events = fixture.history("p").len();
    fixture.kill_runtime();
    let expected = format!("has stopped, and {} is gone", ours.display());
    eventually("an error about the only socket that is tried", TIMEOUT, || {
        fixture.report().error.filter(|error| error.contains(&expected))
    });
    fixture.start_runtime();
    eventually("the second session", TIMEOUT, || (fixture.report().counts.sessions == 2).then_some(()));
    fixture.with_state(|state| state.end_container("a0", 1, "Error"));
    fixture.wait_for("p", "Running a:1/Error(a0) r0");
    assert_eq!(fixture.history("p").len(), events + 1, "{:?}", fixture.history("p"));
}

#[test]
fn server_is_not_ready_without_a_runtime() {
    let mut fixture = Fixture::new(|_| {});
    fixture.kill_runtime();
    let mut fixture = fixture.start(OFTEN);
    fixture.set_pods(&[pod("p")]);
    let error = eventually("an error", TIMEOUT, || fixture.report().error);
    assert!(error.contains("no container runtime found"), "{error}");
    assert!(!fixture.store.readiness().is_ready());
    eventually("the store to wait only for the runtime", TIMEOUT, || {
        (fixture.store.readiness().waiting_for() == ["cri"]).then_some(())
    });
    fixture.start_runtime();
    fixture.wait_ready();
    fixture.wait_for("p", "Pending a:waiting(ContainerCreating) r0");
}

#[test]
fn server_starts_although_the_runtime_answers_no_list() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.set_fault("ListPodSandbox", Fault::Hang);
    })
    .start_with(|config| {
        config.call_timeout = SHORT_CALL_TIMEOUT;
        config.max_start_delay = Some(SHORT_CALL_TIMEOUT / 2);
    });
    let mut reported = pod("p");
    let status = reported.status.get_or_insert_default();
    status.phase = Some("Running".to_owned());
    status.start_time = Some(Time { seconds: Some(7), nanos: None });
    fixture.set_pods(&[reported]);
    fixture.wait_ready();
    assert_eq!(fixture.served_status("p"), "Running");
    eventually("the connection", TIMEOUT, || (fixture.report().counts.sessions > 0).then_some(()));
    assert_eq!(fixture.report().counts.sessions, 1);
    fixture.with_state(|state| state.clear_faults());
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
}
