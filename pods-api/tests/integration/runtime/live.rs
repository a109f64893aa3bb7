//! The status follows the runtime, through lists and events, and the kubelet where its status is newer.

use std::time::Duration;

use pods_api_core::pod::RuntimeHint;
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::api::resource::Quantity;
use pods_api_proto::runtime::v1 as cri;

use super::fake::Fault;
use super::fixture::{Fixture, NEVER, OFTEN, pod};
use crate::harness::{TIMEOUT, eventually};

#[test]
fn list_finds_every_change() {
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
        state.has_native_events = false;
    })
    .start(OFTEN);
    fixture.set_pods(&[pod("p"), pod("later")]);
    fixture.wait_ready();
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_for("later", "Pending a:waiting(ContainerCreating) r0");
    fixture.with_state(|state| state.end_container("a0", 3, "Error"));
    fixture.wait_for("p", "Running a:3/Error(a0) r0");
    fixture.with_state(|state| {
        state.add_container("a1");
    });
    fixture.wait_for("p", "Running a:running(a1) r1 ready last=3/Error");
    fixture.with_state(|state| {
        state.add_pod("later", "b0");
    });
    fixture.wait_for("later", "Running a:running(b0) r0 ready");
    // There were no other states in between.
    let expected = [
        "Running a:running(a0) r0 ready",
        "Running a:3/Error(a0) r0",
        "Running a:running(a1) r1 ready last=3/Error",
    ];
    let history = fixture.history("p");
    assert_eq!(history[history.len() - 3..], expected);
}

/// Makes the source read the pod `p` several times. Without hints, it would stop some seconds after an event.
fn read_repeatedly(fixture: &Fixture) {
    let before = fixture.calls("ContainerStatus");
    eventually("more reads", TIMEOUT, || {
        fixture.send_hint(RuntimeHint::UnknownContainer("p".into()));
        (fixture.calls("ContainerStatus") > before + 3).then_some(())
    });
}

#[test]
fn exit_event_is_shown_before_the_status_calls_have_it() {
    let fixture = Fixture::with_one_running(NEVER);
    fixture.wait_for_events();
    // The exit of a process that was executed in the container changes nothing.
    fixture.with_state(|state| state.send_exit("a0", "exec-1", 9));
    fixture.with_state(|state| state.send_exit("a0", "a0", 7));
    fixture.wait_for("p", "Running a:7/Error(a0) r0");
    // The status calls still return RUNNING.
    read_repeatedly(&fixture);
    assert_eq!(fixture.served_status("p"), "Running a:7/Error(a0) r0");
    // When they return the exit, this causes no second event.
    fixture.with_state(|state| state.end_container("a0", 7, "Error"));
    read_repeatedly(&fixture);
    fixture.with_state(|state| {
        state.add_container("a1");
    });
    fixture.send_hint(RuntimeHint::Appeared("p".into(), "a1".into()));
    let restarted = "Running a:running(a1) r1 ready last=7/Error";
    fixture.wait_for("p", restarted);
    let history = fixture.history("p");
    let exit = history.iter().position(|text| text.contains("7/")).unwrap();
    assert_eq!(history[exit..], ["Running a:7/Error(a0) r0", restarted], "{history:?}");
}

#[test]
fn reason_of_a_killed_container_comes_from_the_status_calls() {
    let fixture = Fixture::with_one_running(NEVER);
    fixture.wait_for_events();
    fixture.with_state(|state| state.send_exit("a0", "a0", 137));
    fixture.wait_for("p", "Running a:137/(a0) r0");
    fixture.with_state(|state| state.end_container("a0", 137, "OOMKilled"));
    fixture.wait_for("p", "Running a:137/OOMKilled(a0) r0");
}

#[test]
fn late_reason_replaces_the_first_one() {
    // The runtime sends no event when the reason changes.
    let fixture = Fixture::with_one_running(NEVER);
    fixture.wait_for_events();
    fixture.with_state(|state| {
        state.end_container("a0", 137, "Error");
        state.send_exit("a0", "a0", 137);
    });
    fixture.wait_for("p", "Running a:137/Error(a0) r0");
    fixture.with_state(|state| state.container_mut("a0").reason = "OOMKilled".to_owned());
    fixture.wait_for("p", "Running a:137/OOMKilled(a0) r0");
}

