//! Container states without a status from the kubelet.

use super::super::testing::*;

#[test]
fn state_is_that_of_the_newest_container() {
    let a = || pod().regular("a");
    check(
        &[
            ("running", scene(a(), view().ready("s").running("a", "a0")), "a running a0 r0 ready started"),
            (
                "created: waiting for an unknown reason",
                scene(a(), view().ready("s").created("a", "a0")),
                "a waiting() a0 r0",
            ),
            (
                "created: still waiting for the last reason",
                scene(a(), view().ready("s").created("a", "a0")).previous(status("Pending").waiting(
                    "a",
                    "",
                    "ContainerCreating",
                )),
                "a waiting(ContainerCreating) a0 r0",
            ),
            ("exited", scene(a(), view().ready("s").exited("a", "a0", 7).reason("Error")), "a 7/Error a0 r0"),
            ("no reason, exit 0", scene(a(), view().ready("s").exited("a", "a0", 0)), "a 0/Completed a0 r0"),
            ("no reason, exit 1", scene(a(), view().ready("s").exited("a", "a0", 1)), "a 1/Error a0 r0"),
            (
                "StartError",
                scene(a(), view().ready("s").exited("a", "a0", 128).reason("StartError")),
                "a 128/StartError a0 r0",
            ),
            (
                "a child process ran out of memory, and the shell exited with 0",
                scene(a(), view().ready("s").exited("a", "a0", 0).reason("OOMKilled")),
                "a 0/OOMKilled a0 r0",
            ),
            // Exit code 137 alone does not mean OOMKilled.
            ("kill -9", scene(a(), view().ready("s").exited("a", "a0", 137)), "a 137/Error a0 r0"),
            (
                "the second newest container is in lastState",
                scene(a(), view().ready("s").exited("a", "a0", 1).running("a", "a1")),
                "a running a1 r1 ready started last=1/Error(a0)",
            ),
            (
                "older containers are ignored",
                scene(a(), view().ready("s").exited("a", "a0", 1).exited("a", "a1", 2).exited("a", "a2", 3)),
                "a 3/Error a2 r2 last=2/Error(a1)",
            ),
            (
                "containers of an old sandbox count",
                scene(a(), view().stopped("s0").exited("a", "a0", 255).ready("s1").running("a", "a1")),
                "a running a1 r1 ready started last=255/Error(a0)",
            ),
            (
                "the attempts begin again in a new sandbox",
                scene(
                    a(),
                    view()
                        .stopped("s0")
                        .exited("a", "old", 1)
                        .restarts(2)
                        .ready("s1")
                        .running("a", "new")
                        .restarts(0),
                ),
                "a running new r0 ready started last=1/Error(old)",
            ),
            // The newer attempt is current, whatever the creation times and the order in the list.
            (
                "the clock was set back",
                scene(
                    a(),
                    view().ready("s").running("a", "a1").restarts(1).exited("a", "a0", 2).restarts(0).with(
                        |old| {
                            old.created_at = at(5_000);
                        },
                    ),
                ),
                "a running a1 r1 ready started last=2/Error(a0)",
            ),
            (
                "equal attempts: the later creation time decides",
                scene(
                    a(),
                    view().ready("s").running("a", "b").restarts(0).exited("a", "c", 2).restarts(0).with(
                        |old| {
                            old.created_at = at(1);
                        },
                    ),
                ),
                "a running b r0 ready started last=2/Error(c)",
            ),
            (
                "names outside the spec are ignored",
                scene(a(), view().ready("s").running("POD", "p")),
                "a waiting(ContainerCreating) r0",
            ),
            (
                "the restart count comes from the annotation",
                scene(a(), view().ready("s").running("a", "a0").with(|c| c.restart_count = 9)),
                "a running a0 r9 ready started",
            ),
        ],
        containers,
    );
}

#[test]
fn missing_container_is_waiting() {
    let two = || pod().regular("b").regular("a");
    check(
        &[
            ("no container", scene(pod().regular("a"), view()), "a waiting(ContainerCreating) r0"),
            (
                "with init containers, all wait for initialization",
                scene(pod().init("i").regular("a"), view()),
                "i waiting(PodInitializing) r0 | a waiting(PodInitializing) r0",
            ),
            (
                "an ephemeral container",
                scene(pod().regular("a").ephemeral("e"), view().ready("s").running("a", "a0")),
                "a running a0 r0 ready started | e waiting(ContainerCreating) r0",
            ),
            (
                "regular containers are sorted by name",
                scene(two(), view()),
                "a waiting(ContainerCreating) r0, b waiting(ContainerCreating) r0",
            ),
            (
                "init containers are in the order of the spec",
                scene(pod().init("z").init("y").regular("a"), view()),
                "z waiting(PodInitializing) r0, y waiting(PodInitializing) r0 | a waiting(PodInitializing) r0",
            ),
            (
                "an exited container stays exited",
                scene(pod().regular("a"), view().ready("s")).previous(
                    status("Running").terminated("a", "a0", 3, "Error").restarts(2).last("a-", 1, "Error"),
                ),
                "a 3/Error a0 r2 last=1/Error(a-)",
            ),
            (
                "restart count and lastState stay",
                scene(pod().regular("a"), view()).previous(
                    status("Pending")
                        .waiting("a", "", "ContainerCreating")
                        .restarts(4)
                        .last("a3", 1, "Error"),
                ),
                "a waiting(ContainerCreating) r4 last=1/Error(a3)",
            ),
        ],
        containers,
    );
}

