//! Exits that only an event has reported.

use super::super::testing::*;

#[test]
fn exit_event_changes_only_the_state_of_its_container() {
    let a = || pod().regular("a");
    let s = || view().ready("s");
    check(
        &[
            ("it failed", scene(a(), s().running("a", "a0").event_exit(7)), "a 7/Error a0 r0"),
            ("it succeeded", scene(a(), s().running("a", "a0").event_exit(0)), "a 0/Completed a0 r0"),
            (
                "the runtime may still report OOMKilled",
                scene(a(), s().running("a", "a0").event_exit(137)),
                "a 137/ a0 r0",
            ),
            (
                "restart count and lastState stay",
                scene(a(), s().exited("a", "a0", 1).running("a", "a1").event_exit(2)),
                "a 2/Error a1 r1 last=1/Error(a0)",
            ),
            (
                "an init container that exits with 0 is ready",
                scene(pod().init("i").regular("a"), s().running("i", "i0").event_exit(0)),
                "i 0/Completed i0 r0 ready | a waiting(PodInitializing) r0",
            ),
            (
                "an init container that fails is not ready",
                scene(pod().init("i").regular("a"), s().running("i", "i0").event_exit(1)),
                "i 1/Error i0 r0 | a waiting(PodInitializing) r0",
            ),
            (
                "the kubelet reports it as running",
                scene(a(), s().running("a", "a0").event_exit(7))
                    .base(status("Running").running("a", "a0").ready()),
                "a 7/Error a0 r0",
            ),
            (
                "the kubelet reports the exit too",
                scene(a(), s().running("a", "a0").event_exit(7))
                    .base(status("Running").terminated("a", "a0", 7, "Error")),
                "a 7/Error a0 r0",
            ),
            (
                "the runtime shows the container as created",
                scene(a(), s().created("a", "a0").event_exit(127)),
                "a 127/Error a0 r0",
            ),
            (
                "removed before the runtime gave a reason",
                scene(a(), s()).previous(status("Running").terminated("a", "a0", 137, "")),
                "a 137/Error a0 r0",
            ),
            (
                "replaced before the runtime gave a reason",
                scene(a(), s().running("a", "a1").restarts(1))
                    .previous(status("Running").terminated("a", "a0", 137, "")),
                "a running a1 r1 ready started last=137/Error(a0)",
            ),
        ],
        containers,
    );
}

#[test]
fn exit_event_changes_conditions_but_not_the_phase() {
    let text = |status: &super::super::v1::PodStatus| {
        format!("{} / {}", status.phase(), condition(status, "ContainersReady"))
    };
    let one = || view().ready("s").running("a", "a0").event_exit(0);
    check(
        &[
            (
                "the phase stays",
                scene(pod().regular("a").policy("Never"), one()),
                "Running / False ContainersNotReady containers with unready status: [a]",
            ),
            (
                "a pod whose container has run is not pending",
                scene(pod().regular("a").policy("Never"), one())
                    .base(status("Pending").running("a", "a0").pod_ips(&["10.0.0.1"])),
                "Running / False ContainersNotReady containers with unready status: [a]",
            ),
            (
                "an ephemeral container was the last to run",
                scene(
                    pod().regular("a").policy("Never").ephemeral("e"),
                    view().ready("s").exited("a", "a0", 0).running("e", "e0").event_exit(0),
                ),
                "Running / False ContainersNotReady containers with unready status: [a]",
            ),
        ],
        text,
    );
    let init =
        scene(pod().init("i").regular("a"), view().ready("s").running("i", "i0").event_exit(0)).derive();
    assert_eq!((init.phase(), condition(&init, "Initialized").as_str()), ("Pending", "True"));
}

#[test]
fn pod_is_not_pending_after_its_only_container_has_exited() {
    let exited = || view().ready("s").created("a", "a0").event_exit(0);
    let job = || pod().regular("a").policy("Never");
    assert_eq!(scene(job(), exited()).base(status("Pending")).derive().phase(), "Running");
    let mut reported_as_created = scene(job(), exited());
    reported_as_created.base = Some(scene(job(), view().ready("s").created("a", "a0")).derive());
    assert_eq!(reported_as_created.derive().phase(), "Running");
    assert_eq!(scene(job().regular("b"), exited()).derive().phase(), "Pending");
}

#[test]
fn exit_event_sets_code_and_time() {
    let status = scene(pod().regular("a"), view().ready("s").running("a", "a0").event_exit(9)).derive();
    let ended = status.container_statuses[0].state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!((ended.exit_code(), ended.started_at.unwrap().seconds()), (9, 1_000));
    assert_eq!((ended.finished_at.unwrap().seconds(), ended.container_id()), (9_000, "containerd://a0"));
}

