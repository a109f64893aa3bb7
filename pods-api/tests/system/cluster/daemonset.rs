//! The manifests in `deploy/kubernetes`, applied unchanged, and agents in pods as clients of the server.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use pods_api_testnode::{Component, Options, TEST_IMAGE, TestNode};

use super::agent::{self, Agent, KUBECTL_TIMEOUT, lines};
use super::deployed::{self, apply, expect_checks};
use super::served::TIMEOUT;
use crate::harness::{BINARY, eventually, succeed};

const SOCKETS: &str = "/run/pods-api";

#[test]
fn daemonset_serves_every_pod_to_the_agents_that_its_rules_admit() {
    let Some(mut node) = super::start(Options::default()) else { return };
    deployed::load_image(&node);
    agent::load_image(&node);
    fs::write(node.path("/etc/kubernetes/manifests/proxy.yaml"), super::PROXY).unwrap();
    node.kubectl(&["create", "deployment", "web", "--image", TEST_IMAGE, "--replicas=2"]).unwrap();

    apply(&node, "--filename", "kubernetes");
    let sources = ["source/apiserver ok: ", "source/manifest ok: ", "source/cri ok: "];
    expect_checks(&node, &[&sources[..], &["kernel ok: ", "ebpf ok: ", "transport ok: "]].concat());
    deployed::expect_token_reviews(&node);
    deployed::expect_sends_without_copy(&node);

    // The default address, which the image sets, needs no socket.
    let version = "exec --namespace=kube-system daemonset/pods-api -- pods-api version --socket=/missing";
    assert!(node.kubectl(&version.split(' ').collect::<Vec<_>>()).unwrap().contains("\nserver "));

    // The default rule admits root on the node, but not in a pod.
    node.install(BINARY.as_ref()).unwrap();
    eventually("the server to have all four pods that the API server has", TIMEOUT, || {
        let get = ["get", "pods", "--all-namespaces", "--output=name"];
        let served = lines(&succeed(node.command("pods-api").unwrap().args(get)));
        (served.len() == 4 && served == pods(&node, "--all-namespaces")).then_some(())
    });
    let agent = |namespace, name| Agent { node: &node, namespace, name, uid: 0, host_network: false };
    let refusal = agent("default", "root").start_and_list().into_iter().collect::<String>();
    assert!(refusal.contains("the service account default/root has no entry"), "{refusal}");

    let check =
        "exec --namespace=kube-system daemonset/pods-api -- pods-api serve --check --socket-group=adm";
    let error = node.kubectl(&check.split(' ').collect::<Vec<_>>()).unwrap_err().to_string();
    assert!(error.contains("give its number"), "{error}");

    // Rules about pods can replace the rule for root. Then other users can get permission for the socket.
    let rules = "serviceaccount=monitoring/exporter,namespaces=monitoring;namespace=mesh,namespaces=default";
    let variables = [format!("PODS_API_ALLOW={rules}"), "PODS_API_SOCKET_MODE=0666".to_owned()];
    let set = ["set", "env", "--namespace=kube-system", "daemonset/pods-api", &variables[0], &variables[1]];
    let listeners = ["PODS_API_KUBERNETES_LISTEN=$(HOST_IP):10270", "PODS_API_ADMIN=0.0.0.0:9477"];
    node.kubectl(&[&set[..], &listeners, &["PODS_API_SOCKET_GROUP=990"]].concat()).unwrap();
    // An upgrade keeps these variables. Only a listener on all addresses answers at 127.0.0.2.
    apply(&node, "--filename", "kubernetes");
    succeed(node.command("curl").unwrap().args([
        "--fail",
        "--noproxy",
        "*",
        "http://127.0.0.2:9477/metrics",
    ]));
    assert_eq!(node.path(SOCKETS).join("pods-api.sock").metadata().unwrap().gid(), 990);
    for namespace in ["monitoring", "mesh"] {
        node.kubectl(&["create", "namespace", namespace]).unwrap();
    }
    let refusal = agent("monitoring", "other").start_and_list().into_iter().collect::<String>();
    assert!(refusal.contains("the service account monitoring/other has no entry"), "{refusal}");
    assert_eq!(agent("monitoring", "exporter").start_and_list(), pods(&node, "--namespace=monitoring"));
    let proxy = Agent { uid: 1000, host_network: true, ..agent("mesh", "proxy") };
    assert_eq!(proxy.start_and_list(), pods(&node, "--namespace=default"));

    // The directories stay, because agents have them mounted. No socket is left, so that the next server can
    // start. With `--cascade=foreground`, kubectl returns after the pod has ended.
    let manifests = deployed::path("kubernetes");
    let manifests = manifests.to_str().unwrap();
    node.kubectl(&["delete", "--cascade=foreground", "--filename", manifests, KUBECTL_TIMEOUT]).unwrap();
    let left: Vec<_> = fs::read_dir(node.path(SOCKETS)).unwrap().map(|file| file.unwrap().path()).collect();
    assert_eq!(left, [node.path(SOCKETS).join("agent")]);
    node.start_component(Component::PodsApi).unwrap();
}

/// The names of pods at the API server, as `--output=name` prints them.
fn pods(node: &TestNode, scope: &str) -> BTreeSet<String> {
    lines(&node.kubectl(&["get", "pods", scope, "--output=name"]).unwrap())
}
