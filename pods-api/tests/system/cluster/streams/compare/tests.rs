use jiff::{SignedDuration, Timestamp};
use pods_api_proto::v1alpha1::EventType;
use serde_json::{Value, json};

use super::*;

/// When the pods of these tests were created.
const START: &str = "2026-01-01T12:00:00Z";

/// A pod with two containers, each with the number of its restarts.
fn pod(phase: &str, restarts: [i32; 2]) -> Option<Value> {
    let container = |name: &str, restarts: i32| json!({"name": name, "restartCount": restarts});
    let containers = [container("a", restarts[0]), container("b", restarts[1])];
    Some(json!({"metadata": {"name": "pod"}, "status": {"phase": phase, "containerStatuses": containers}}))
}

fn time(seconds: i64) -> Timestamp {
    START.parse::<Timestamp>().unwrap() + SignedDuration::from_secs(seconds)
}

/// A pod whose container is in this state.
fn container(state: &Value) -> Option<Value> {
    let container = json!({"name": "a", "restartCount": 0, "state": state});
    Some(json!({"status": {"startTime": START, "phase": "Running", "containerStatuses": [container]}}))
}

fn event(seconds: i64, kind: EventType, pod: Option<Value>) -> StreamEvent {
    let pod = pod.unwrap_or_default();
    StreamEvent { at: time(seconds), is_initial: false, kind, pod }
}

/// One event a second; `None` is DELETED.
fn events(pods: &[Option<Value>]) -> Vec<StreamEvent> {
    let kind = |pod: &Option<Value>| if pod.is_some() { EventType::Modified } else { EventType::Deleted };
    (0..).zip(pods).map(|(seconds, pod)| event(seconds, kind(pod), pod.clone())).collect()
}

/// The first lines of the problems and the names of the rules.
fn compare_events(kubelet: &[StreamEvent], ours: &[StreamEvent]) -> Vec<String> {
    let mut comparison = Comparison::default();
    comparison.add("pod", kubelet, ours);
    let problems = comparison.problems.iter().map(|text| text.lines().next().unwrap().to_owned());
    problems.chain(comparison.rules.iter().map(|rule| (*rule).to_owned())).collect()
}

fn compare(kubelet: &[Option<Value>], ours: &[Option<Value>]) -> Vec<String> {
    compare_events(&events(kubelet), &events(ours))
}

#[test]
fn our_stream_may_have_more_states_and_other_combinations() {
    let kubelet = [pod("Pending", [0, 0]), pod("Running", [0, 0]), pod("Running", [1, 2])];
    let ours = [
        pod("Pending", [0, 0]),
        pod("Running", [0, 0]),
        pod("Running", [1, 0]),
        pod("Running", [1, 1]),
        pod("Running", [1, 2]),
    ];
    assert_eq!(compare(&kubelet, &ours), [""; 0]);
    assert_eq!(compare(&kubelet, &kubelet), [""; 0]);
}

#[test]
fn missing_state_is_found() {
    let kubelet = [pod("Pending", [0, 0]), pod("Failed", [0, 0]), pod("Running", [0, 0])];
    let ours = [pod("Pending", [0, 0]), pod("Running", [0, 0])];
    assert_eq!(compare(&kubelet, &ours), ["pod status.phase: missing in our stream"]);
    assert_eq!(compare(&kubelet, &[]), ["pod: created 1 times in the kubelet's stream, 0 times in ours"]);
}

#[test]
fn wrong_order_is_found() {
    let kubelet = [pod("Pending", [0, 0]), pod("Running", [0, 0]), pod("Pending", [0, 0])];
    let ours = [pod("Running", [0, 0]), pod("Pending", [0, 0])];
    assert_eq!(compare(&kubelet, &ours), ["pod status.phase: missing in our stream"]);
}

#[test]
fn wrong_end_is_found() {
    let kubelet = [pod("Pending", [0, 0]), pod("Running", [0, 0])];
    let ours = [&kubelet[..], &[pod("Running", [0, 1])]].concat();
    let problem = "pod: in the end status.containerStatuses[b].restartCount: kubelet 0, pods-api 1";
    assert_eq!(compare(&kubelet, &ours), [problem]);
    assert_eq!(compare(&kubelet, &[&kubelet[..], &[None]].concat()), ["pod: deleted only in our stream"]);
    let again = [&kubelet[..], &[None], &kubelet[..]].concat();
    assert_eq!(compare(&again, &kubelet), ["pod: created 2 times in the kubelet's stream, 1 times in ours"]);
}

#[test]
fn our_stream_may_lack_short_states_only() {
    let waits = container(&json!({"waiting": {"reason": "ContainerCreating"}}));
    let runs = container(&json!({"running": {"startedAt": time(1).to_string()}}));
    let ended = |at| {
        container(
            &json!({"terminated": {"startedAt": time(1).to_string(), "finishedAt": time(at).to_string()}}),
        )
    };
    let problem = "pod status.containerStatuses[a]: missing in our stream";
    for (end, expected) in [(1, "short-states"), (6, "short-states"), (7, problem)] {
        let kubelet = [waits.clone(), runs.clone(), ended(end)];
        assert_eq!(compare(&kubelet, &[waits.clone(), ended(end)]), [expected], "ended after {end} s");
    }
    // Our stream ends before the container runs.
    assert!(compare(&[waits.clone(), runs.clone()], &[waits]).contains(&problem.to_owned()));
    assert_eq!(compare(&[runs.clone(), runs.clone(), ended(2), None], &[runs, None]), ["earlier-end"]);
}

