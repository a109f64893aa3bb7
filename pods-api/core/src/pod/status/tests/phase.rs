//! The phase.

use super::super::testing::*;
use super::super::v1;
use crate::pod::BaseOrigin;

#[test]
fn phase_follows_the_containers() {
    let ab = || pod().regular("a").regular("b");
    let never = |pod: PodBuilder| pod.policy("Never");
    let s = || view().ready("s");
    let phase = |status: &v1::PodStatus| status.phase().to_owned();
    check(
        &[
            ("no sandbox", scene(ab(), view()), "Pending"),
            ("no container", scene(ab(), s()), "Pending"),
            ("one does not exist yet", scene(ab(), s().running("a", "a0")), "Pending"),
            (
                "one is created, but not started",
                scene(ab(), s().running("a", "a0").created("b", "b0")),
                "Pending",
            ),
            ("both run", scene(ab(), s().running("a", "a0").running("b", "b0")), "Running"),
            (
                "one exited, one runs",
                scene(never(ab()), s().exited("a", "a0", 1).running("b", "b0")),
                "Running",
            ),
            (
                "one waits for a restart, one runs",
                scene(ab(), s().exited("a", "a0", 1).running("b", "b0")).base(
                    status("Running")
                        .waiting("a", "a0", "CrashLoopBackOff")
                        .last("a0", 1, "Error")
                        .running("b", "b-"),
                ),
                "Running",
            ),
            ("Always, all failed", scene(ab(), s().exited("a", "a0", 1).exited("b", "b0", 1)), "Running"),
            (
                "one in ImagePullBackOff, one runs",
                scene(ab(), s().running("a", "a0")).base(status("Pending").waiting(
                    "b",
                    "",
                    "ImagePullBackOff",
                )),
                "Pending",
            ),
            ("Never, 0 and 1", scene(never(ab()), s().exited("a", "a0", 0).exited("b", "b0", 1)), "Failed"),
            (
                "Never, 0 and 0",
                scene(never(ab()), s().exited("a", "a0", 0).exited("b", "b0", 0)),
                "Succeeded",
            ),
            (
                "OnFailure, exit 1",
                scene(ab().policy("OnFailure"), s().exited("a", "a0", 1).exited("b", "b0", 0)),
                "Running",
            ),
            (
                "OnFailure, exit 0",
                scene(ab().policy("OnFailure"), s().exited("a", "a0", 0).exited("b", "b0", 0)),
                "Succeeded",
            ),
            ("Always, exit 0", scene(ab(), s().exited("a", "a0", 0).exited("b", "b0", 0)), "Running"),
            (
                "a static pod after a shutdown of the node",
                scene(pod().regular("a").static_pod().deleted(), view().stopped("s").exited("a", "a0", 0)),
                "Running",
            ),
            (
                "ephemeral containers do not count",
                scene(
                    never(pod().regular("a").ephemeral("e")),
                    s().exited("a", "a0", 0).exited("e", "e0", 1),
                ),
                "Succeeded",
            ),
            (
                "Never, but a rule restarts it",
                scene(never(pod().regular("a").restart_rule("In", &[42])), s().exited("a", "a0", 42)),
                "Running",
            ),
            (
                "Never, and no rule for this exit code",
                scene(never(pod().regular("a").restart_rule("NotIn", &[42])), s().exited("a", "a0", 42)),
                "Failed",
            ),
            (
                "the container's own policy is Never",
                scene(pod().regular("a").container_policy("Never"), s().exited("a", "a0", 0)),
                "Succeeded",
            ),
            (
                "Never, the container disappeared",
                scene(never(pod().regular("a")), s()).previous(status("Running").running("a", "a0")),
                "Failed",
            ),
            (
                "Always, the container disappeared",
                scene(pod().regular("a"), s()).previous(status("Running").running("a", "a0")),
                "Running",
            ),
        ],
        phase,
    );
}

