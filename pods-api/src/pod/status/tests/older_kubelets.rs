//! Being early costs no step back, also if the kubelet has no Pods API, or the runtime is cri-dockerd.

use super::super::testing::*;
use crate::pod::BaseOrigin;

#[test]
fn job_that_the_kubelet_never_saw_running_does_not_become_pending_again() {
    let ended = |phase| status(phase).terminated("a", "a0", 0, "Completed");
    let job =
        scene(pod().regular("a").policy("Never"), view().ready("s").ips(&["10.0.0.7"]).exited("a", "a0", 0))
            .newer_base(ended("Pending").pod_ips(&["10.0.0.7"]))
            .previous(ended("Running"));
    assert_eq!(Scene { origin: BaseOrigin::ApiServer, ..job }.derive().phase(), "Running");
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
