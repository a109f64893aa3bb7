use super::*;

/// A pod with one container, which runs unless it has an exit code.
fn state(phase: &str, restarts: u32, exit_code: Option<u8>) -> PodEvent {
    let id = format!("containerd://{restarts}");
    let state = match exit_code {
        Some(code) => json!({"terminated": {"containerID": id, "exitCode": code}}),
        None => json!({"running": {}}),
    };
    let container = json!({"name": "main", "containerID": id, "restartCount": restarts, "state": state});
    let pod = json!({
        "metadata": {"namespace": "default", "name": "web", "uid": "1"},
        "status": {"phase": phase, "containerStatuses": [container]},
    });
    PodEvent { is_removal: false, pod }
}

fn running(restarts: u32) -> PodEvent {
    state("Running", restarts, None)
}

fn removal() -> PodEvent {
    PodEvent { is_removal: true, ..running(0) }
}

fn judge(reported: Vec<PodEvent>, ours: Vec<PodEvent>) -> String {
    let histories = PodHistories {
        ours: vec![("ours", by_pod(ours.into_iter()))],
        api_server: by_pod(reported.into_iter()),
        kubelet: PodStates::new(),
    };
    let problems = histories.problems(&BTreeSet::new());
    problems.into_iter().map(|(_, problem)| problem + "\n").collect()
}

#[test]
fn our_watch_may_skip_states_and_have_others() {
    assert_eq!(judge(vec![running(0), running(1), running(2)], vec![running(0), running(2)]), "");
    let exit = state("Running", 0, Some(1));
    assert_eq!(judge(vec![running(0), running(1)], vec![running(0), exit, running(1)]), "");
}

#[test]
fn wrong_order_is_found() {
    let problems = judge(vec![running(0), running(1)], vec![running(1), running(0), running(1)]);
    assert_eq!(problems, "ours has a step back of a restart count\n");
}

#[test]
fn wrong_end_is_found() {
    let problems = judge(vec![running(0), running(1)], vec![running(0)]);
    assert!(
        problems.contains("ours has in the end status.containerStatuses[main].restartCount"),
        "{problems}"
    );
}

#[test]
fn wrong_exit_code_is_found() {
    let exit = |code| state("Running", 0, Some(code));
    let problems = judge(vec![exit(7), running(1)], vec![exit(0), running(1)]);
    assert_eq!(problems, "ours has another exit code of containerd://0: 0\n");
}

#[test]
fn final_phase_beside_a_running_container_is_found() {
    let end = || state("Failed", 0, Some(137));
    let early = || state("Failed", 0, None);
    assert_eq!(judge(vec![early(), end()], vec![running(0), end()]), "");
    let problems = judge(vec![early(), end()], vec![early(), end()]);
    assert_eq!(problems, "ours has containerd://0 running in a final phase\n");
}

#[test]
fn lost_pod_is_found() {
    assert_eq!(judge(vec![running(0)], vec![]), "ours lacks the pod\n");
    assert_eq!(judge(vec![running(0)], vec![running(0), removal()]), "ours lacks the pod\n");
    assert_eq!(judge(vec![running(0), removal()], vec![running(0), removal()]), "");
}

#[test]
fn error_of_an_earlier_container_is_found() {
    let waiting = |restarts, reason| {
        let mut event = running(restarts);
        event.pod["status"]["containerStatuses"][0]["state"] = json!({"waiting": {"reason": reason}});
        event
    };
    let reported = || vec![waiting(0, "PostStartHookError"), running(1)];
    assert_eq!(judge(reported(), reported()), "");
    assert_eq!(judge(reported(), vec![waiting(1, "ContainerCreating"), running(1)]), "");
    let problems = judge(reported(), vec![waiting(1, "PostStartHookError"), running(1)]);
    assert_eq!(problems, "ours has PostStartHookError of an earlier container in containerd://1\n");
}

#[test]
fn size_from_two_sources_is_found() {
    let resources = |request, limit| json!({"requests": {"memory": request}, "limits": {"memory": limit}});
    let sized = |restarts, request, limit| {
        let mut event = running(restarts);
        event.pod["spec"] = json!({"containers": [{"name": "main", "resources": resources("2Mi", "2Mi")}]});
        event.pod["status"]["containerStatuses"][0]["resources"] = resources(request, limit);
        event
    };
    let end = || sized(2, "1Mi", "1Mi");
    let reported = || vec![sized(0, "4Mi", "4Mi"), end()];
    assert_eq!(judge(reported(), vec![sized(1, "4Mi", "4Mi"), sized(1, "2Mi", "2Mi"), end()]), "");
    let problems = judge(reported(), vec![sized(1, "4Mi", "2Mi"), end()]);
    assert_eq!(problems, "ours has resources from two sources: main limits.memory=2Mi requests.memory=4Mi\n");
}

#[test]
fn readiness_that_the_kubelet_has_missed_may_end_only_with_the_pod() {
    let with_ready = |status: &str, reason: &str| {
        let mut event = running(0);
        event.pod["status"]["conditions"] = json!([{"type": "Ready", "status": status, "reason": reason}]);
        event
    };
    let judge_fall = |reason| {
        let unready = || with_ready("False", reason);
        judge(vec![unready()], vec![with_ready("True", ""), unready()])
    };
    assert_eq!(judge_fall("PodFailed"), "");
    assert_eq!(judge_fall("ContainersNotReady"), "ours has a step back of Ready\n");
}
