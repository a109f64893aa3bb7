//! Conditions.

use super::super::testing::*;
use super::super::{SandboxNetwork, StatusInputs, derive};

#[test]
fn containers_ready_and_ready() {
    let ab = || pod().regular("b").regular("a");
    let s = || view().ready("s");
    check(
        &[
            ("all containers run", scene(ab(), s().running("a", "a0").running("b", "b0")), "True"),
            (
                "none is ready: names in the order of the spec",
                scene(ab(), s()),
                "False ContainersNotReady containers with unready status: [b a]",
            ),
            (
                "sidecars are named first",
                scene(ab().sidecar("s"), s()),
                "False ContainersNotReady containers with unready status: [s b a]",
            ),
            (
                "init and ephemeral containers do not count",
                scene(
                    ab().init("i").ephemeral("e"),
                    s().running("a", "a0").running("b", "b0").exited("i", "i0", 0),
                ),
                "True",
            ),
            (
                "one exited",
                scene(ab(), s().exited("a", "a0", 1).running("b", "b0")),
                "False ContainersNotReady containers with unready status: [a]",
            ),
            (
                "completed",
                scene(ab().policy("Never"), s().exited("a", "a0", 0).exited("b", "b0", 0)),
                "False PodCompleted",
            ),
            (
                "failed",
                scene(ab().policy("Never"), s().exited("a", "a0", 1).exited("b", "b0", 0)),
                "False PodFailed",
            ),
            (
                "the phase is final, but the containers run",
                scene(ab(), s().running("a", "a0").running("b", "b0")).base(status("Failed")),
                "False PodFailed",
            ),
        ],
        |status| {
            // Without readiness gates, Ready equals ContainersReady.
            assert_eq!(condition(status, "Ready"), condition(status, "ContainersReady"));
            condition(status, "ContainersReady")
        },
    );
}

#[test]
fn condition_changes_only_if_a_newer_fact_forces_it() {
    let unready = |status: StatusBuilder, reason: &'static str| {
        let status = status.condition("PodReadyToStartContainers", "True", 1).condition("Ready", "False", 1);
        status.change(|status| status.conditions[1].reason = Some(reason.to_owned()))
    };
    let job = || pod().regular("a").policy("Never");
    let ready = || status("Running").running("a", "a0").started().ready();
    let completed = status("Running").terminated("a", "a0", 0, "Completed");
    check(
        &[
            (
                "the sandbox of a completed job has stopped",
                scene(job().generation(0), view().stopped("s").exited("a", "a0", 0))
                    .base(unready(completed, "PodCompleted")),
                "False PodCompleted",
            ),
            (
                "the sandbox of an evicted pod has stopped, and its container is still ready",
                scene(job(), view().stopped("s").running("a", "a0")).base(unready(ready(), "PodFailed")),
                "False PodFailed",
            ),
            (
                "a restarted kubelet has forgotten the final phase",
                scene(job(), view().stopped("s").exited("a", "a0", 1))
                    .base(unready(status("Running").terminated("a", "a0", 1, "Error"), "ContainersNotReady"))
                    .previous(unready(status("Failed").terminated("a", "a0", 1, "Error"), "PodFailed")),
                "False PodFailed",
            ),
            (
                "the final phase is not reported yet",
                scene(job(), view().ready("s").exited("a", "a0", 1))
                    .base(ready().condition("Ready", "True", 1)),
                "False ContainersNotReady containers with unready status: [a]",
            ),
        ],
        |status| condition(status, "Ready"),
    );
}

#[test]
fn pod_is_not_ready_until_its_readiness_gates_are_true() {
    let gated = || pod().regular("a").gate("example.com/one").gate("example.com/two");
    let s = || view().ready("s").running("a", "a0");
    check(
        &[
            (
                "the conditions do not exist",
                scene(gated(), s()),
                "False ReadinessGatesNotReady corresponding condition of pod readiness gate \"example.com/one\" does \
                 not exist., corresponding condition of pod readiness gate \"example.com/two\" does not exist.",
            ),
            (
                "one is false",
                scene(gated(), s()).base(
                    status("Running").condition("example.com/one", "True", 1).condition(
                        "example.com/two",
                        "False",
                        1,
                    ),
                ),
                "False ReadinessGatesNotReady the status of pod readiness gate \"example.com/two\" is not \"True\", \
                 but False",
            ),
            (
                "all true",
                scene(gated(), s()).base(
                    status("Running").condition("example.com/one", "True", 1).condition(
                        "example.com/two",
                        "True",
                        1,
                    ),
                ),
                "True",
            ),
            (
                "unready containers are reported before gates",
                scene(gated(), view().ready("s")),
                "False ContainersNotReady containers with unready status: [a]",
            ),
        ],
        |status| condition(status, "Ready"),
    );
}

