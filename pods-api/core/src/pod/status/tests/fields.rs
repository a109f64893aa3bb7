//! Other fields of a status.

use pods_api_proto::runtime::v1::{LinuxContainerResources, LinuxContainerUser};

use super::super::testing::*;
use super::super::{Time, v1};

fn derive_container(scene: &Scene) -> v1::ContainerStatus {
    scene.derive().container_statuses.remove(0)
}

#[test]
fn image_id_and_times_come_from_the_runtime() {
    let entry = derive_container(&scene(pod().regular("a"), view().ready("s").exited("a", "a0", 1)));
    // `containerID` starts with the runtime's name.
    assert_eq!(
        (entry.image(), entry.image_id(), entry.container_id()),
        ("docker.io/library/a:1", "sha256:a", "containerd://a0")
    );
    // Times have whole seconds.
    let ended = entry.state.unwrap().terminated.unwrap();
    assert_eq!((ended.started_at.unwrap().seconds, ended.started_at.unwrap().nanos), (Some(1_000), Some(0)));
    assert_eq!(ended.finished_at.unwrap().seconds(), 1_050);
    // The kubelet never sets the signal.
    assert_eq!(ended.signal(), 0);
}

#[test]
fn ended_container_without_times_has_those_of_the_kubelet() {
    // A kubelet 1.37.2 shows 1970-01-01T00:00:00Z for a container that never started. The pod has no start
    // time.
    let view = view().ready("s").sandbox(|s| s.created_at = None).exited("a", "a0", 1).with(|a| {
        (a.created_at, a.started_at, a.finished_at) = (at(-1), at(-1), super::super::UnixNanos::new(0));
    });
    let status = scene(pod().regular("a"), view).derive();
    let ended = status.container_statuses[0].state.as_ref().unwrap().terminated.as_ref().unwrap();
    let epoch = Some(Time { seconds: Some(0), nanos: Some(0) });
    assert_eq!((ended.started_at, ended.finished_at, status.start_time), (epoch, epoch, None));
}

#[test]
fn start_time_is_the_kubelets_or_that_of_the_first_sandbox() {
    let two = || view().stopped("s0").ready("s1");
    let start = |scene: Scene| scene.derive().start_time.map(|time| time.seconds());
    let shown = |seconds| {
        status("Pending")
            .change(move |s| s.start_time = Some(super::super::convert::time_from_seconds(seconds)))
    };
    assert_eq!(start(scene(pod().regular("a"), two())), Some(100));
    assert_eq!(start(scene(pod().regular("a"), view())), None);
    let lives_again = || pod().regular("a").static_pod();
    assert_eq!(start(scene(lives_again(), two())), Some(200));
    assert_eq!(start(scene(lives_again(), view().stopped("s0"))), None);
    assert_eq!(start(scene(pod().regular("a"), two()).previous(shown(50))), Some(50));
    assert_eq!(start(scene(pod().regular("a"), two()).previous(shown(50)).base(shown(40))), Some(40));
}

#[test]
fn shown_qos_class_stays() {
    let shown = |class: &'static str| status("Pending").change(move |s| s.qos_class = Some(class.to_owned()));
    let class = |scene: Scene| scene.derive().qos_class().to_owned();
    assert_eq!(class(scene(pod().regular("a"), view())), "BestEffort");
    assert_eq!(class(scene(pod().regular("a"), view()).previous(shown("Burstable"))), "Burstable");
    assert_eq!(
        class(scene(pod().regular("a"), view()).previous(shown("Burstable")).base(shown("Guaranteed"))),
        "Guaranteed"
    );
}