#[test]
fn container_that_disappeared_has_an_unknown_status() {
    let was_running = || status("Running").running("a", "a0").ready();
    check(
        &[
            (
                "removed while it ran",
                scene(pod().regular("a"), view().ready("s")).previous(was_running()),
                "a 137/ContainerStatusUnknown a0 r0",
            ),
            (
                "an existing lastState stays",
                scene(pod().regular("a"), view().ready("s"))
                    .previous(was_running().restarts(1).last("a-", 2, "Error")),
                "a 137/ContainerStatusUnknown a0 r1 last=2/Error(a-)",
            ),
            (
                "unknown state, ran before",
                scene(pod().regular("a"), view().ready("s").unknown("a", "a0")).previous(was_running()),
                "a 137/ContainerStatusUnknown a0 r1",
            ),
            (
                "unknown state, never ran",
                scene(pod().regular("a"), view().ready("s").unknown("a", "a0")),
                "a waiting() a0 r0",
            ),
            (
                "a removed init container succeeded",
                scene(pod().init("i").regular("a"), view().ready("s").running("a", "a0")),
                "i 0/Completed r0 ready | a running a0 r0 ready started",
            ),
            (
                "not while the pod initializes",
                scene(pod().init("i").init("j").regular("a"), view().ready("s").running("j", "j0")),
                "i waiting(PodInitializing) r0, j running j0 r0 started | a waiting(PodInitializing) r0",
            ),
            (
                "not a sidecar",
                scene(pod().sidecar("s").regular("a"), view().ready("s").running("a", "a0")),
                "s waiting(PodInitializing) r0 | a running a0 r0 ready started",
            ),
            (
                "a deleted pod has ended",
                scene(
                    pod().regular("a").regular("b").deleted(),
                    view()
                        .stopped("s")
                        .exited("a", "a0", 0)
                        .created("b", "b0")
                        .with(|b| b.state = super::super::RunState::Exited),
                ),
                "a 0/Completed a0 r0, b 0/Completed b0 r0",
            ),
            (
                "only the kubelet knows whether it will still create the container of a deleted pod",
                scene(pod().regular("a").deleted(), view().stopped("s")),
                "a waiting(ContainerCreating) r0",
            ),
            (
                "a deleted pod that never initialized",
                scene(pod().init("i").regular("a").deleted(), view().stopped("s").exited("i", "i0", 1)),
                "i 1/Error i0 r0 | a waiting(PodInitializing) r0",
            ),
        ],
        containers,
    );
}

#[test]
fn restart_count_never_decreases() {
    check(
        &[
            // The runtime has removed all exited containers.
            (
                "the runtime counts from 0 again",
                scene(pod().regular("a"), view().ready("s").running("a", "new").restarts(0))
                    .previous(status("Running").terminated("a", "a5", 1, "Error").restarts(5)),
                "a running new r5 ready started last=1/Error(a5)",
            ),
            (
                "the removed container moves to lastState",
                scene(pod().regular("a"), view().ready("s").running("a", "a6").restarts(6))
                    .previous(status("Running").terminated("a", "a5", 1, "Error").restarts(5)),
                "a running a6 r6 ready started last=1/Error(a5)",
            ),
            (
                "a single container keeps the shown lastState",
                scene(pod().regular("a"), view().ready("s").running("a", "a6").restarts(6))
                    .previous(status("Running").running("a", "a6").restarts(6).last("a5", 1, "Error")),
                "a running a6 r6 ready started last=1/Error(a5)",
            ),
            // The mirror pod was deleted, and with it the kubelet's status.
            (
                "the status with the restarts is gone",
                scene(pod().regular("a").static_pod(), view().ready("s").running("a", "a0").restarts(0))
                    .previous(status("Running").running("a", "a0").restarts(4).last("z", 1, "Error")),
                "a running a0 r4 ready started last=1/Error(z)",
            ),
            // A regular container crashed beside a running sidecar.
            (
                "the count comes from the runtime",
                scene(
                    pod().sidecar("s").regular("a"),
                    view().ready("s").running("s", "s0").exited("a", "a0", 1).exited("a", "a1", 1),
                ),
                "s running s0 r0 ready started | a 1/Error a1 r1 last=1/Error(a0)",
            ),
            // Sidecars restart even if the pod's policy is Never.
            (
                "a restarted sidecar",
                scene(
                    pod().sidecar("s").regular("a").policy("Never"),
                    view().ready("s").exited("s", "s0", 1).running("s", "s1").running("a", "a0"),
                ),
                "s running s1 r1 ready started last=1/Error(s0) | a running a0 r0 ready started",
            ),
        ],
        containers,
    );
}

#[test]
fn new_container_has_no_error_of_the_one_before() {
    let errors = [
        "CrashLoopBackOff",
        "PostStartHookError",
        "PreStartHookError",
        "RunContainerError",
        "CreateContainerError",
        "CreateContainerConfigError",
        "ErrImagePull",
        "ImagePullBackOff",
        "AnErrorOfANewerKubelet",
    ];
    for error in errors {
        let restarted = view().ready("s").exited("a", "a0", 1).created("a", "a1");
        let report = status("Running").waiting("a", "a0", error).last("a0", 1, "Error");
        let derived = scene(pod().regular("a"), restarted).base(report).derive();
        assert_eq!(containers(&derived), "a waiting() a1 r1 last=1/Error(a0)", "{error}");

        let first = || scene(pod().regular("a"), view().ready("s").created("a", "a0"));
        let derived = first().base(status("Pending").waiting("a", "", error)).derive();
        assert_eq!(containers(&derived), "a waiting() a0 r0", "{error}");

        let derived = first().previous(status("Pending").waiting("a", "a0", error)).derive();
        assert_eq!(containers(&derived), format!("a waiting({error}) a0 r0"), "its own error stays");
    }
}
