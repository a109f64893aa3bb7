//! The test node itself: it runs pods beside another node, and its removal is complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE, TestNode};

use super::served::TIMEOUT;
use crate::harness::eventually;

#[test]
fn node_runs_pods_and_is_removed_completely() {
    let Some(mut node) = super::start(Options::default()) else { return };
    let runtime = node.kubectl(&["get", "nodes", "--output=jsonpath={..containerRuntimeVersion}"]).unwrap();
    assert!(runtime.starts_with("containerd://2."), "{runtime}");

    // The kubelet and the janitor of each node must leave the other one alone.
    let neighbour = TestNode::start().unwrap();
    fs::write(neighbour.path("/etc/kubernetes/manifests/proxy.yaml"), super::PROXY).unwrap();

    let image = format!("--image={TEST_IMAGE}");
    node.kubectl(&["create", "deployment", "web", &image, "--replicas=2"]).unwrap();
    eventually("both pods of the deployment to run", TIMEOUT, || {
        (running(&node, "default").len() == 2).then_some(())
    });

    fs::write(node.path("/etc/kubernetes/manifests/proxy.yaml"), super::PROXY).unwrap();
    for node in [&node, &neighbour] {
        eventually("the static pod's mirror to run", TIMEOUT, || {
            running(node, "kube-system").contains(&format!("proxy-{NODE_NAME}")).then_some(())
        });
    }

    node.stop_component(Component::ApiServer);
    assert!(node.kubectl(&["get", "pods"]).is_err(), "the API server must not answer after its stop");
    node.start_component(Component::ApiServer).unwrap();
    assert_eq!(running(&node, "default").len(), 2, "pods survive a restart of the API server");

    let state = node.path("/");
    assert!(!processes_on_node(&state).is_empty(), "the node's processes are found by their mounts");
    let name = state.parent().unwrap().file_name().unwrap();
    let cgroups = cgroups(&[Path::new(name), node.cgroup_root().strip_prefix("/").unwrap()]);
    assert!(cgroups.iter().any(|cgroup| cgroup.join("kubepods").exists()), "the node has cgroups");
    let _lock = node.remove();
    assert_eq!(processes_on_node(&state), BTreeSet::new(), "processes are left");
    let devices = ["node0", "pods0"].map(|name| Path::new("/sys/class/net").join(name));
    for path in devices.iter().chain([&state]).chain(&cgroups) {
        assert!(!path.exists(), "{} is left", path.display());
    }

    let proxy = format!("proxy-{NODE_NAME}");
    neighbour.kubectl(&["exec", "--namespace=kube-system", &proxy, "--", "true"]).unwrap();
    let restarts = neighbour.kubectl(&["get", "pods", "-A", "--output=jsonpath={..restartCount}"]);
    assert_eq!(restarts.unwrap(), "0", "the only pod of the other node still has its first container");
}

/// The names of the running pods in a namespace.
fn running(node: &TestNode, namespace: &str) -> BTreeSet<String> {
    let columns = "--output=custom-columns=:metadata.name";
    let selector = "--field-selector=status.phase=Running";
    let names = node.kubectl(&["get", "pods", "--namespace", namespace, "--no-headers", columns, selector]);
    names.unwrap().split_whitespace().map(str::to_owned).collect()
}

/// The processes of the node and of its containers: each has mounts that lead to the node's files.
fn processes_on_node(state: &Path) -> BTreeSet<String> {
    let state = state.to_str().unwrap();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let has_mounts = |process: &fs::DirEntry| {
        fs::read_to_string(process.path().join("mountinfo")).is_ok_and(|mounts| mounts.contains(state))
    };
    processes.filter(has_mounts).map(|process| process.file_name().into_string().unwrap()).collect()
}

/// The cgroups with these names, in every hierarchy.
fn cgroups(names: &[&Path]) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    hierarchies
        .chain([root.to_owned()])
        .flat_map(|hierarchy| names.iter().map(move |name| hierarchy.join(name)))
        .filter(|cgroup| cgroup.exists())
        .collect()
}
