//! Combines the kubelet's status with the runtime's state. For each container, the newer of the two is shown.

use super::super::{convert, testing::*, v1};

#[test]
fn kubelets_entry_stays_if_the_runtime_shows_nothing_newer() {
    let a = || pod().regular("a");
    let crash =
        || status("Running").waiting("a", "a1", "CrashLoopBackOff").restarts(1).last("a1", 2, "Error");
    let base_running = || status("Running").running("a", "a0").ready();
    let running = || view().ready("s").running("a", "a0");
    check(
        &[
            (
                "same container, same state",
                scene(a(), running()).base(base_running()),
                "a running a0 r0 ready started",
            ),
            (
                "the results of probes",
                scene(a().readiness_probe(), running()).base(status("Running").running("a", "a0").started()),
                "a running a0 r0 started",
            ),
            (
                "CrashLoopBackOff of the newest container",
                scene(a(), view().ready("s").exited("a", "a0", 1).exited("a", "a1", 2)).base(crash()),
                "a waiting(CrashLoopBackOff) a1 r1 last=2/Error(a1)",
            ),
            (
                "ImagePullBackOff without a container",
                scene(a(), view().ready("s")).base(status("Pending").waiting("a", "", "ImagePullBackOff")),
                "a waiting(ImagePullBackOff) r0",
            ),
            (
                "a higher restart count was shown",
                scene(a(), running())
                    .base(base_running())
                    .previous(status("Running").running("a", "a0").restarts(3)),
                "a running a0 r3 ready started",
            ),
            // The runtime reported the reason after the kubelet had read the status.
            (
                "a late OOMKilled",
                scene(a(), view().ready("s").exited("a", "a0", 137).reason("OOMKilled"))
                    .base(status("Running").terminated("a", "a0", 137, "Error")),
                "a 137/OOMKilled a0 r0",
            ),
            (
                "a late OOMKilled in lastState",
                scene(a(), view().ready("s").exited("a", "a1", 137).restarts(1).reason("OOMKilled")).base(
                    status("Running")
                        .waiting("a", "a1", "CrashLoopBackOff")
                        .restarts(1)
                        .last("a1", 137, "Error"),
                ),
                "a waiting(CrashLoopBackOff) a1 r1 last=137/OOMKilled(a1)",
            ),
            (
                "unknown state in the runtime",
                scene(a(), view().ready("s").unknown("a", "a0")).base(base_running()),
                "a running a0 r0 ready started",
            ),
            (
                "a container that started after the runtime was read",
                scene(a(), view().ready("s")).newer_base(base_running()),
                "a running a0 r0 ready started",
            ),
            (
                "a container that restarted after the runtime was read",
                scene(a(), view().ready("s").exited("a", "a0", 1)).newer_base(
                    status("Running").running("a", "a1").ready().restarts(1).last("a0", 1, "Error"),
                ),
                "a running a1 r1 ready started last=1/Error(a0)",
            ),
            (
                "a final status, and no container in the runtime",
                scene(a(), view()).base(status("Failed").running("a", "a0")),
                "a 137/ContainerStatusUnknown a0 r0",
            ),
            ("rejected at admission: there are no containers", scene(a(), view()).base(status("Failed")), ""),
        ],
        containers,
    );
}

