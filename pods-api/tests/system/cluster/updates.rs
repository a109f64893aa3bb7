//! Updates of the DaemonSet while clients watch, each to another seccomp profile.

use std::collections::BTreeSet;
use std::fs;

use pods_api_testnode::{Options, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use super::deployed::{self, apply, expect_checks, wait_until_ready};
use super::events::list_pods;
use super::follower::Follower;
use super::served::{SOCKET, TIMEOUT};
use crate::harness::eventually;

#[test]
fn clients_have_the_right_pods_after_updates_and_with_any_seccomp_profile() {
    let Some(node) = super::start(Options::default()) else { return };
    deployed::load_image(&node);
    node.kubectl(&["create", "deployment", "web", "--image", TEST_IMAGE, "--replicas=2"]).unwrap();
    apply(&node, "--filename", "kubernetes");
    let clients: Vec<_> = (0..4).map(|_| Follower::start(&node.path(SOCKET))).collect();
    expect_same_pods("before the update", &node, &clients, 1);
    expect_checks(
        &node,
        &["ebpf ok: attached", "transport ok: io_uring;", "seccomp ok: the server's own filter\n"],
    );

    node.kubectl(&["scale", "deployment/web", "--replicas=3"]).unwrap();
    set_profile(&node, &json!({"type": "RuntimeDefault"}));
    expect_same_pods("after the update", &node, &clients, 2);
    expect_checks(&node, &["ebpf ok: attached", "seccomp ok: the server's own filter, and "]);
    super::seccomp::expect_no_more_than_the_default(&node);

    // Many container runtimes refuse io_uring, and some refuse bpf.
    let refused = json!({"action": "SCMP_ACT_ERRNO", "names": ["bpf", "io_uring_setup"]});
    let refusing = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refused]});
    fs::create_dir_all(node.path("/var/lib/kubelet/seccomp")).unwrap();
    fs::write(node.path("/var/lib/kubelet/seccomp/refusing.json"), refusing.to_string()).unwrap();
    set_profile(&node, &json!({"type": "Localhost", "localhostProfile": "refusing.json"}));
    node.kubectl(&["scale", "deployment/web", "--replicas=1"]).unwrap();
    expect_same_pods("without io_uring and bpf", &node, &clients, 3);
    let log = deployed::log(&node);
    for advice in [
        "allow io_uring_setup, io_uring_enter and io_uring_register in the container's seccomp profile",
        "bpf(2) fails with EPERM although the capabilities are present: allow it in the seccomp profile",
    ] {
        assert_eq!(log.lines().filter(|line| line.contains(advice)).count(), 1, "{advice}:\n{log}");
    }
    assert!(!log.lines().any(|line| line.contains("WARN") && line.contains("io_uring")), "{log}");
}

fn set_profile(node: &TestNode, profile: &Value) {
    let path = "/spec/template/spec/containers/0/securityContext/seccompProfile";
    let patch = format!("--patch={}", json!([{"op": "add", "path": path, "value": profile}]));
    node.kubectl(&["patch", "--namespace=kube-system", "daemonset/pods-api", "--type=json", &patch]).unwrap();
    wait_until_ready(node);
}

/// Waits until all clients have the pods that the API server has, as the server lists them now. Each client
/// must have read all pods this many times: once from each server.
#[track_caller]
fn expect_same_pods(stage: &str, node: &TestNode, clients: &[Follower], syncs: usize) {
    eventually(&format!("{stage}: all clients to have the right pods"), TIMEOUT, || {
        let columns = "--output=custom-columns=:metadata.namespace,:metadata.name";
        let names = node.kubectl(&["get", "pods", "--all-namespaces", "--no-headers", columns]).unwrap();
        let expected: BTreeSet<_> =
            names.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join("/")).collect();
        let listed = list_pods(&node.path(SOCKET)).ok()?;
        let listed_names: BTreeSet<_> = listed.iter().map(|pod| pod.name.clone()).collect();
        let are_current = clients.iter().all(|client| client.syncs() >= syncs && client.pods() == listed);
        (listed_names == expected && are_current).then_some(())
    });
}
