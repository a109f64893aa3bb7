//! Being early costs no step back, also if the kubelet has no Pods API, or the runtime is cri-dockerd.

use super::super::testing::*;
use super::super::{StatusInputs, derive};
use crate::pod::BaseOrigin;

#[test]
fn pod_that_the_kubelet_never_saw_running_does_not_become_pending_again() {
    let ended = |phase| status(phase).terminated("a", "a0", 0, "Completed");
    let job =
        scene(pod().regular("a").policy("Never"), view().ready("s").ips(&["10.0.0.7"]).exited("a", "a0", 0))
            .newer_base(ended("Pending").pod_ips(&["10.0.0.7"]))
            .previous(ended("Running"));
    let origin = BaseOrigin::ApiServer;
    let phase =
        |is_running_reported| derive(&StatusInputs { is_running_reported, origin, ..job.inputs() }).phase;
    assert_eq!([false, true].map(|it| phase(it).unwrap()), ["Running", "Pending"]);
}

#[test]
fn static_pod_that_ends_is_not_pending_because_its_mirror_is_new() {
    let ended = |phase| status(phase).terminated("a", "a0", 0, "Completed").pod_ips(&["10.0.0.7"]);
    let runtime = view().ready("s").ips(&["10.0.0.7"]).exited("a", "a0", 0);
    let job = scene(pod().regular("a").policy("Never").static_pod(), runtime)
        .newer_base(ended("Pending"))
        .previous(ended("Running"));
    assert_eq!(derive(&StatusInputs { origin: BaseOrigin::ApiServer, ..job.inputs() }).phase(), "Running");
}

#[test]
fn fields_that_only_some_kubelets_have_wait_for_the_report() {
    let spec = pod().regular("a").resources(&[("requests.cpu", "1")]).mount("/data", true);
    let runtime = view().ready("s").running("a", "a0").with(|it| it.user = Some(Default::default()));
    let shown = |scene: &Scene| {
        let it = scene.derive().container_statuses.remove(0);
        [
            it.resources.is_some(),
            !it.allocated_resources.is_empty(),
            it.user.is_some(),
            !it.volume_mounts.is_empty(),
        ]
    };
    let alone = scene(spec, runtime);
    assert_eq!(shown(&alone), [true; 4]);
    let with_pods_api = alone.base(status("Pending").waiting("a", "", "ContainerCreating"));
    assert_eq!(shown(&with_pods_api), [true, true, true, false]);
    assert_eq!(shown(&Scene { origin: BaseOrigin::ApiServer, ..with_pods_api }), [false; 4]);
}

#[test]
fn ready_sandbox_without_addresses_takes_nothing_back() {
    const SANDBOX: &str = "PodReadyToStartContainers";
    let running =
        || status("Running").running("a", "a0").pod_ips(&["10.0.0.7"]).condition(SANDBOX, "True", 1);
    let runtime = view().ready("s").ips(&[]).exited("a", "a0", 0);
    let shown = scene(pod().regular("a"), runtime).base(running()).previous(running()).derive();
    assert_eq!((ips(&shown), &*condition(&shown, SANDBOX)), (vec!["10.0.0.7"], "True"));
}

/// containerd 1.6 has no event for the end of a sandbox.
#[test]
fn exit_does_not_take_back_the_reported_end_of_its_sandbox() {
    const SANDBOX: &str = "PodReadyToStartContainers";
    let reported = || status("Running").running("a", "a0").condition(SANDBOX, "False", 1);
    let runtime = view().ready("s").exited("a", "a0", 0);
    let shown = scene(pod().regular("a"), runtime).base(reported()).previous(reported()).derive();
    assert_eq!(condition(&shown, SANDBOX), "False");

    let late = status("Running").running("a", "a0").condition(SANDBOX, "True", 1);
    let ended = status("Running").terminated("a", "a0", 0, "Completed").condition(SANDBOX, "False", 2);
    let removed = scene(pod().regular("a"), view().stopped("s")).newer_base(late).previous(ended).derive();
    assert_eq!(condition(&removed, SANDBOX), "False");
}

/// Kubernetes 1.29 does not count a container whose start has failed.
#[test]
fn pod_stays_initialized_if_the_kubelet_has_never_seen_that() {
    let with =
        |value| status("Running").terminated("a", "a0", 128, "StartError").condition("Initialized", value, 1);
    let runtime = view().ready("s").exited("a", "a0", 128);
    let shown = scene(pod().regular("a"), runtime).base(with("False")).previous(with("True")).derive();
    assert_eq!(condition(&shown, "Initialized"), "True");
}