#[test]
fn newer_container_replaces_the_kubelets_entry() {
    let a = || pod().regular("a");
    let base_running = || status("Running").running("a", "a0").ready();
    check(
        &[
            (
                "it exited",
                scene(a(), view().ready("s").exited("a", "a0", 7)).base(base_running()),
                "a 7/Error a0 r0",
            ),
            (
                "it was restarted after the back-off",
                scene(a(), view().ready("s").exited("a", "a0", 1).running("a", "a1"))
                    .base(status("Running").waiting("a", "a0", "CrashLoopBackOff").last("a0", 1, "Error")),
                "a running a1 r1 ready started last=1/Error(a0)",
            ),
            (
                "a new container with the same name",
                scene(a(), view().ready("s").exited("a", "a0", 0).running("a", "a1")).base(base_running()),
                "a running a1 r1 ready started last=0/Completed(a0)",
            ),
            (
                "the first container started",
                scene(a(), view().ready("s").running("a", "a0")).base(status("Pending").waiting(
                    "a",
                    "",
                    "ContainerCreating",
                )),
                "a running a0 r0 ready started",
            ),
            (
                "the next container is created, but not started",
                scene(a(), view().ready("s").exited("a", "a0", 1).created("a", "a1"))
                    .base(status("Running").waiting("a", "a0", "CrashLoopBackOff").last("a0", 1, "Error")),
                "a waiting() a1 r1 last=1/Error(a0)",
            ),
            (
                "it runs, the kubelet reported it as created",
                scene(a(), view().ready("s").exited("a", "a0", 1).running("a", "a1"))
                    .base(status("Running").waiting("a", "a1", "").restarts(1).last("a0", 1, "Error")),
                "a running a1 r1 ready started last=1/Error(a0)",
            ),
            (
                "the runtime has removed it since",
                scene(a(), view().ready("s")).base(base_running()),
                "a 137/ContainerStatusUnknown a0 r0",
            ),
            (
                "the runtime has another container than the kubelet",
                scene(a(), view().ready("s").running("a", "b").restarts(2)).base(base_running()),
                "a running b r2 ready started",
            ),
            (
                "the kubelet reports a running static pod as pending",
                scene(a().static_pod(), view().ready("s").running("a", "a0")).base(status("Pending")),
                "a running a0 r0 ready started",
            ),
            (
                "an exit that was shown stays after the container was removed",
                scene(a().policy("Never"), view().ready("s"))
                    .base(base_running())
                    .previous(status("Running").terminated("a", "a0", 7, "Error")),
                "a 7/Error a0 r0",
            ),
            (
                "an ephemeral container was added after the end",
                scene(a().policy("Never").ephemeral("e"), view().stopped("s").exited("a", "a0", 0))
                    .base(status("Succeeded").terminated("a", "a0", 0, "Completed")),
                "a 0/Completed a0 r0",
            ),
            (
                "only one of two containers has changed",
                scene(a().regular("b"), view().ready("s").exited("a", "a0", 1).running("b", "b0"))
                    .base(base_running().running("b", "b0").started()),
                "a 1/Error a0 r0, b running b0 r0 started",
            ),
        ],
        containers,
    );
}

#[test]
fn other_fields_of_the_kubelets_status_stay() {
    let base = status("Running").running("a", "a0").ready().host_ips(&["192.0.2.1"]).change(|status| {
        status.nominated_node_name = Some("n".to_owned());
        status.resize = Some("Proposed".to_owned());
        status.start_time = Some(convert::time_from_seconds(42));
        status.qos_class = Some("Guaranteed".to_owned());
        status.observed_generation = Some(3);
        status.message = Some("from the kubelet".to_owned());
    });
    let scene = scene(pod().regular("a").generation(4), view().ready("s").exited("a", "a0", 1)).base(base);
    let status = scene.derive();
    // Only the kubelet knows these.
    assert_eq!(
        (status.nominated_node_name(), status.resize(), status.qos_class()),
        ("n", "Proposed", "Guaranteed")
    );
    assert_eq!((status.start_time.unwrap().seconds(), status.host_i_ps.len()), (42, 1));
    // The kubelet has not observed the last change of the pod.
    assert_eq!(status.observed_generation(), 3);
    // The message stays while the phase does.
    assert_eq!((status.phase(), status.message()), ("Running", "from the kubelet"));
}

#[test]
fn reason_is_dropped_when_the_phase_changes() {
    let base =
        status("Running").running("a", "a0").change(|status| status.reason = Some("Reason".to_owned()));
    let status =
        scene(pod().regular("a").policy("Never"), view().ready("s").exited("a", "a0", 1)).base(base).derive();
    assert_eq!((status.phase(), status.reason()), ("Failed", ""));
}

#[test]
fn newer_state_of_the_sandbox_changes_the_conditions() {
    let base = || {
        status("Running").running("a", "a0").ready().started().condition(
            "PodReadyToStartContainers",
            "True",
            5,
        )
    };
    let text = |status: &v1::PodStatus| {
        format!("{} / {}", condition(status, "PodReadyToStartContainers"), containers(status))
    };
    let sandbox_ended = || view().stopped("s").running("a", "a0");
    check(
        &[
            (
                "the sandbox has ended since",
                scene(pod().regular("a"), sandbox_ended()).base(base()),
                "False / a running a0 r0 ready started",
            ),
            (
                "the kubelet has a container in a newer sandbox",
                scene(pod().regular("a"), view().stopped("s")).newer_base(base()),
                "True / a running a0 r0 ready started",
            ),
            (
                "the sandbox is ready",
                scene(pod().regular("a"), view().ready("s").running("a", "a0")).base(base()),
                "True / a running a0 r0 ready started",
            ),
        ],
        text,
    );
}

#[test]
fn pod_that_is_new_to_the_kubelet_does_not_wait_for_containers() {
    let mut scene = scene(pod().regular("a"), view()).base(status("Pending"));
    scene.base.as_mut().unwrap().start_time = None;
    assert_eq!(Some(scene.derive()), scene.base);
}