#[test]
fn initialized_follows_the_init_containers() {
    let i = || pod().init("i").sidecar("s").regular("a");
    let s = || view().ready("s");
    check(
        &[
            ("no init containers", scene(pod().regular("a"), view()), "True"),
            (
                "none has ended",
                scene(i(), s()),
                "False ContainersNotInitialized containers with incomplete status: [i s]",
            ),
            (
                "the init container succeeded, the sidecar has not started",
                scene(i(), s().exited("i", "i0", 0)),
                "False ContainersNotInitialized containers with incomplete status: [s]",
            ),
            (
                "the init container succeeded, the sidecar has started",
                scene(i(), s().exited("i", "i0", 0).running("s", "s0")),
                "True",
            ),
            (
                "the sidecar has started, but is not ready",
                scene(pod().sidecar("s").readiness_probe().regular("a"), s().running("s", "s0")),
                "True",
            ),
            ("a regular container runs", scene(i(), s().running("a", "a0")), "True"),
            ("a regular container exited", scene(i(), s().exited("a", "a0", 1)), "True"),
            (
                "completed",
                scene(
                    pod().init("i").regular("a").policy("Never"),
                    s().exited("i", "i0", 0).exited("a", "a0", 0),
                ),
                "True PodCompleted",
            ),
            (
                "completed without init containers",
                scene(pod().regular("a").policy("Never"), s().exited("a", "a0", 0)),
                "True PodCompleted",
            ),
        ],
        |status| condition(status, "Initialized"),
    );
}

#[test]
fn sandbox_is_ready_to_start_containers() {
    let a = || pod().regular("a");
    check(
        &[
            ("one ready sandbox", scene(a(), view().ready("s")), "True"),
            ("no sandbox", scene(a(), view()), "False"),
            ("stopped", scene(a(), view().stopped("s")), "False"),
            ("two ready sandboxes", scene(a(), view().ready("s0").ready("s1")), "False"),
            ("the older one is stopped", scene(a(), view().stopped("s0").ready("s1")), "True"),
            ("the newest one is stopped", scene(a(), view().ready("s0").stopped("s1")), "False"),
            ("no address", scene(a(), view().ready("s").ips(&[])), "False"),
            (
                "no network status",
                scene(a(), view().ready("s").ips(&[]).sandbox(|s| s.has_network_status = false)),
                "True",
            ),
            (
                "host network needs no address",
                scene(
                    a().host_network(),
                    view().ready("s").ips(&[]).sandbox(|s| s.network = Some(SandboxNetwork::Node)),
                ),
                "True",
            ),
            (
                "the sandbox has another network than the spec",
                scene(a().host_network(), view().ready("s")),
                "False",
            ),
            ("unknown network", scene(a(), view().ready("s").sandbox(|s| s.network = None)), "True"),
        ],
        |status| condition(status, "PodReadyToStartContainers"),
    );
}

#[test]
fn transition_time_changes_only_with_the_status() {
    let a = || pod().regular("a");
    let running = || view().ready("s").running("a", "a0");
    let ready_time = |scene: Scene| transition(&scene.derive(), "Ready");
    // An unchanged status keeps its time.
    assert_eq!(
        ready_time(scene(a(), running()).previous(status("Running").condition("Ready", "True", 5))),
        Some(5)
    );
    assert_eq!(
        ready_time(scene(a(), running()).previous(status("Running").condition("Ready", "False", 5))),
        Some(NOW)
    );
    let both = scene(a(), running())
        .base(status("Running").condition("Ready", "True", 3))
        .previous(status("Running").condition("Ready", "False", 5));
    assert_eq!(ready_time(both), Some(NOW), "the status that was shown last decides");
    assert_eq!(
        ready_time(scene(a(), running()).base(status("Running").condition("Ready", "True", 3))),
        Some(3)
    );
    // A new condition gets its time from the runtime.
    assert_eq!(ready_time(scene(a(), running())), Some(1_000));
    assert_eq!(ready_time(scene(a(), view().ready("s").exited("a", "a0", 1))), Some(1_050));
    let status =
        scene(pod().init("i").regular("a"), view().ready("s").exited("i", "i0", 0).running("a", "a0"))
            .derive();
    assert_eq!(transition(&status, "Initialized"), Some(1_050));
    assert_eq!(transition(&status, "PodReadyToStartContainers"), Some(100));
    assert_eq!(transition(&status, "PodScheduled"), Some(100));
    assert_eq!(transition(&scene(a(), view()).derive(), "Ready"), Some(NOW), "the runtime has no time");
}

