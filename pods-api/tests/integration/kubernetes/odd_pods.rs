//! A pod with values that the API server stores, and that have no form in JSON.

use std::fs;

use pods_api_fake_apiserver::{FakeApiServer, Object};
use pods_api_wire::{encode_pod, parse_json};
use serde_json::{Value, json};

use super::client::{get, get_as};
use super::setup;
use crate::harness::succeed;

/// The year 10000 in UTC.
const LATE: &str = "9999-12-31T23:59:59-01:00";
/// A Pod whose `metadata.creationTimestamp` has the lowest number of seconds.
const EARLIEST_CREATION: &[u8] = b"\x0a\x0d\x42\x0b\x08\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01";
/// A Pod whose `status.message` is not UTF-8.
const BINARY_MESSAGE: &[u8] = b"\x1a\x03\x1a\x01\xff";

fn odd_pod() -> Object {
    let mut pod = Object::pod("odd");
    pod.json["metadata"]["labels"] = json!({"app": "odd"});
    pod.json["metadata"]["managedFields"] = json!([{"manager": "m", "time": LATE}]);
    pod.json["status"]["conditions"] = json!([{"type": "Gate", "status": "True", "lastProbeTime": LATE}]);
    pod.unknown = [EARLIEST_CREATION, BINARY_MESSAGE].concat();
    pod
}

#[track_caller]
fn assert_lacks_only_its_times(pod: &Value) {
    assert_eq!(pod["metadata"]["labels"], json!({"app": "odd"}), "{pod}");
    assert_eq!(pod["spec"]["containers"][0]["image"], "app:1", "{pod}");
    assert_eq!(pod["status"]["message"], "\u{fffd}", "{pod}");
    let condition = &pod["status"]["conditions"][0];
    assert_eq!(condition["status"], "True", "{pod}");
    assert!(condition["lastProbeTime"].is_null() && pod["metadata"]["creationTimestamp"].is_null(), "{pod}");
}

#[test]
fn pod_with_times_out_of_range_lacks_only_those_in_each_format() {
    let api_server = FakeApiServer::new(|pod| {
        encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
    });
    api_server.change(|cluster| {
        cluster.put("pods", odd_pod());
        cluster.create("plain");
    });
    let listener = api_server.listen();
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let config = json!({
        "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    });
    fs::write(&kubeconfig, config.to_string()).unwrap();
    let flag = format!("--kubeconfig={}", kubeconfig.path().display());
    let server = setup().arguments(&["--sources=apiserver", &flag]).start();
    let socket = server.kubernetes_socket();

    let printed = server.client(&["get", "pods", "-A", "-o", "json"]);
    let note = String::from_utf8_lossy(&printed.stderr);
    assert!(printed.status.success() && note.contains("pod/pod-odd is shown without times"), "{note}");
    let printed = serde_json::from_slice(&printed.stdout).unwrap();
    for list in [get(&socket, "/api/v1/pods").json(), get(&socket, "/pods").json(), printed] {
        let items = list["items"].as_array().unwrap();
        assert_eq!(items.len(), 2, "{list}");
        assert_lacks_only_its_times(items.iter().find(|pod| pod["metadata"]["uid"] == "odd").unwrap());
    }
    server.wait_for_log("metadata.creationTimestamp, status.conditions.lastProbeTime");
    assert!(server.log().contains("shop/pod-odd"), "{}", server.log());

    let (_, watched) = get(&socket, "/api/v1/pods?watch=1&labelSelector=app").event().unwrap();
    assert_lacks_only_its_times(&watched);
    let only_metadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let list = get_as(&socket, "/api/v1/pods", only_metadata).json();
    assert_eq!(list["items"][0]["metadata"], watched["metadata"]);
    let table = get_as(&socket, "/api/v1/pods", "application/json;as=Table;v=v1;g=meta.k8s.io").json();
    assert_eq!(table["rows"][0]["object"]["metadata"], watched["metadata"]);
    assert_eq!(table["rows"][1]["cells"][0], "pod-plain");
    assert_eq!(
        succeed(&mut server.client_command(&["get", "pods", "-A", "--no-headers"])).lines().count(),
        2
    );
}
