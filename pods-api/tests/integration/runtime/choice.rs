//! Nodes with a second runtime, which does not run the kubelet's pods.

use std::sync::{Arc, Mutex};

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use pods_api_proto::runtime::v1::PodSandboxState;

use super::fake::{FakeRuntime, FakeState};
use super::fixture::{Fixture, OFTEN, pod};
use crate::harness::{TIMEOUT, eventually};

/// A pod whose container the kubelet reports as running.
fn reported(uid: &str, container: &str) -> v1::Pod {
    let entry = v1::ContainerStatus {
        name: Some("a".to_owned()),
        container_id: Some(format!("containerd://{container}")),
        state: Some(v1::ContainerState { running: Some(Default::default()), ..Default::default() }),
        ready: Some(true),
        ..Default::default()
    };
    let status = v1::PodStatus {
        phase: Some("Running".to_owned()),
        start_time: Some(Time { seconds: Some(7), nanos: None }),
        container_statuses: vec![entry],
        ..Default::default()
    };
    v1::Pod { status: Some(status), ..pod(uid) }
}

/// Starts the other runtime, and then the source, which tries that runtime first. The store has the pods `p`
/// and `q`.
fn start_beside(fixture: Fixture, other: FakeState) -> (Fixture, FakeRuntime) {
    let sockets = vec![fixture.socket("other.sock"), fixture.socket("cri.sock")];
    let other = FakeRuntime::start(&sockets[0], &Arc::new(Mutex::new(other)));
    fixture.set_pods(&[reported("p", "a0"), reported("q", "b0")]);
    let fixture = fixture.start_with(|config| {
        (config.list_interval, config.list_interval_with_events, config.sockets) = (OFTEN, OFTEN, sockets);
    });
    fixture.wait_ready();
    (fixture, other)
}

fn with_two_pods() -> Fixture {
    Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.add_pod("q", "b0");
    })
}

/// A runtime without pods, and one with a pod that stopped before the node was moved to another runtime.
fn other_runtimes() -> [FakeState; 2] {
    let mut former = FakeState::default();
    former.add_sandbox("old", "s").state = PodSandboxState::SandboxNotready as i32;
    [FakeState::default(), former]
}

/// Checks that the source follows the right runtime, and that the pods were never shown as anything but
/// running.
#[track_caller]
fn assert_follows_the_pods(fixture: &Fixture) {
    let shows_only_running = |uid, id| {
        let history = fixture.history(uid);
        assert!(
            history.iter().all(|event| *event == format!("Running a:running({id}) r0 ready")),
            "{history:?}"
        );
    };
    shows_only_running("p", "a0");
    fixture.with_state(|state| state.end_container("a0", 1, "Error"));
    fixture.wait_for("p", "Running a:1/Error(a0) r0");
    shows_only_running("q", "b0");
    let summary = fixture.report().summary(std::time::Instant::now());
    assert!(summary.contains(&format!("2 pods at {}", fixture.socket("cri.sock").display())), "{summary}");
}

#[test]
fn runtime_with_the_pods_is_chosen_although_another_one_answers_first() {
    for other in other_runtimes() {
        let (fixture, _other) = start_beside(with_two_pods(), other);
        assert_follows_the_pods(&fixture);
    }
}

#[test]
fn runtime_with_the_pods_is_found_if_it_starts_later() {
    for other in other_runtimes() {
        let mut fixture = with_two_pods();
        fixture.kill_runtime();
        let (mut fixture, _other) = start_beside(fixture, other);
        assert_eq!(fixture.served_status("p"), "Running a:running(a0) r0 ready");
        assert!(!fixture.store.stats().is_runtime_confirmed());
        fixture.start_runtime();
        eventually("the store to get the pods", TIMEOUT, || {
            fixture.store.stats().is_runtime_confirmed().then_some(())
        });
        assert_follows_the_pods(&fixture);
    }
}

#[test]
fn empty_runtime_counts_as_soon_as_it_has_one_of_the_pods() {
    // The node has lost all its containers, and the kubelet starts the first one again.
    let fixture = Fixture::new(|_| {});
    fixture.set_pods(&[reported("p", "a0"), pod("q")]);
    let fixture = fixture.start(OFTEN);
    fixture.wait_for("q", "Pending a:waiting(ContainerCreating) r0");
    assert_eq!(fixture.served_status("p"), "Running a:running(a0) r0 ready");
    fixture.with_state(|state| state.add_pod("q", "b0"));
    eventually("the lost container to be shown", TIMEOUT, || {
        fixture.served_status("p").contains("a:137/ContainerStatusUnknown(a0) r0").then_some(())
    });
}
