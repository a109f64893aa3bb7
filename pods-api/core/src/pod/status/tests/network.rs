//! Addresses.

use super::super::testing::*;

#[test]
fn addresses_come_from_the_active_sandbox() {
    let a = || pod().regular("a");
    check(
        &[
            ("ready sandbox", scene(a(), view().ready("s")), "10.0.0.1"),
            ("the newest of two", scene(a(), view().stopped("s0").ready("s1")), "10.0.0.2"),
            (
                "the newest is stopped: the older one's do not count",
                scene(a(), view().ready("s0").stopped("s1")),
                "",
            ),
            ("an invalid address drops them all", scene(a(), view().ready("s").ips(&[])), ""),
            ("IPv4 first", scene(a(), view().ready("s").ips(&["fd00::2", "10.0.0.9"])), "10.0.0.9 fd00::2"),
            (
                "the family of the node's first address first",
                scene(a(), view().ready("s").ips(&["10.0.0.9", "fd00::2"]))
                    .node_ips(&["fd00::1", "192.0.2.1"]),
                "fd00::2 10.0.0.9",
            ),
            (
                "the kubelet has another order",
                scene(a(), view().ready("s").ips(&["10.0.0.9", "fd00::2"]))
                    .base(status("Running").host_ips(&["fd00::1"]).pod_ips(&["10.0.0.9", "fd00::2"])),
                "10.0.0.9 fd00::2",
            ),
            ("one per family", scene(a(), view().ready("s").ips(&["10.0.0.8", "10.0.0.9"])), "10.0.0.8"),
            ("canonical notation", scene(a(), view().ready("s").ips(&["fd00:0:0::0:0002"])), "fd00::2"),
            (
                "a pod that has ended keeps its address",
                scene(a(), view().stopped("s")).previous(status("Running").pod_ips(&["10.0.0.7"])),
                "10.0.0.7",
            ),
            (
                "a pod without a ready sandbox keeps its address",
                scene(a(), view().stopped("s0").stopped("s1")).base(status("Running").pod_ips(&["10.0.0.7"])),
                "10.0.0.7",
            ),
            (
                "a new sandbox, which the kubelet has not reported yet",
                scene(a(), view().stopped("s0").ready("s1").running("a", "a0"))
                    .base(status("Running").running("a", "a0").pod_ips(&["10.0.0.1"])),
                "10.0.0.2",
            ),
            (
                "host network, unknown node addresses",
                scene(a().host_network(), view().ready("s").ips(&[])),
                "",
            ),
            (
                "host network",
                scene(a().host_network(), view().ready("s")).node_ips(&["192.0.2.1"]),
                "192.0.2.1",
            ),
            (
                "host network, two families",
                scene(a().host_network(), view()).node_ips(&["192.0.2.1", "2001:db8::1"]),
                "192.0.2.1 2001:db8::1",
            ),
            (
                "host network, two addresses of one family",
                scene(a().host_network(), view()).node_ips(&["192.0.2.1", "192.0.2.2"]),
                "192.0.2.1",
            ),
            (
                "host network, node address from the kubelet",
                scene(a().host_network(), view().ready("s").ips(&[]))
                    .base(status("Pending").host_ips(&["192.0.2.5"])),
                "192.0.2.5",
            ),
        ],
        |status| ips(status).join(" "),
    );
}

#[test]
fn node_addresses_are_shown_if_they_are_known() {
    let status = scene(pod().regular("a"), view()).node_ips(&["192.0.2.1", "2001:db8::1"]).derive();
    assert_eq!((status.host_ip(), status.host_i_ps.len()), ("192.0.2.1", 2));
    let status = scene(pod().regular("a"), view()).derive();
    assert_eq!((status.host_ip(), status.host_i_ps.len()), ("", 0));
}
