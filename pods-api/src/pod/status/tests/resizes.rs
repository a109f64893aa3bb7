//! The resources of a container whose spec asks for other ones than the kubelet has granted.

use pods_api_proto::runtime::v1::LinuxContainerResources;

use super::super::testing::*;
use super::super::{ResourceList, v1};

fn wants_more() -> PodBuilder {
    pod().regular("a").resources(&[("r.memory", "1Gi"), ("l.memory", "2Gi")])
}

fn with_granted(status: StatusBuilder) -> StatusBuilder {
    let granted = requirements(&[("r.memory", "32Mi"), ("l.memory", "64Mi")]);
    status.with(|entry| {
        (entry.allocated_resources, entry.resources) = (granted.requests.clone(), Some(granted));
    })
}

/// The allocated memory, the request and the limit.
fn memory(status: &v1::PodStatus) -> String {
    let entry = &status.container_statuses[0];
    let resources = entry.resources.clone().unwrap_or_default();
    let amount = |list: &ResourceList| list.get("memory").map_or("-", |amount| amount.string()).to_owned();
    [&entry.allocated_resources, &resources.requests, &resources.limits].map(amount).join(" ")
}

#[test]
fn resize_is_shown_only_when_the_kubelet_has_granted_it() {
    let running = || status("Running").running("a", "a0");
    let creating = || status("Pending").waiting("a", "", "ContainerCreating");
    let exited = || view().ready("s").exited("a", "a0", 1);
    let started = || view().ready("s").running("a", "a0");
    let limit = LinuxContainerResources { memory_limit_in_bytes: 2 << 30, ..Default::default() };
    check(
        &[
            ("it has exited", scene(wants_more(), exited()).base(with_granted(running())), "32Mi 32Mi 64Mi"),
            (
                "it has restarted",
                scene(wants_more(), exited().running("a", "a1")).base(with_granted(running())),
                "32Mi 32Mi 64Mi",
            ),
            (
                "the runtime shows that the new container has another limit",
                scene(wants_more(), exited().running("a", "a1").with(|a| a.resources = Some(limit)))
                    .base(with_granted(running())),
                "32Mi 32Mi 2Gi",
            ),
            (
                "only the last status has the resources",
                scene(wants_more(), exited()).base(creating()).previous(with_granted(running())),
                "32Mi 32Mi 64Mi",
            ),
            ("the kubelet reports no resources", scene(wants_more(), exited()).base(running()), "- - -"),
            (
                "the resize has been pending since before the start",
                scene(wants_more(), started()).base(creating().condition("PodResizePending", "True", 5)),
                "- - -",
            ),
            ("there is no resize", scene(wants_more(), started()).base(creating()), "1Gi 1Gi 2Gi"),
            ("there is no kubelet", scene(wants_more(), started()), "1Gi 1Gi 2Gi"),
        ],
        memory,
    );
}