#[test]
fn resources_come_from_the_spec_unless_the_runtime_reports_others() {
    let spec = [("l.cpu", "500m"), ("l.memory", "64Mi"), ("r.cpu", "100m"), ("r.memory", "32Mi")];
    let actual = |resources: LinuxContainerResources| {
        let runtime = view().ready("s").running("a", "a0").with(|a| a.resources = Some(resources));
        let resources =
            derive_container(&scene(pod().regular("a").resources(&spec), runtime)).resources.unwrap();
        let text = |list: &super::super::ResourceList| {
            list.iter()
                .map(|(name, value)| format!("{name}={}", value.string()))
                .collect::<Vec<_>>()
                .join(",")
        };
        format!("{} {}", text(&resources.limits), text(&resources.requests))
    };
    let same = LinuxContainerResources {
        cpu_period: 100_000,
        cpu_quota: 50_000,
        cpu_shares: 102,
        memory_limit_in_bytes: 64 << 20,
        ..Default::default()
    };
    let as_in_spec = "cpu=500m,memory=64Mi cpu=100m,memory=32Mi";
    // 102 shares are 100m, because the kubelet rounds down.
    assert_eq!(actual(same.clone()), as_in_spec);
    assert_eq!(actual(LinuxContainerResources::default()), as_in_spec, "the runtime reports none");
    let resized = LinuxContainerResources {
        cpu_quota: 100_000,
        cpu_shares: 512,
        memory_limit_in_bytes: 128 << 20,
        ..same
    };
    assert_eq!(actual(resized.clone()), "cpu=1,memory=128Mi cpu=500m,memory=32Mi");
    // An exited container shows the resources of the spec.
    let ended = view().ready("s").exited("a", "a0", 0).with(|a| a.resources = Some(resized.clone()));
    let entry = derive_container(&scene(pod().regular("a").resources(&spec), ended));
    assert_eq!(entry.resources, Some(requirements(&spec)));
    // The allocated resources are the requests in the spec.
    assert_eq!(entry.allocated_resources, requirements(&spec).requests);
    // The kubelet reports neither before the container exists.
    let entry = derive_container(&scene(pod().regular("a").resources(&spec), view().ready("s")));
    assert_eq!((entry.resources, entry.allocated_resources.len()), (None, 0));
    // A spec without limits stays without them.
    let runtime = view().ready("s").running("a", "a0").with(|a| a.resources = Some(resized));
    let entry = derive_container(&scene(pod().regular("a").resources(&[("r.cpu", "1")]), runtime));
    assert!(entry.resources.unwrap().limits.is_empty());
}

#[test]
fn cpu_values_too_small_for_a_cgroup_come_from_the_spec() {
    let minimum = LinuxContainerResources {
        cpu_period: 100_000,
        cpu_quota: 1_000,
        cpu_shares: 2,
        ..Default::default()
    };
    let runtime = view().ready("s").running("a", "a0").with(|a| a.resources = Some(minimum));
    let spec = [("l.cpu", "5m"), ("r.cpu", "1m")];
    let entry = derive_container(&scene(pod().regular("a").resources(&spec), runtime));
    assert_eq!(entry.resources, Some(requirements(&spec)));
}

#[test]
fn user_and_stop_signal_come_from_the_runtime() {
    let user = LinuxContainerUser { uid: 65_534, gid: 65_534, supplemental_groups: vec![7] };
    let runtime = || {
        view().ready("s").running("a", "a0").with(|a| {
            a.user = Some(user.clone());
            a.stop_signal = Some("SIGUSR1".into());
        })
    };
    let entry = derive_container(&scene(pod().regular("a"), runtime()));
    assert_eq!(entry.user.unwrap().linux.unwrap().uid, Some(65_534));
    // Nothing shows that the kubelet reports stop signals.
    assert_eq!(entry.stop_signal, None);
    let named = pod().regular("a").with(|container| {
        container.lifecycle =
            Some(v1::Lifecycle { stop_signal: Some("SIGUSR1".to_owned()), ..Default::default() });
    });
    assert_eq!(derive_container(&scene(named, runtime())).stop_signal.as_deref(), Some("SIGUSR1"));
}

