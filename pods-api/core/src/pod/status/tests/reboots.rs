//! Statuses after a reboot of the node.

use super::super::testing::*;
use super::super::{convert, exit, v1};

fn text(status: &v1::PodStatus) -> String {
    format!("{}({}) {}", status.phase(), status.reason(), containers(status))
}

fn before_boot() -> RuntimeView {
    view().stopped("s0").exited("a", "a0", 137)
}

#[test]
fn final_phase_ends_when_the_pod_runs_again() {
    let etcd = |view| scene(pod().regular("a").static_pod(), view);
    let failed = || {
        status("Failed")
            .terminated("a", "a0", 137, "Error")
            .change(|it| it.reason = Some("Terminated".into()))
    };
    let again = |phase| status(phase).running("a", "a1").restarts(1).ready().last("a0", 137, "Error");
    let runs = || before_boot().ready("s1").running("a", "a1");
    let running = "Running() a running a1 r1 ready started last=137/Error(a0)";
    check(
        &[
            ("nothing runs yet", etcd(before_boot()).base(failed()), "Failed(Terminated) a 137/Error a0 r0"),
            ("the mirror is outdated", etcd(runs()).base(failed()).previous(failed()), running),
            (
                "the runtime was read earlier",
                etcd(before_boot()).newer_base(again("Running")).previous(failed()),
                running,
            ),
            (
                "the saved phase is wrong",
                etcd(runs()).base(again("Running")).previous(again("Failed")),
                running,
            ),
            (
                "the new container has crashed",
                etcd(before_boot().ready("s1").exited("a", "a1", 1)).base(failed()).previous(failed()),
                "Running() a 1/Error a1 r1 last=137/Error(a0)",
            ),
        ],
        text,
    );
}

#[test]
fn sidecar_of_an_older_sandbox_is_no_later_run() {
    let runtime =
        view().stopped("s0").exited("s", "s0", 143).exited("a", "a0", 1).ready("s1").exited("i", "i1", 0);
    let init = |phase| {
        status(phase).terminated("i", "i1", 0, "Completed").of_init().terminated("a", "a0", 1, "Error")
    };
    let failed = scene(pod().init("i").sidecar("s").regular("a").policy("Never"), runtime)
        .base(init("Failed").waiting("s", "", "PodInitializing").of_init())
        .previous(init("Running").terminated("s", "s0", 143, "Error").of_init());
    assert_eq!(failed.derive().phase(), "Failed");
}

#[test]
fn kubelets_reason_is_shown_if_the_pod_cannot_start_again() {
    let web = |view| scene(pod().init("i").regular("a"), view);
    let blocked =
        || status("Pending").waiting("i", "", "ErrImagePull").of_init().terminated("a", "a0", 137, "Error");
    let guessed = blocked().change(|it| {
        it.init_container_statuses[0].state =
            Some(convert::terminated_state(convert::exit(0, "Completed", exit::INIT_REMOVED)));
    });
    let rejected = status("Failed").change(|it| it.reason = Some("NodeAffinity".into()));
    let waiting = "Pending() i waiting(ErrImagePull) r0 | a 137/Error a0 r0";
    check(
        &[
            ("in a new sandbox", web(before_boot().ready("s1")).base(blocked()), waiting),
            ("without one", web(before_boot()).base(blocked()), waiting),
            (
                "the kubelet took it for completed",
                web(before_boot().ready("s1")).base(blocked()).previous(guessed),
                waiting,
            ),
            (
                "the kubelet rejects the pod",
                web(before_boot()).base(rejected).previous(blocked()),
                "Failed(NodeAffinity) ",
            ),
        ],
        text,
    );
}

#[test]
fn pod_on_the_host_network_gets_the_new_address_of_the_node() {
    let at = |ip| status("Running").host_ips(&[ip]).pod_ips(&[ip]);
    let moved = || scene(pod().regular("a").host_network(), before_boot()).previous(at("192.0.2.1"));
    check(
        &[
            ("from the kubelet", moved().base(at("192.0.2.2")), "192.0.2.2"),
            ("from the Node", moved().node_ips(&["192.0.2.2"]), "192.0.2.2"),
            ("nobody knows it", moved(), "192.0.2.1"),
        ],
        |status| ips(status).join(" "),
    );
}

#[test]
fn presumed_exit_ends_if_the_runtime_runs_the_container() {
    let presumed = scene(pod().regular("a"), view()).base(status("Running").running("a", "a0")).derive();
    let runs = scene(pod().regular("a"), view().ready("s").running("a", "a0"));
    let runs = Scene { base: Some(presumed.clone()), previous: Some(presumed), ..runs };
    assert_eq!(text(&runs.derive()), "Running() a running a0 r0 ready started");
}