#[test]
fn pod_is_pending_until_its_init_containers_have_succeeded() {
    let i = || pod().init("i").regular("a");
    let sidecar = || pod().sidecar("s").regular("a");
    let s = || view().ready("s");
    let phase = |status: &v1::PodStatus| status.phase().to_owned();
    check(
        &[
            ("no container", scene(i(), s()), "Pending"),
            ("running", scene(i(), s().running("i", "i0")), "Pending"),
            ("failed, Never", scene(i().policy("Never"), s().exited("i", "i0", 1)), "Failed"),
            ("failed, Always", scene(i(), s().exited("i", "i0", 1)), "Pending"),
            ("failed, OnFailure", scene(i().policy("OnFailure"), s().exited("i", "i0", 1)), "Pending"),
            (
                "failed, Never, but a rule restarts it",
                scene(
                    pod().init("i").restart_rule("In", &[1]).policy("Never").regular("a"),
                    s().exited("i", "i0", 1),
                ),
                "Pending",
            ),
            ("succeeded, no regular container", scene(i(), s().exited("i", "i0", 0)), "Pending"),
            (
                "succeeded, the regular container runs",
                scene(i(), s().exited("i", "i0", 0).running("a", "a0")),
                "Running",
            ),
            (
                "Never, waiting after a failure",
                scene(i().policy("Never"), s().exited("i", "i0", 1)).base(
                    status("Pending").waiting("i", "i0", "CrashLoopBackOff").last("i0", 1, "Error").of_init(),
                ),
                "Failed",
            ),
            ("the sidecar runs, no regular container", scene(sidecar(), s().running("s", "s0")), "Pending"),
            ("both run", scene(sidecar(), s().running("s", "s0").running("a", "a0")), "Running"),
            (
                "the sidecar has not started, no regular container",
                scene(pod().sidecar("s").startup_probe().regular("a"), s().running("s", "s0")),
                "Pending",
            ),
            (
                "the sidecar has not started, the regular container runs",
                scene(
                    pod().sidecar("s").startup_probe().regular("a"),
                    s().running("s", "s0").running("a", "a0"),
                ),
                "Running",
            ),
            (
                "the regular container succeeded, the sidecar runs",
                scene(sidecar().policy("Never"), s().running("s", "s0").exited("a", "a0", 0)),
                "Running",
            ),
            (
                "the exit code of a sidecar does not count",
                scene(
                    sidecar().policy("Never").static_pod(),
                    view().stopped("s").exited("s", "s0", 1).exited("a", "a0", 0),
                ),
                "Succeeded",
            ),
            // After a reboot only the new sandbox counts.
            (
                "init containers run again in a new sandbox",
                scene(
                    i(),
                    view()
                        .stopped("s0")
                        .exited("i", "i0", 0)
                        .exited("a", "a0", 255)
                        .ready("s1")
                        .running("i", "i1"),
                )
                .previous(status("Pending").running("a", "a0")),
                "Pending",
            ),
            (
                "the new sandbox has a sidecar, but no regular container",
                scene(
                    pod().sidecar("s").startup_probe().regular("a"),
                    view()
                        .stopped("s0")
                        .exited("s", "x0", 0)
                        .exited("a", "a0", 255)
                        .ready("s1")
                        .running("s", "x1"),
                )
                .previous(status("Pending").running("a", "a0")),
                "Pending",
            ),
        ],
        phase,
    );
}

#[test]
fn pod_that_exits_with_0_in_a_node_shutdown_is_never_failed() {
    let exited = |code| scene(pod().regular("a"), view().ready("s").exited("a", "a0", code));
    let ended = |phase, reason: &str| status(phase).change(|status| status.reason = Some(reason.to_owned()));
    let stopping = |reason| ended("Failed", reason).running("a", "a0");
    let running = || status("Running").running("a", "a0");
    let stopped = |phase| ended(phase, "Terminated").terminated("a", "a0", 0, "Completed");
    check(
        &[
            ("the exit comes first", exited(0).base(stopping("Terminated")).previous(running()), "Running"),
            ("its report follows", exited(0).base(stopped("Succeeded")).previous(running()), "Succeeded"),
            (
                "the kubelet stays with Failed",
                exited(0).base(stopped("Failed")).previous(running()),
                "Failed",
            ),
            (
                "the container is killed",
                exited(137).base(stopping("Terminated")).previous(running()),
                "Failed",
            ),
            ("the pod is evicted", exited(0).base(stopping("Evicted")).previous(running()), "Failed"),
        ],
        |status: &v1::PodStatus| status.phase().to_owned(),
    );
}