#[test]
fn restarted_container_has_a_stop_signal_if_the_kubelet_reports_them() {
    let runtime = view().ready("s").exited("a", "a0", 7).running("a", "a1");
    let runtime = runtime.with(|a| a.stop_signal = Some("SIGTERM".into()));
    let base = status("Running").running("a", "a0");
    let base = base.change(|s| s.container_statuses[0].stop_signal = Some("SIGTERM".to_owned()));
    let entry = derive_container(&scene(pod().regular("a"), runtime).base(base));
    assert_eq!((entry.container_id(), entry.stop_signal()), ("containerd://a1", "SIGTERM"));
}

#[test]
fn volume_mounts_show_whether_they_are_recursively_read_only() {
    let mounts = |scene: &Scene| -> Vec<String> {
        let entry = derive_container(scene);
        entry
            .volume_mounts
            .iter()
            .map(|m| format!("{} {}", m.mount_path(), m.recursive_read_only()))
            .collect()
    };
    let spec = || pod().regular("a").mount("/rw", false).mount("/ro", true).mount("/rro", true);
    let runtime = || view().ready("s").running("a", "a0").mounted("/ro", false).mounted("/rro", true);
    assert_eq!(mounts(&scene(spec(), runtime())), ["/rw ", "/ro Disabled", "/rro Enabled"]);
    assert_eq!(mounts(&scene(spec(), view())), ["/rw ", "/ro Disabled", "/rro Disabled"]);
    let kept = v1::VolumeMountStatus { mount_path: Some("/as-before".to_owned()), ..Default::default() };
    let shown = status("Running").running("a", "a0").with(|entry| entry.volume_mounts = vec![kept]);
    assert_eq!(mounts(&scene(spec(), runtime()).previous(shown)), ["/as-before "]);
}

#[test]
fn termination_messages_share_a_limit() {
    let long = "ä".repeat(10_000);
    let runtime = |names: &[&str]| {
        names.iter().fold(view().ready("s"), |view, name| {
            view.exited(name, &format!("{name}0"), 1)
                .with(|container| container.message = long.as_str().into())
        })
    };
    let message = |scene: &Scene| {
        let entry = derive_container(scene);
        entry.state.unwrap().terminated.unwrap().message.unwrap().len()
    };
    assert_eq!(message(&scene(pod().regular("a"), runtime(&["a"]))), 12_288);
    let four = pod().regular("a").regular("b").regular("c").init("i").init("j");
    assert_eq!(message(&scene(four, runtime(&["a", "b"]))), 2_456, "a fifth, cut between two characters");
}

/// If a field were missing, the kubelet's status would differ and cause a second event.
#[test]
fn empty_fields_are_present_as_in_the_kubelets_status() {
    let view = view().ready("s").exited("a", "a0", 1).running("a", "a1");
    let status = scene(pod().generation(0).regular("a").mount("/data", false), view).derive();
    let empty = Some(String::new());
    let ready = status.conditions.iter().find(|condition| condition.r#type() == "Ready").unwrap();
    assert_eq!(ready.last_probe_time, Some(Time::default()));
    assert_eq!(ready.last_transition_time.unwrap().nanos, Some(0));
    assert_eq!((&ready.reason, &ready.message, ready.observed_generation), (&empty, &empty, Some(0)));
    for text in [&status.message, &status.reason, &status.nominated_node_name, &status.resize] {
        assert_eq!(*text, empty);
    }
    let entry = &status.container_statuses[0];
    assert_eq!(entry.volume_mounts[0].read_only, Some(false));
    let ended = entry.last_state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!((ended.signal, &ended.message), (Some(0), &empty));
    assert_eq!(entry.state.as_ref().unwrap().running.unwrap().started_at.unwrap().nanos, Some(0));
}

#[test]
fn empty_fields_that_an_older_kubelet_lacks_are_absent() {
    let base = status("Running").running("a", "a0").ready();
    let mut scene = scene(pod().regular("a"), view().ready("s").exited("a", "a0", 1)).base(base);
    for generation in [None, Some(0)] {
        scene.base.as_mut().unwrap().observed_generation = generation;
        let status = scene.derive();
        assert_eq!(status.observed_generation, generation);
        assert!(status.conditions.iter().all(|condition| condition.observed_generation == generation));
    }
}