#[test]
fn wait_for_a_restart_of_all_containers_begins_with_its_report() {
    let restarted = |state| {
        let mut pod = container(&state)?;
        pod["status"]["containerStatuses"][0]["restartCount"] = 1.into();
        Some(pod)
    };
    let waits = restarted(json!({"waiting": {"reason": "RestartingAllContainers"}}));
    let problem = "pod status.containerStatuses[a]: missing in our stream";
    for (start, expected) in [(25, "short-states"), (26, problem)] {
        let runs = restarted(json!({"running": {"startedAt": time(start).to_string()}}));
        let kubelet =
            [event(20, EventType::Modified, waits.clone()), event(start, EventType::Modified, runs)];
        assert_eq!(compare_events(&kubelet, &kubelet[1..]), [expected], "started after {start} s");
    }
}

#[test]
fn final_phase_may_come_later_if_a_container_still_runs() {
    let state = |phase: &str, state: &str, ready: &str| {
        let mut pod = container(&json!({state: {"startedAt": START}})).unwrap();
        pod["status"]["phase"] = phase.into();
        pod["status"]["conditions"] = json!([{"type": "Ready", "status": ready}]);
        Some(pod)
    };
    let end = state("Failed", "terminated", "False");
    let kubelet = [state("Running", "running", "True"), state("Failed", "running", "False"), end.clone()];
    let ours = [state("Running", "running", "True"), state("Running", "running", "False"), end];
    assert_eq!(compare(&kubelet, &ours), ["early-phase"]);
    // The rest of that state may not be missing.
    let ready = "pod status.conditions[Ready]: missing in our stream";
    assert_eq!(compare(&kubelet[..2], &[ours[0].clone()])[0], ready);
    let never_ends = compare(&kubelet, &ours[..2]).concat();
    assert!(never_ends.contains("in the end status.phase"), "{never_ends}");
}

#[test]
fn deletion_may_overtake_only_the_second_report_of_an_end() {
    let [runs, ended, again] = [("Running", 1), ("Failed", 1), ("Failed", 2)].map(|(phase, generation)| {
        let status = json!({"phase": phase, "observedGeneration": generation});
        Some(json!({"metadata": {"deletionTimestamp": START}, "status": status}))
    });
    let kubelet = [runs.clone(), ended.clone(), again, None];
    assert_eq!(compare(&kubelet, &[runs.clone(), ended, None]), ["earlier-end"]);
    assert_eq!(compare(&kubelet, &[runs.clone(), runs, None])[0], "pod status.phase: missing in our stream");
}

#[test]
fn finished_pod_is_not_deleted() {
    let pods = [pod("Running", [0, 0]), pod("Succeeded", [0, 0])];
    let deleted = [&pods[..], &[None]].concat();
    assert_eq!(compare(&deleted, &pods), ["finished-pods"]);
    // The kubelet does not report that it was deleted later.
    assert_eq!(compare(&deleted, &deleted), ["finished-pods"]);
}

#[test]
fn states_that_a_restarted_kubelet_has_not_checked_are_ignored() {
    let before = event(0, EventType::Added, pod("Running", [0, 1]));
    let unchecked = StreamEvent { is_initial: true, ..event(9, EventType::Added, pod("Pending", [0, 0])) };
    let checked = event(9, EventType::Added, pod("Running", [0, 1]));
    let kubelet = [before.clone(), unchecked.clone(), checked.clone()];
    assert_eq!(compare_events(&kubelet, std::slice::from_ref(&before)), ["unchecked-pods"]);
    // The kubelet had checked the pod before the watch began, or had not restarted.
    let changed = StreamEvent { kind: EventType::Modified, ..checked.clone() };
    let problem = "pod status.containerStatuses[b]: missing in our stream";
    for kubelet in [
        [before.clone(), unchecked.clone(), changed],
        [before.clone(), StreamEvent { is_initial: false, ..unchecked }, checked],
    ] {
        assert!(compare_events(&kubelet, std::slice::from_ref(&before)).contains(&problem.to_owned()));
    }
}

#[test]
fn state_without_a_status_is_ignored_after_one_with_it() {
    let with_conditions = |mut pod: Option<Value>| {
        pod.as_mut().unwrap()["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
        pod
    };
    let starts = with_conditions(pod("Pending", [0, 0]));
    let runs = with_conditions(pod("Running", [0, 0]));
    let ours = [starts.clone(), runs.clone()];
    let sandbox = json!({"type": "PodReadyToStartContainers", "status": "True"});
    for status in [json!({"phase": "Pending"}), json!({"phase": "Pending", "conditions": [sandbox]})] {
        let lost = Some(json!({"metadata": {"name": "pod"}, "status": status}));
        assert_eq!(compare(&[starts.clone(), lost, runs.clone()], &ours), ["unchecked-pods"]);
    }
}

#[test]
fn watch_may_repeat_older_states_after_its_first_event() {
    let [old, new] = [pod("Pending", [0, 0]), pod("Running", [0, 0])];
    let mut kubelet = events(&[new.clone(), old.clone(), new.clone()]);
    let ours = events(&[old, new]);
    assert_eq!(compare_events(&kubelet, &ours), ["pod status.phase: missing in our stream"]);
    kubelet[0].is_initial = true;
    assert_eq!(compare_events(&kubelet, &ours), [""; 0]);
}