#[test]
fn read_that_finds_an_exit_also_finds_a_dead_sandbox() {
    for ends_during_a_read in [false, true] {
        let fixture = Fixture::new(|state| state.add_pod("p", "a0")).start_with(|config| {
            (config.list_interval, config.call_timeout, config.follow_events) = (NEVER, NEVER, false);
        });
        let mut job = with_container("a0", 0);
        job.spec.as_mut().unwrap().restart_policy = Some("OnFailure".to_owned());
        fixture.set_pods(&[job]);
        fixture.wait_ready();
        if ends_during_a_read {
            let before = fixture.with_state(|state| {
                state.set_fault("ContainerStatus", Fault::Late(Duration::from_millis(500)));
                state.calls["ContainerStatus"]
            });
            fixture.send_hint(RuntimeHint::UnknownContainer("p".into()));
            eventually("a full read", TIMEOUT, || (fixture.calls("ContainerStatus") > before).then_some(()));
        }
        fixture.with_state(|state| {
            state.sandboxes[0].state = cri::PodSandboxState::SandboxNotready as i32;
            state.end_container("a0", 0, "Completed");
        });
        fixture.send_hint(RuntimeHint::Ended("a0".into()));
        // The kubelet can start the pod again, in a new sandbox.
        fixture.wait_for("p", "Running a:0/Completed(a0) r0");
    }
}

#[test]
fn pod_is_deleted_after_its_containers_have_ended() {
    let fixture = Fixture::with_one_running(OFTEN);
    fixture.set_pods(&[]);
    eventually("a deletion timestamp", TIMEOUT, || fixture.served_pod("p")?.metadata?.deletion_timestamp);
    fixture.with_state(|state| {
        state.end_container("a0", 143, "Error");
        state.sandboxes[0].state = cri::PodSandboxState::SandboxNotready as i32;
    });
    fixture.wait_for("p", "none");
    let history = fixture.history("p");
    assert_eq!(history.last().map(String::as_str), Some("deleted"));
    assert!(
        !history.iter().any(|text| text.starts_with("Pending") && text.contains("running")),
        "{history:?}"
    );
}

/// The pod `p` with a status in which this container runs.
fn with_container(id: &str, restarts: i32) -> v1::Pod {
    let mut pod = pod("p");
    let running = v1::ContainerStateRunning::default();
    let entry = v1::ContainerStatus {
        name: Some("a".to_owned()),
        container_id: Some(format!("containerd://{id}")),
        restart_count: Some(restarts),
        ready: Some(true),
        started: Some(true),
        state: Some(v1::ContainerState { running: Some(running), ..Default::default() }),
        ..Default::default()
    };
    let status = pod.status.get_or_insert_default();
    status.phase = Some("Running".to_owned());
    status.container_statuses.push(entry);
    pod
}

#[test]
fn pod_that_is_removed_before_the_runtime_was_read_stays_while_it_runs() {
    for is_running in [true, false] {
        let mut fixture = Fixture::new(|_| ()).start(NEVER);
        fixture.set_pods(&[]);
        fixture.wait_ready();
        fixture.kill_runtime();
        if is_running {
            fixture.with_state(|state| state.add_pod("p", "a0"));
        }
        fixture.set_pods(&[with_container("a0", 0)]);
        fixture.set_pods(&[pod("later")]);
        eventually("the removal to be applied", TIMEOUT, || fixture.served_pod("later"));
        assert!(fixture.served_pod("p").is_some(), "{:?}", fixture.history("p"));
        fixture.start_runtime();
        fixture.wait_for("p", if is_running { "Running a:running(a0) r0 ready" } else { "none" });
    }
}

#[test]
fn unknown_container_of_the_kubelet_is_looked_up_in_the_runtime() {
    let fixture = Fixture::with_one_running(NEVER);
    // The kubelet reports a restart before the runtime does. The pod shows it, and the server reads the
    // runtime at once.
    fixture.with_state(|state| {
        state.end_container("a0", 1, "Error");
        state.add_container("a1");
    });
    fixture.set_pods(&[with_container("a1", 1)]);
    eventually("the new container", TIMEOUT, || {
        fixture.served_status("p").contains("running(a1) r1").then_some(())
    });
    // The kubelet reports a container that the runtime does not have. After the next read, the pod no longer
    // shows it.
    fixture.set_pods(&[with_container("unknown", 2)]);
    fixture.wait_for("p", "Running a:running(a1) r2 ready last=1/Error");
}

#[test]
fn best_event_stream_of_each_runtime_is_used() {
    // Returns the event source in use, and how often the server has subscribed to CRI's events.
    let follow = |name: &str, version: &str, has_native: bool, has_cri: bool| {
        let fixture = Fixture::new(|state| {
            (state.name, state.version) = (name.to_owned(), version.to_owned());
            (state.has_native_events, state.has_cri_events) = (has_native, has_cri);
            state.add_pod("p", "a0");
        })
        .start(OFTEN);
        fixture.set_pods(&[pod("p")]);
        fixture.wait_for("p", "Running a:running(a0) r0 ready");
        if has_native || has_cri {
            eventually("an event stream to be open or refused", TIMEOUT, || {
                let report = fixture.report();
                (report.events.as_str() != "none" || report.counts.streams_lost > 0).then_some(())
            });
        }
        let lists = fixture.report().counts.lists;
        eventually("three more lists", TIMEOUT, || {
            (fixture.report().counts.lists >= lists + 3).then_some(())
        });
        (fixture.report().events.as_str(), fixture.calls("GetContainerEvents"))
    };
    assert_eq!(follow("containerd", "1.6.20", true, false), ("containerd", 0));
    // containerd 1.7 would send each CRI event either to the kubelet or to this server.
    assert_eq!(follow("containerd", "1.7.24", false, true), ("none", 0));
    assert_eq!(follow("containerd", "v2.1.3", true, true), ("containerd", 0));
    assert_eq!(follow("cri-o", "1.30.1", false, true), ("cri", 1));
    assert_eq!(follow("cri-o", "1.30.1", false, false), ("none", 1));
}

