//! The stream of namespaces and the Node, with the chart on a real node.

use pods_api_proto::podsapi::v1::ObjectKind::{self, Namespace, Node};
use pods_api_proto::podsapi::v1::ObjectMetadata;
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use super::agent::KUBECTL_TIMEOUT;
use super::deployed;
use super::helm::helm_and_wait;
use super::served::TIMEOUT;
use super::surge::servers;
use crate::chart;
use crate::harness::{eventually, succeed};
use crate::support::metadata::MetadataFollower;

/// Runs kubectl with arguments that contain no spaces.
#[track_caller]
fn kubectl(node: &TestNode, arguments: &str) -> String {
    node.kubectl(&arguments.split(' ').collect::<Vec<_>>()).unwrap()
}

fn shown_by_kubectl(node: &TestNode, kind: ObjectKind, name: &str) -> ObjectMetadata {
    let object = kubectl(node, &format!("get {} {name} --output=json", kind.as_str_name().to_lowercase()));
    let metadata = serde_json::from_str::<Value>(&object).unwrap()["metadata"].take();
    let map = |member: &str| serde_json::from_value(metadata[member].clone()).unwrap_or_default();
    let uid = metadata["uid"].as_str().unwrap().to_owned();
    ObjectMetadata { name: name.to_owned(), uid, labels: map("labels"), annotations: map("annotations") }
}

/// Waits until the client has exactly the Node, these namespaces and the cluster's UID, as kubectl shows them.
#[track_caller]
fn expect_as_in_kubectl(node: &TestNode, client: &mut MetadataFollower, namespaces: &[&str]) {
    let keys = namespaces.iter().map(|name| (Namespace, *name)).chain([(Node, NODE_NAME)]);
    let expected =
        keys.map(|(kind, name)| ((kind, name.to_owned()), shown_by_kubectl(node, kind, name))).collect();
    client.until(&format!("{expected:#?}"), |seen| seen.objects == expected);
    let seen = client.until_state(State::Current);
    assert_eq!(seen.statuses[&Namespace].cluster_uid, shown_by_kubectl(node, Namespace, "kube-system").uid);
}

fn create_namespace_with_pod(node: &TestNode, name: &str) {
    kubectl(node, &format!("create namespace {name}"));
    let run = ["run", "web", "--namespace", name, "--image", TEST_IMAGE];
    eventually("the service account of the namespace", TIMEOUT, || node.kubectl(&run).ok());
}

#[test]
fn client_has_what_kubectl_shows_through_changes_upgrades_and_an_outage() {
    if !chart::has_helm() {
        return;
    }
    let Some(mut node) = super::start(Options::default()) else { return };
    deployed::load_image(&node);
    let chart = chart::path();
    let upgrade = |node: &TestNode, flags: &[&str]| {
        helm_and_wait(
            node,
            &[&["upgrade", "--install", "pods-api", chart.to_str().unwrap()], flags].concat(),
        );
    };
    upgrade(&node, &[]);
    let mut client = MetadataFollower::new(&node.path("/run/pods-api/pods-api.sock"), &[]);
    expect_as_in_kubectl(&node, &mut client, &["kube-system"]);

    create_namespace_with_pod(&node, "shop");
    let all = ["kube-system", "shop"];
    expect_as_in_kubectl(&node, &mut client, &all);
    for change in
        ["label namespace shop team=red", "annotate namespace shop owner=a", "label node node-1 pool=b"]
    {
        kubectl(&node, change);
        expect_as_in_kubectl(&node, &mut client, &all);
    }

    kubectl(&node, "delete pod web --namespace=shop --grace-period=1");
    kubectl(&node, &format!("delete namespace shop {KUBECTL_TIMEOUT}"));
    create_namespace_with_pod(&node, "shop");
    expect_as_in_kubectl(&node, &mut client, &all);

    // The guard would refuse these upgrades because of this moved pod, if it took agents for enabled.
    let spec =
        json!({"schedulerName": "none", "volumes": [{"name": "pods-api-serviceaccount", "emptyDir": {}}]});
    kubectl(&node, &format!("run injected --image=none --overrides={}", json!({"spec": spec})));
    for round in ["1", "2"] {
        upgrade(&node, &["--set=surge.enabled=true", &format!("--set-string=podAnnotations.round={round}")]);
        eventually("the old pod to end", TIMEOUT, || (servers(&node).len() == 1).then_some(()));
        kubectl(&node, &format!("label --overwrite namespace shop round={round}"));
        expect_as_in_kubectl(&node, &mut client, &all);
    }
    assert!(deployed::log(&node).contains("took over the sockets of the running server"));

    let before = client.seen.objects.clone();
    let container = servers(&node)[0]["status"]["containerStatuses"][0]["containerID"].take();
    node.stop_component(Component::ApiServer);
    client.until_state(State::Outdated);
    let id = container.as_str().unwrap().trim_start_matches("containerd://");
    succeed(node.command("crictl").unwrap().args(["stop", "--timeout=30", id]));
    let mut client = MetadataFollower::new(&node.path("/run/pods-api/pods-api.sock"), &[]);
    assert_eq!(client.until_state(State::Outdated).objects, before);

    node.start_component(Component::ApiServer).unwrap();
    eventually("the API server", TIMEOUT, || node.kubectl(&["label", "namespace", "shop", "team=blue"]).ok());
    expect_as_in_kubectl(&node, &mut client, &all);
}