#[test]
fn status_stays_when_the_runtime_confirms_an_exit() {
    for code in [0, 7] {
        let running = view().ready("s").running("a", "a0");
        let reported = scene(pod().regular("a"), running.event_exit(code)).derive();
        let confirmed = view().ready("s").exited("a", "a0", code).with(|a| a.finished_at = at(9_000));
        let mut confirmed = scene(pod().regular("a"), confirmed);
        confirmed.previous = Some(reported.clone());
        assert_eq!(confirmed.derive(), reported, "exit code {code}");
    }
}

#[test]
fn unknown_exit_code_of_an_init_container_does_not_fail_its_pod() {
    let job = || pod().init("i").regular("a").policy("Never");
    let ended = scene(job(), view().ready("s").running("i", "i0").kernel_end()).derive();
    assert!(containers(&ended).starts_with("i 137/ContainerStatusUnknown i0"), "{}", containers(&ended));
    assert_eq!(ended.phase(), "Pending");
    // The runtime is back, and has removed the init container.
    let mut later = scene(job(), view().ready("s").running("a", "a0"));
    later.previous = Some(ended);
    let later = later.derive();
    assert!(containers(&later).starts_with("i 0/Completed"), "{}", containers(&later));
    assert_eq!(later.phase(), "Running");
}

#[test]
fn earlier_container_does_not_return_when_the_newest_is_removed() {
    let first = || view().ready("s").exited("a", "a0", 1);
    let both = first().exited("a", "a1", 2).with(|a1| a1.started_at = at(5_000));
    let mut after_removal = scene(pod().regular("a"), first());
    after_removal.previous = Some(scene(pod().regular("a"), both).derive());
    assert_eq!(containers(&after_removal.derive()), "a 2/Error a1 r1 last=1/Error(a0)");
}

#[test]
fn exit_after_an_oom_kill_has_no_reason_that_the_runtime_replaces() {
    let ended = || view().ready("s").running("a", "a0").event_exit(0);
    let shown = |view| containers(&scene(pod().regular("a"), view).derive());
    assert_eq!(shown(ended().with(|it| it.had_oom_kill = true)), "a 0/ a0 r0");
    assert_eq!(shown(ended().reason("OOMKilled")), "a 0/OOMKilled a0 r0");
}

#[test]
fn exit_goes_away_when_the_kubelet_restarts_all_containers() {
    let reset = status("Running").waiting("a", "a0", "RestartingAllContainers").restarts(1);
    let late = scene(pod().regular("a").restarts_all_after(42), view().ready("s").exited("a", "a0", 42));
    let status =
        late.previous(status("Running").terminated("a", "a0", 42, "Error")).newer_base(reset).derive();
    assert_eq!(containers(&status), "a waiting(RestartingAllContainers) a0 r1");
}

#[test]
fn last_exit_stays_while_the_containers_of_a_pod_are_removed() {
    let deleted = || pod().regular("a").deleted();
    let left = || view().stopped("s").exited("a", "a0", 3);
    let running = || status("Running").running("a", "a1").restarts(1).last("a0", 3, "Error");
    let ended =
        |phase| status(phase).terminated("a", "a1", 0, "Completed").restarts(1).last("a0", 3, "Error");
    for (scene, phase) in [
        (scene(deleted(), left()).base(running()).previous(ended("Running")), "Running"),
        (scene(deleted(), left()).base(ended("Succeeded")), "Succeeded"),
        // Evicted.
        (scene(pod().regular("a"), left()).base(ended("Failed")), "Failed"),
    ] {
        let status = scene.derive();
        assert_eq!((status.phase(), &*containers(&status)), (phase, "a 0/Completed a1 r1 last=3/Error(a0)"));
    }
}

#[test]
fn container_in_back_off_does_not_go_back_to_an_earlier_run() {
    let waiting =
        || status("Running").waiting("a", "a1", "CrashLoopBackOff").restarts(1).last("a1", 7, "Error");
    let derive =
        |left| scene(pod().regular("a").deleted(), left).base(waiting()).previous(waiting()).derive();
    let shown = containers(&derive(view().stopped("s").exited("a", "a0", 3)));
    assert!(shown.contains("7/Error") && !shown.contains("a0"), "{shown}");
    assert_eq!(shown, containers(&derive(view().stopped("s"))), "the same as when all runs are removed");
}
