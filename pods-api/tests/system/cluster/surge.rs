//! An upgrade of the chart with a surge, while clients call and watch.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::thread;

use pods_api_testnode::{Component, TEST_IMAGE, TestNode};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};

use super::deployed;
use super::helm::{WAIT, helm};
use super::served::TIMEOUT;
use crate::chart;
use crate::harness::eventually;
use crate::support::handover::load::{Addresses, LIMITS, Load, Versions};

/// Installs or upgrades the chart, with every listener and these flags of the server. `wait` has flags for
/// Helm.
fn upgrade(node: &TestNode, flags: &[&str], wait: &[&str]) {
    let values = json!({
        "surge": {"enabled": true},
        "kubernetesApi": {"enabled": true},
        "access": {"rules": ["unknown", "uid=0"]},
        "extraArgs": ([&["--kubernetes-http=10271"][..], &LIMITS, flags].concat()),
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &values).unwrap();
    let (chart, values) = (chart::path(), file.path().to_str().unwrap());
    helm(
        node,
        &[&["upgrade", "--install", "pods-api", chart.to_str().unwrap(), "--values", values], wait].concat(),
    );
}

fn start_load(node: &TestNode) -> Load {
    let addresses = Addresses {
        grpc: vec![node.path("/run/pods-api/pods-api.sock")],
        kubernetes: node.path("/run/pods-api/kubernetes.sock"),
        http: "127.0.0.1:10271".parse().unwrap(),
        kubeconfig: node.path("/var/lib/pods-api/kubeconfig"),
        admin: "127.0.0.1:9477".parse().unwrap(),
    };
    let kubelet = node.pid(Component::Kubelet).unwrap().as_raw_pid();
    let network = File::open(format!("/proc/{kubelet}/ns/net")).unwrap();
    let start = move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        Load::start(&addresses)
    };
    thread::spawn(start).join().unwrap()
}

/// The pods of the DaemonSet, also those that terminate.
pub(super) fn servers(node: &TestNode) -> Vec<Value> {
    let get = ["get", "pods", "--namespace=kube-system", deployed::SELECTOR, "--output=json"];
    serde_json::from_str::<Value>(&node.kubectl(&get).unwrap()).unwrap()["items"].as_array().unwrap().clone()
}

/// Installs the chart on a node that has its image, and upgrades it.
pub(super) fn upgrade_under_load_fails_no_call(node: &TestNode) {
    node.kubectl(&["run", "web", "--image", TEST_IMAGE]).unwrap();
    let set_version = |version: &str| {
        node.kubectl(&["label", "--overwrite", "pod/web", &format!("version={version}")]).unwrap();
        Versions::from([("web".to_owned(), version.to_owned())])
    };
    upgrade(node, &[], &WAIT);
    let first = servers(node).remove(0);
    let load = start_load(node);
    load.expect(&set_version("1"));

    // This server finds saved pods, but cannot use the API server.
    upgrade(node, &["--kubeconfig=/missing"], &["--set=minReadySeconds=0"]);
    eventually("the new server to be refused", TIMEOUT, || {
        deployed::log(node).contains("source/apiserver works in the running server").then_some(())
    });
    load.expect(&set_version("2"));
    assert!(
        servers(node).iter().any(|pod| pod["metadata"]["uid"] == first["metadata"]["uid"]),
        "the old pod stays"
    );

    let versions = thread::scope(|scope| {
        scope.spawn(|| upgrade(node, &["--log-format=json"], &WAIT));
        eventually("the next pod", TIMEOUT, || json!(servers(node)).to_string().find("--log-format"));
        set_version("3")
    });
    let last = eventually("the other pods to end", TIMEOUT, || <[Value; 1]>::try_from(servers(node)).ok());
    assert_ne!(last[0]["metadata"]["uid"], first["metadata"]["uid"]);
    assert_eq!(last[0]["status"]["containerStatuses"][0]["restartCount"], 0);
    assert!(deployed::log(node).contains("took over the sockets of the running server"));
    load.expect(&versions);
    load.expect(&set_version("4"));
    load.report();
}
