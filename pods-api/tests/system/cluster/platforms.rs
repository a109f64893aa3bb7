//! The manifests in `deploy/kubernetes` in a cluster that differs from that of the other tests.

use std::fs;

use pods_api_testnode::programs::OLDEST_VERSION;
use pods_api_testnode::{Image, NODE_NAME, Options, TestNode, Version, architecture};
use serde_json::{Value, json};

use super::agent::{KUBECTL_TIMEOUT, lines};
use super::deployed::{self, apply, expect_checks};
use super::served::{KUBELET_SOCKET, TIMEOUT};
use crate::harness::{BINARY, eventually, succeed};

const IMAGE: &str = "localhost/both:1";

#[test]
fn manifests_work_with_the_oldest_kubernetes_private_mounts_and_other_kinds_of_nodes() {
    let Some(node) = super::start(Options { version: Version::Oldest, ..Options::default() }) else { return };
    let versions = node.kubectl(&["get", "nodes", "--output=jsonpath={..kubeletVersion}"]).unwrap();
    assert!(versions.starts_with(&format!("v{OLDEST_VERSION}")), "{versions}");
    deployed::load_image(&node);
    node.install(BINARY.as_ref()).unwrap();
    // As on a node without systemd.
    succeed(node.command("mount").unwrap().args(["--make-private", "/sys/fs/bpf"]));
    // The runtime of k0s, which the server prefers to that at the usual path.
    fs::hard_link(node.path("/run/containerd/containerd.sock"), node.path("/run/k0s/containerd.sock"))
        .unwrap();
    add_node(&node, "windows", &json!({"kubernetes.io/os": "windows"}));
    add_node(
        &node,
        "fargate",
        &json!({"kubernetes.io/os": "linux", "eks.amazonaws.com/compute-type": "fargate"}),
    );
    add_node(&node, "virtual", &json!({"kubernetes.io/os": "linux", "type": "virtual-kubelet"}));

    apply(&node, "--filename", "kubernetes");
    let nodes = node.kubectl(&["get", "pods", "--namespace=kube-system", "--output=jsonpath={..nodeName}"]);
    assert_eq!(nodes.unwrap(), NODE_NAME);
    expect_checks(&node, &["source/apiserver ok: ", "source/manifest ok: ", "source/cri ok: ", "ebpf ok: "]);
    let log = deployed::log(&node);
    assert!(log.contains("/run/k0s/containerd.sock"), "{log}");
    succeed(node.command("test").unwrap().args(["-d", "/sys/fs/bpf/pods-api"]));
    deployed::expect_token_reviews(&node);

    load_image_for_two_architectures(&node);
    let placement = json!({"spec": {"nodeName": NODE_NAME}}).to_string();
    node.kubectl(&["run", "both", "--image", IMAGE, "--overrides", &placement]).unwrap();
    node.kubectl(&["wait", "--for=condition=Ready", "pod/both", KUBECTL_TIMEOUT]).unwrap();

    // This kubelet has no Pods API, so the server also serves the kubelet's path.
    let get = ["get", "pods", "--all-namespaces", "--output=name"];
    let expected = lines(&node.kubectl(&get).unwrap());
    eventually("both pods at the kubelet's path", TIMEOUT, || {
        let output = node.command("pods-api").unwrap().args(get).args(["--socket", KUBELET_SOCKET]).output();
        (lines(&String::from_utf8(output.unwrap().stdout).unwrap()) == expected).then_some(())
    });
}

/// Creates the object of a node that has no kubelet.
fn add_node(node: &TestNode, name: &str, labels: &Value) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}});
    serde_json::to_writer(&file, &object).unwrap();
    node.kubectl(&["create", "--filename", file.path().to_str().unwrap()]).unwrap();
}

/// Loads an archive whose first image is for another architecture, and has no program.
fn load_image_for_two_architectures(node: &TestNode) {
    let command = ["/bin/busybox", "sleep", "infinity"];
    let other = if architecture() == "amd64" { "arm64" } else { "amd64" };
    let mut native = Image::new(IMAGE, &command);
    native.program(command[0].as_ref(), command[0].as_ref()).unwrap();
    let archive = tempfile::NamedTempFile::new().unwrap();
    Image::write_all(vec![Image::new(IMAGE, &command).for_architecture(other), native], archive.path())
        .unwrap();
    node.import_image(archive.path()).unwrap();
}