#[test]
fn final_phase_comes_after_the_last_exit_and_stays() {
    let a = || pod().regular("a").policy("Never");
    let s = || view().ready("s");
    let phase = |status: &v1::PodStatus| status.phase().to_owned();
    let evicted = || status("Failed").change(|status| status.reason = Some("Evicted".to_owned()));
    check(
        &[
            (
                "the kubelet reported Failed, the container runs",
                scene(a(), s().running("a", "a0")).base(evicted().running("a", "a0")),
                "Running",
            ),
            (
                "the kubelet reported Failed, an init container runs",
                scene(pod().init("i").regular("a"), s().running("i", "i0")).base(evicted()),
                "Pending",
            ),
            (
                "the kubelet reported Failed and the exit, which the runtime does not show yet",
                scene(a(), s().running("a", "a0")).newer_base(evicted().terminated("a", "a0", 137, "Error")),
                "Failed",
            ),
            (
                "Succeeded was shown, the container runs",
                scene(a(), s().running("a", "a0")).previous(status("Succeeded")),
                "Running",
            ),
            (
                "Failed was shown, the kubelet reports Running",
                scene(a(), s().exited("a", "a0", 1))
                    .base(status("Running").terminated("a", "a0", 1, "Error").pod_ips(&["10.0.0.1"]))
                    .previous(status("Failed").terminated("a", "a0", 1, "Error")),
                "Failed",
            ),
            (
                "an old container still runs",
                scene(a(), s().running("a", "a0").exited("a", "a1", 1))
                    .previous(status("Running").running("a", "a0")),
                "Running",
            ),
            (
                "an ephemeral container still runs",
                scene(a().ephemeral("e"), s().exited("a", "a0", 0).running("e", "e0")),
                "Running",
            ),
            (
                "deleted: the kubelet gives the final phase",
                scene(pod().regular("a").deleted(), view().stopped("s").exited("a", "a0", 0)),
                "Running",
            ),
            (
                "deleted, sandbox still ready",
                scene(pod().regular("a").deleted(), s().exited("a", "a0", 0)),
                "Running",
            ),
            (
                "deleted, one still runs",
                scene(
                    pod().regular("a").regular("b").deleted(),
                    view().stopped("s").exited("a", "a0", 0).running("b", "b0"),
                ),
                "Running",
            ),
            (
                "deleted, a newer status of the kubelet has a running container",
                scene(pod().regular("a").deleted(), view())
                    .newer_base(status("Running").running("a", "a0").ready()),
                "Running",
            ),
            (
                "deleted, the kubelet may still start it",
                scene(pod().regular("a").deleted(), view()),
                "Pending",
            ),
            (
                "Running stays when the runtime loses a container's state",
                scene(pod().regular("a").regular("b"), s().running("a", "a0").unknown("b", "b0"))
                    .previous(status("Running").running("a", "a0").waiting("b", "b0", "")),
                "Running",
            ),
        ],
        phase,
    );
    // The reason of an eviction comes with the phase, and stays. The conditions change at once.
    let ending = scene(a(), s().running("a", "a0"))
        .base(evicted())
        .previous(status("Running").running("a", "a0").ready())
        .derive();
    assert_eq!((ending.phase(), ending.reason()), ("Running", ""));
    assert_eq!(condition(&ending, "Ready"), "False PodFailed");
    let status = scene(a(), s().exited("a", "a0", 137)).base(evicted()).derive();
    assert_eq!((status.reason(), containers(&status).as_str()), ("Evicted", "a 137/Error a0 r0"));
}

