//! Updates of the DaemonSet while clients watch, and the seccomp profile in `deploy/seccomp`.

use std::collections::BTreeSet;
use std::fs;

use pods_api_testnode::{Options, TEST_IMAGE, TestNode};
use serde_json::json;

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

    node.kubectl(&["scale", "deployment/web", "--replicas=3"]).unwrap();
    apply(&node, "--kustomize", "seccomp");
    expect_same_pods("after the update", &node, &clients, 2);
    expect_checks(&node, &["ebpf ok: attached", "transport ok: io_uring;"]);

    // Many container runtimes refuse io_uring, and some refuse bpf.
    let mut refusing = fs::read_to_string(deployed::path("seccomp/pods-api.json")).unwrap();
    for call in ["bpf", "io_uring_enter", "io_uring_register", "io_uring_setup"] {
        let allowed = format!("\"{call}\",");
        assert!(refusing.contains(&allowed), "the profile allows {call}");
        refusing = refusing.replace(&allowed, "");
    }
    fs::write(node.path("/var/lib/kubelet/seccomp/refusing.json"), refusing).unwrap();
    let path = "/spec/template/spec/containers/0/securityContext/seccompProfile/localhostProfile";
    let patch = format!("--patch={}", json!([{"op": "replace", "path": path, "value": "refusing.json"}]));
    node.kubectl(&["patch", "--namespace=kube-system", "daemonset/pods-api", "--type=json", &patch]).unwrap();
    wait_until_ready(&node);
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
