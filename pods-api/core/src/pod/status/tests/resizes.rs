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
                "1Gi 1Gi 2Gi",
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

#[test]
fn size_of_a_new_container_is_whole_from_one_source() {
    let with_limit = |view: RuntimeView, mebibytes: i64| {
        let limit = LinuxContainerResources { memory_limit_in_bytes: mebibytes << 20, ..Default::default() };
        view.with(|container| container.resources = Some(limit))
    };
    let exited = || view().ready("s").exited("a", "a0", 137);
    let restarted = |limit| with_limit(exited().running("a", "a1"), limit);
    let wants = |request, limit| pod().regular("a").resources(&[("r.memory", request), ("l.memory", limit)]);
    let wants_less = || wants("16Mi", "16Mi");
    let report = || with_granted(status("Running").running("a", "a0"));
    let allocated = |amount| {
        report().with(|entry| entry.allocated_resources = requirements(&[("r.memory", amount)]).requests)
    };
    let shown = || with_granted(status("Running").running("a", "a1").restarts(1));
    let cases = [
        ("it has the new size", scene(wants_less(), restarted(16)).base(report()), "16Mi 16Mi 16Mi"),
        (
            "it has the new size, and has not started",
            scene(wants_less(), with_limit(exited().created("a", "a1"), 16)).base(report()),
            "16Mi 16Mi 16Mi",
        ),
        (
            "it has the new size, and has exited",
            scene(wants_less(), with_limit(exited().exited("a", "a1", 1), 16)).base(report()),
            "16Mi 16Mi 16Mi",
        ),
        (
            "it has crashed before the resize",
            scene(wants_less(), restarted(64)).base(report()),
            "32Mi 32Mi 64Mi",
        ),
        (
            "it has a size between two resizes, so the last report stays",
            scene(wants_less(), restarted(24)).base(report()),
            "32Mi 32Mi 64Mi",
        ),
        (
            "only the request has changed, which the runtime does not show",
            scene(wants("8Mi", "64Mi"), restarted(64)).base(allocated("8Mi")),
            "8Mi 8Mi 64Mi",
        ),
        (
            "the kubelet has not granted that request",
            scene(wants("8Mi", "64Mi"), restarted(64)).base(report()),
            "32Mi 32Mi 64Mi",
        ),
        (
            "it was resized in place to an unknown size",
            scene(wants_less(), restarted(24)).base(report()).previous(shown()),
            "32Mi 32Mi 64Mi",
        ),
        (
            "the kubelet has reported this container, and the runtime's values are older",
            scene(wants_less(), with_limit(exited(), 16)).base(report()),
            "32Mi 32Mi 64Mi",
        ),
        (
            "the first container was created before the resize",
            scene(wants_less(), with_limit(view().ready("s").running("a", "a0"), 64))
                .base(status("Pending").waiting("a", "", "ContainerCreating")),
            "- - -",
        ),
    ];
    check(&cases, memory);
}

/// The requests and the limits.
fn amounts(status: &v1::PodStatus) -> String {
    let resources = status.container_statuses[0].resources.clone().unwrap_or_default();
    let lists = [("r", resources.requests), ("l", resources.limits)];
    let amounts = lists.iter().flat_map(|(kind, list)| {
        list.iter().map(move |(name, amount)| format!("{kind}.{name}={}", amount.string()))
    });
    amounts.collect::<Vec<_>>().join(" ")
}

#[test]
fn size_is_compared_as_the_kubelet_converts_it() {
    let runtime = |cpu_shares, cpu_quota, memory_limit_in_bytes| LinuxContainerResources {
        cpu_shares,
        cpu_quota,
        cpu_period: 100_000,
        memory_limit_in_bytes,
        ..Default::default()
    };
    // The container is resized, and restarts. The last report fits none of the runtime's values.
    let resized = |pod: PodBuilder, actual: LinuxContainerResources| {
        let restarted = view().ready("s").exited("a", "a0", 137).running("a", "a1");
        let old = requirements(&[("r.cpu", "7"), ("l.cpu", "7"), ("l.memory", "7")]);
        let report = status("Running").running("a", "a0").with(|entry| entry.resources = Some(old));
        scene(pod, restarted.with(|container| container.resources = Some(actual))).base(report)
    };
    let wants = |amounts| pod().regular("a").resources(amounts);
    let in_limited_pod =
        |amounts| wants(amounts).pod_resources(&[("l.cpu", "2"), ("l.memory", "1288490188800m")]);
    let cases = [
        (
            "the limit is no whole number of bytes",
            resized(wants(&[("l.memory", "107374182400m")]), runtime(2, 0, 107_374_183)),
            "l.memory=107374183",
        ),
        (
            "the amounts are no whole number of millicores",
            resized(wants(&[("r.cpu", "100500u"), ("l.cpu", "200500u")]), runtime(103, 20_100, 0)),
            "r.cpu=101m l.cpu=201m",
        ),
        (
            "the amounts are too small for a cgroup",
            resized(wants(&[("r.cpu", "1m"), ("l.cpu", "5m")]), runtime(2, 1_000, 0)),
            "r.cpu=1m l.cpu=5m",
        ),
        (
            "the request is too large for a cgroup",
            resized(wants(&[("r.cpu", "300")]), runtime(262_144, 0, 0)),
            "r.cpu=256",
        ),
        (
            "the pod has the memory limit",
            resized(
                in_limited_pod(&[("r.cpu", "1"), ("l.cpu", "1")]),
                runtime(1_024, 100_000, 1_288_490_189),
            ),
            "r.cpu=1 l.cpu=1 l.memory=1288490189",
        ),
        (
            "the pod has the CPU limit, which is also the request",
            resized(
                in_limited_pod(&[("r.memory", "1Mi"), ("l.memory", "1Mi")]),
                runtime(2_048, 200_000, 1 << 20),
            ),
            "r.cpu=2 r.memory=1Mi l.cpu=2 l.memory=1Mi",
        ),
    ];
    check(&cases, amounts);
}