#[test]
fn pod_does_not_end_while_all_its_containers_restart() {
    let both = || pod().regular("a").restarts_all_after(42).regular("b").policy("Never");
    let ran = || status("Running").running("a", "a0").running("b", "b0");
    let ended = |sandbox: RuntimeView| sandbox.exited("a", "a0", 0).exited("b", "b0", 0);
    check(
        &[
            ("the containers were removed", scene(both(), view().ready("s")).previous(ran()), "Running"),
            ("the sandbox has stopped", scene(both(), ended(view().stopped("s"))).previous(ran()), "Running"),
            (
                "the sandbox of a static pod has stopped",
                scene(both().static_pod(), ended(view().stopped("s"))).previous(ran()),
                "Succeeded",
            ),
            (
                "the kubelet reports the end",
                scene(both(), ended(view().ready("s"))).base(status("Succeeded")),
                "Succeeded",
            ),
        ],
        |status| status.phase().to_owned(),
    );
}

#[test]
fn running_pod_that_starts_over_becomes_pending_only_by_the_kubelets_report() {
    let plain = || pod().init("i").regular("a");
    for (pod, runtime) in [(plain().restarts_all_after(42), view()), (plain(), view().stopped("old"))] {
        let scene =
            scene(pod, runtime.ready("s").ips(&["10.0.0.7"]).running("i", "i1")).previous(status("Running"));
        assert_eq!(scene.derive().phase(), "Running");
        for phase in ["Running", "Pending"] {
            let report =
                status(phase).waiting("a", "", "PodInitializing").running("i", "i1").started().of_init();
            assert_eq!(scene.clone().newer_base(report.pod_ips(&["10.0.0.7"])).derive().phase(), phase);
        }
    }
}

#[test]
fn pod_that_starts_over_stays_pending_between_its_init_containers() {
    let old = view().stopped("old").exited("s", "s0", 137).exited("a", "a0", 137);
    let paused = scene(pod().init("i").sidecar("s").regular("a"), old.ready("new").exited("i", "i1", 0));
    assert_eq!(paused.previous(status("Pending")).derive().phase(), "Pending");

    let old = view().stopped("old").exited("i", "i0", 0).exited("a", "a0", 137);
    let meshed = |runtime| {
        let report = status("Pending").terminated("a", "a0", 137, "Error");
        scene(pod().sidecar("s").init("i").regular("a"), runtime).base(report).derive()
    };
    let with_sidecar = || old.clone().ready("new").running("s", "s1");
    assert_eq!(meshed(with_sidecar()).phase(), "Pending");
    assert_eq!(meshed(with_sidecar().exited("i", "i1", 0).running("a", "a1")).phase(), "Running");
}

#[test]
fn final_phase_waits_for_the_kubelet_if_the_pod_may_end_otherwise() {
    let job = || pod().regular("a").policy("OnFailure");
    let ended = |pod, view: RuntimeView| scene(pod, view.exited("a", "a0", 0)).base(status("Running"));
    let s = || view().ready("s");
    check(
        &[
            ("a plain job", ended(job(), s()), "Succeeded"),
            ("a sidecar is about to run", ended(job().sidecar("x"), s().exited("x", "x0", 1)), "Running"),
            ("so is an ephemeral container", ended(job().ephemeral("e"), s()), "Running"),
            ("stopped for a probe", ended(job().startup_probe(), s()), "Running"),
            ("stopped for a new image", ended(job().generation(2), s()), "Running"),
            ("no generation shows an edit", ended(job().generation(0), s()), "Running"),
            ("stopped for a new sandbox", ended(job(), view().stopped("s")), "Running"),
            ("evicted", Scene { origin: BaseOrigin::ApiServer, ..ended(job(), s()) }, "Running"),
            ("nobody reports", Scene { origin: BaseOrigin::LastKnown, ..ended(job(), s()) }, "Succeeded"),
        ],
        |status| status.phase().to_owned(),
    );
}