#[test]
fn limits_changed_in_place_are_shown_at_once() {
    // Only an event shows this change. Lists do not contain limits.
    let fixture = Fixture::new(|state| {
        state.add_pod("p", "a0");
    })
    .start(NEVER);
    let mut pod = pod("p");
    let quantity = |text: &str| Quantity { string: Some(text.to_owned()) };
    let limits = [("memory".to_owned(), quantity("64Mi"))].into();
    let resources = Some(v1::ResourceRequirements { limits, ..Default::default() });
    // Resources appear only if this kubelet reports them.
    let reported = v1::ContainerStatus { name: Some("a".to_owned()), resources, ..Default::default() };
    pod.status = Some(v1::PodStatus { container_statuses: vec![reported], ..Default::default() });
    // The user wants more, and only the runtime shows when the container gets it.
    let limits = [("memory".to_owned(), quantity("128Mi"))].into();
    pod.spec.as_mut().unwrap().containers[0].resources =
        Some(v1::ResourceRequirements { limits, ..Default::default() });
    fixture.set_pods(&[pod]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_for_events();
    let limit = || {
        Some(
            fixture.served_pod("p")?.status?.container_statuses[0].resources.as_ref()?.limits["memory"]
                .string()
                .to_owned(),
        )
    };
    assert_eq!(limit().as_deref(), Some("64Mi"));
    fixture.with_state(|state| {
        let linux = cri::LinuxContainerResources { memory_limit_in_bytes: 128 << 20, ..Default::default() };
        state.container_mut("a0").resources = Some(cri::ContainerResources { linux: Some(linux) });
        state.send_update("a0");
    });
    eventually("the new limit", TIMEOUT, || limit().filter(|limit| limit == "128Mi"));
}

#[test]
fn cri_events_are_used_where_native_ones_are_refused() {
    let fixture = Fixture::new(|state| {
        state.version = "v2.1.3".to_owned();
        (state.has_native_events, state.has_cri_events) = (false, true);
        state.add_pod("p", "a0");
    })
    .start(NEVER);
    fixture.set_pods(&[pod("p")]);
    fixture.wait_for("p", "Running a:running(a0) r0 ready");
    fixture.wait_for_events();
    assert!(fixture.with_state(|state| state.has_cri_subscriber() && !state.has_native_subscriber()));
    fixture.with_state(|state| {
        state.end_container("a0", 5, "Error");
        state.send_stopped("a0");
    });
    fixture.wait_for("p", "Running a:5/Error(a0) r0");
}

#[test]
fn hint_causes_a_read() {
    let fixture = Fixture::with_one_running(NEVER);
    eventually("the list after the subscription", TIMEOUT, || {
        (fixture.report().counts.lists >= 2).then_some(())
    });
    fixture.with_state(|state| state.end_container("a0", 4, "Error"));
    fixture.send_hint(RuntimeHint::Ended("a0".into()));
    fixture.wait_for("p", "Running a:4/Error(a0) r0");
    // The pod of an unknown container is looked up, without a full list.
    fixture.with_state(|state| {
        state.add_container("a1");
    });
    let lists = fixture.report().counts.lists;
    fixture.send_hint(RuntimeHint::Ended("a1".into()));
    fixture.wait_for("p", "Running a:running(a1) r1 ready last=4/Error");
    fixture.with_state(|state| {
        state.add_pod("q", "b0");
    });
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.send_hint(RuntimeHint::Ended("sandbox-q".into()));
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    assert_eq!(fixture.report().counts.lists, lists);
    // If the queue of hints is full, a full list finds the changes.
    fixture.with_state(|state| state.end_container("a1", 6, "Error"));
    // 100,000 hints are far more than fit in the queue.
    for number in 0..100_000 {
        fixture.send_hint(RuntimeHint::Ended(format!("nothing-{number}").as_str().into()));
    }
    fixture.wait_for("p", "Running a:6/Error(a1) r1 last=4/Error");
    let counts = fixture.report().counts;
    assert!(counts.hints >= 100_000 && counts.hints_dropped > 0, "{counts:?}");
}