#[test]
fn reported_conditions_keep_their_order_and_missing_ones_get_the_kubelets() {
    // The server copies the conditions that other programs set.
    let base = status("Running")
        .condition("Ready", "True", 1)
        .condition("DisruptionTarget", "True", 2)
        .condition("example.com/gate", "Unknown", 3)
        .condition("PodResizePending", "True", 4)
        .condition("PodScheduled", "True", 5);
    let status =
        scene(pod().regular("a").generation(7), view().ready("s").running("a", "a0")).base(base).derive();
    let kinds: Vec<_> = status.conditions.iter().map(|condition| condition.r#type()).collect();
    let others = "DisruptionTarget example.com/gate PodResizePending";
    assert_eq!(
        kinds.join(" "),
        format!("PodReadyToStartContainers Initialized Ready {others} ContainersReady PodScheduled")
    );
    assert_eq!(transition(&status, "DisruptionTarget"), Some(2));
    // PodScheduled keeps the scheduler's time.
    assert_eq!(
        (condition(&status, "PodScheduled").as_str(), transition(&status, "PodScheduled")),
        ("True", Some(5))
    );
}

#[test]
fn conditions_have_the_observed_generation() {
    let running = || view().ready("s").running("a", "a0");
    let status = scene(pod().regular("a").generation(7), running()).derive();
    assert_eq!(status.observed_generation, Some(7));
    assert!(status.conditions.iter().all(|condition| condition.observed_generation == Some(7)));
    // Static pods have no generation.
    let status = scene(pod().regular("a").static_pod().generation(0), running()).derive();
    assert_eq!((status.observed_generation(), status.conditions[0].observed_generation()), (0, 0));
    // The kubelet writes an empty time.
    assert!(status.conditions.iter().all(|condition| condition.last_probe_time == Some(Default::default())));
    let shown =
        super::super::testing::status("Running").change(|status| status.observed_generation = Some(9));
    let status = scene(pod().regular("a").generation(7), running()).previous(shown).derive();
    assert_eq!(status.observed_generation, Some(9), "it never decreases");
}

#[test]
fn clock_jump_changes_neither_the_order_nor_the_shown_status() {
    // Both the runtime's times and the server's clock jump.
    const HALF_A_CENTURY: i64 = 50 * 365 * 86_400;
    let view = view()
        .ready("s0")
        .sandbox(|first| (first.is_ready, first.created_at) = (false, at(HALF_A_CENTURY)))
        .ready("s1")
        .sandbox(|second| second.created_at = at(1))
        .exited("a", "a0", 1)
        .with(|first| first.created_at = at(2 * HALF_A_CENTURY))
        .exited("a", "a1", 2)
        .with(|second| (second.created_at, second.finished_at) = (at(1), at(HALF_A_CENTURY)))
        .running("a", "a2")
        .with(|third| (third.created_at, third.started_at) = (at(HALF_A_CENTURY), None));
    let scene = scene(pod().regular("a"), view);
    let first = scene.derive();
    assert_eq!(containers(&first), "a running a2 r2 ready started last=2/Error(a1)");
    assert_eq!(condition(&first, "PodReadyToStartContainers"), "True");
    for now in [NOW - HALF_A_CENTURY, 0, NOW + HALF_A_CENTURY, i64::MIN, i64::MAX] {
        let later = derive(&StatusInputs { previous: Some(&first), now, ..scene.inputs() });
        assert_eq!(later, first, "at {now}");
    }
}
