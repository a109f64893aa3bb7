//! A restarted kubelet reports a status without what the last status had.

use super::super::convert::time_from_seconds;
use super::super::testing::*;
use super::super::v1;

#[test]
fn finished_pod_keeps_the_address_that_the_kubelet_has_forgotten() {
    let finished = || status("Succeeded").terminated("a", "a0", 0, "Completed");
    let a = || pod().regular("a").policy("Never");
    check(
        &[
            (
                "its containers are still there",
                scene(a(), view().stopped("s").exited("a", "a0", 0))
                    .newer_base(finished())
                    .previous(finished().pod_ips(&["10.0.0.7"])),
                "10.0.0.7",
            ),
            (
                "its containers were removed",
                scene(a(), view()).newer_base(finished()).previous(finished().pod_ips(&["10.0.0.7"])),
                "10.0.0.7",
            ),
        ],
        |status| ips(status).join(" "),
    );
}

#[test]
fn static_pod_keeps_its_times_after_the_restart_of_the_kubelet() {
    let times = |id: &str, begin: i64| {
        let status = status("Running").running("a", id).ready().started().pod_ips(&["10.0.0.1"]);
        let status = status.condition("Ready", "True", begin).condition("Initialized", "True", begin);
        status.change(|status| status.start_time = Some(time_from_seconds(begin)))
    };
    let derive = |runs: &str, new: StatusBuilder, old: StatusBuilder| {
        let created_at = at(if runs == "a0" { 6 } else { 51 });
        let runtime = view().ready("s").sandbox(|it| it.created_at = created_at).running("a", runs);
        let status = scene(pod().regular("a").static_pod(), runtime).newer_base(new).previous(old).derive();
        let begin = status.start_time.map(|time| time.seconds());
        (begin, transition(&status, "Ready"), transition(&status, "Initialized"))
    };
    assert_eq!(derive("a0", times("a0", 50), times("a0", 5)), (Some(5), Some(5), Some(5)));
    // A new container: the pod was deleted and created again.
    assert_eq!(derive("b0", times("b0", 50), times("a0", 5)), (Some(50), Some(50), Some(50)));
    // A condition that has changed since then has its new time.
    let unready = times("a0", 50).with(|container| container.ready = Some(false)).change(|status| {
        status.conditions.retain(|condition| condition.r#type() != "Ready");
    });
    let unready = unready.condition("Ready", "False", 50);
    assert_eq!(derive("a0", unready, times("a0", 5)), (Some(5), Some(50), Some(5)));
}

#[test]
fn times_of_a_static_pod_do_not_depend_on_what_a_restarted_server_reads_first() {
    // The restarted kubelet has seen the pod at 500, and its sandbox is from 100.
    let reported = || {
        let status = status("Running").running("a", "a0").ready().started().pod_ips(&["10.0.0.1"]);
        let status = status.condition("Ready", "True", 500).condition("Initialized", "True", 500);
        status.change(|status| status.start_time = Some(time_from_seconds(500)))
    };
    let unreported = || scene(pod().regular("a").static_pod(), view().ready("s").running("a", "a0"));
    let times = |status: &v1::PodStatus| {
        (status.start_time.unwrap().seconds(), transition(status, "Ready"), transition(status, "Initialized"))
    };
    let runtime = unreported().derive();
    let runtime_first = Scene { previous: Some(runtime), ..unreported().newer_base(reported()) }.derive();
    let kubelet_first = unreported().newer_base(reported()).derive();
    let kubelet_served = unreported().newer_base(reported()).previous(reported()).derive();
    assert_eq!(times(&runtime_first).0, 100);
    assert_eq!([times(&kubelet_first), times(&kubelet_served)], [times(&runtime_first); 2]);
}

#[test]
fn static_pod_keeps_its_volume_mounts_after_the_restart_of_the_kubelet() {
    let with_mount = |mount: &str| v1::VolumeMountStatus { name: Some(mount.into()), ..Default::default() };
    let status = |begin: i64, mounts: &[&str]| {
        let mounts = mounts.iter().map(|mount| with_mount(mount)).collect();
        let status = status("Running").running("a", "a0").ready().pod_ips(&["10.0.0.1"]);
        let status = status.with(|container| container.volume_mounts = mounts);
        status.change(|status| status.start_time = Some(time_from_seconds(begin)))
    };
    // The new kubelet knows the start time of the pod if it has read the mirror pod first.
    for start_time in [50, 5] {
        let scene = scene(pod().regular("a").static_pod(), view().ready("s").running("a", "a0"));
        let derived = scene.newer_base(status(start_time, &[])).previous(status(5, &["data"])).derive();
        assert_eq!(derived.container_statuses[0].volume_mounts, [with_mount("data")]);
    }
}

#[test]
fn condition_keeps_the_time_at_which_this_server_noticed_the_change() {
    let ready = |kind: &str, seconds| {
        status("Running").running("a", "a0").ready().pod_ips(&["10.0.0.1"]).condition(kind, "True", seconds)
    };
    let time = |kind: &str, base, previous| {
        let scene = scene(pod().regular("a"), view().ready("s").running("a", "a0"));
        let status = scene.newer_base(ready(kind, base)).previous(ready(kind, previous)).derive();
        transition(&status, kind)
    };
    assert_eq!(time("Ready", 52, 50), Some(50));
    assert_eq!(time("Ready", 50, 52), Some(50), "the kubelet noticed it first");
    assert_eq!(time("Ready", 500, 50), Some(500), "the condition may have changed twice");
    assert_eq!(time("example.com/gate", 52, 50), Some(52), "another program sets this one");
}
