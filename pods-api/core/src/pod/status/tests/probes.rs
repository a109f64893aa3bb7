//! `started` and `ready`.

use super::super::testing::*;

#[test]
fn results_of_probes_and_hooks_come_from_the_kubelet_and_are_not_inherited() {
    let plain = || pod().regular("a");
    let readiness = || plain().readiness_probe();
    let startup = || plain().startup_probe();
    let running = || view().ready("s").running("a", "a0");
    let replaced = || view().ready("s").exited("a", "a0", 1).running("a", "a1");
    check(
        &[
            ("no probes", scene(plain(), running()), "a running a0 r0 ready started"),
            ("readiness probe without a result", scene(readiness(), running()), "a running a0 r0 started"),
            ("startup probe without a result", scene(startup(), running()), "a running a0 r0"),
            ("both without a result", scene(startup().readiness_probe(), running()), "a running a0 r0"),
            (
                "the kubelet reports this container as ready",
                scene(readiness(), running()).base(status("Running").running("a", "a0").ready()),
                "a running a0 r0 ready started",
            ),
            // The kubelet itself has let a new container inherit readiness: kubernetes issues 141155
            // and 141473.
            (
                "the kubelet reported the old container as ready",
                scene(readiness(), replaced()).base(status("Running").running("a", "a0").ready()),
                "a running a1 r1 started last=1/Error(a0)",
            ),
            (
                "the same, with a startup probe",
                scene(startup(), replaced()).base(status("Running").running("a", "a0").ready()),
                "a running a1 r1 last=1/Error(a0)",
            ),
            (
                "it exited, the kubelet reports it as ready",
                scene(readiness(), view().ready("s").exited("a", "a0", 0))
                    .base(status("Running").running("a", "a0").ready()),
                "a 0/Completed a0 r0",
            ),
            (
                "a started container stays started while it runs",
                scene(startup(), running()).previous(status("Running").running("a", "a0").started()),
                "a running a0 r0 ready started",
            ),
            (
                "a new container has not started",
                scene(startup(), replaced()).previous(status("Running").running("a", "a0").started()),
                "a running a1 r1 last=1/Error(a0)",
            ),
            ("a hook that may still run", scene(plain().start_hook(), running()), "a running a0 r0"),
            (
                "a hook that has ended, because the kubelet reports the container as running",
                scene(plain().start_hook(), running())
                    .base(status("Running").running("a", "a0").ready().started()),
                "a running a0 r0 ready started",
            ),
            (
                "the API server returns with a status from before this container",
                scene(readiness(), replaced())
                    .base(status("Running").running("a", "a0").ready())
                    .previous(status("Running").running("a", "a1").restarts(1).ready()),
                "a running a1 r1 ready started last=1/Error(a0)",
            ),
            // After a restart of this server only the kubelet's status counts.
            (
                "readiness that was shown does not count",
                scene(readiness(), running()).previous(status("Running").running("a", "a0").ready()),
                "a running a0 r0 started",
            ),
            (
                "the kubelet reports it as ready and waiting",
                scene(readiness(), running())
                    .base(status("Running").waiting("a", "a0", "").with(|entry| entry.ready = Some(true))),
                "a running a0 r0 started",
            ),
        ],
        containers,
    );
}

#[test]
fn ready_and_started_depend_on_the_kind_of_container() {
    let s = || view().ready("s");
    check(
        &[
            (
                "init container runs",
                scene(pod().init("i").regular("a"), s().running("i", "i0")),
                "i running i0 r0 started | a waiting(PodInitializing) r0",
            ),
            (
                "init container succeeded",
                scene(pod().init("i").regular("a"), s().exited("i", "i0", 0)),
                "i 0/Completed i0 r0 ready | a waiting(PodInitializing) r0",
            ),
            (
                "init container failed",
                scene(pod().init("i").regular("a"), s().exited("i", "i0", 1)),
                "i 1/Error i0 r0 | a waiting(PodInitializing) r0",
            ),
            (
                "sidecar",
                scene(pod().sidecar("s").regular("a"), s().running("s", "s0")),
                "s running s0 r0 ready started | a waiting(PodInitializing) r0",
            ),
            (
                "sidecar with a readiness probe",
                scene(pod().sidecar("s").readiness_probe().regular("a"), s().running("s", "s0")),
                "s running s0 r0 started | a waiting(PodInitializing) r0",
            ),
            (
                "ephemeral container",
                scene(pod().regular("a").ephemeral("e"), s().running("a", "a0").running("e", "e0")),
                "a running a0 r0 ready started | e running e0 r0",
            ),
        ],
        containers,
    );
    let status = scene(pod().regular("a").ephemeral("e"), s().running("a", "a0").running("e", "e0")).derive();
    // `started` is always set, except for ephemeral containers.
    assert_eq!(status.container_statuses[0].started, Some(true));
    assert_eq!(status.ephemeral_container_statuses[0].started, None);
}
