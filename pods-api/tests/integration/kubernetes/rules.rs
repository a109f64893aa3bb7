//! Access rules apply to the Kubernetes API as to gRPC.

use serde_json::json;

use super::client::get;
use super::{WEB, manifest, setup};
use crate::harness::Server;

/// A server with one pod and one rule about the user that runs the tests.
fn with_rule(options: &str) -> Server {
    let uid = rustix::process::geteuid().as_raw();
    let setup = setup().argument(&format!("--allow=uid={uid}{options}"));
    setup.manifest("web.json", &manifest(WEB, "web", "a")).start()
}

#[test]
fn caller_without_a_rule_is_refused() {
    let server =
        setup().argument("--allow=uid=4242").manifest("web.json", &manifest(WEB, "web", "a")).start();
    let socket = server.kubernetes_socket();
    for target in ["/api/v1/pods", "/api/v1/pods?watch=1", "/pods", "/api/v1/namespaces/shop/pods/web-node-1"]
    {
        assert_eq!(get(&socket, target).code, 403, "{target}");
    }
    assert_eq!(get(&socket, "/version").code, 200);
}

#[test]
fn hidden_fields_are_in_no_answer() {
    let server = with_rule(",fields=metadata.name+metadata.namespace+metadata.uid");
    let socket = server.kubernetes_socket();
    let pod = get(&socket, "/api/v1/namespaces/shop/pods/web-node-1").json();
    let version = pod["metadata"]["resourceVersion"].clone();
    let metadata = json!({"name": "web-node-1", "namespace": "shop", "uid": WEB, "resourceVersion": version});
    assert_eq!(
        (&pod["metadata"], &pod["spec"], &pod["status"]),
        (&metadata, &json!({"containers": []}), &json!({}))
    );
    assert_eq!(get(&socket, "/api/v1/pods").json()["items"][0]["metadata"], metadata);
    assert_eq!(get(&socket, "/pods").json()["items"][0]["metadata"], metadata);
    let mut watch = get(&socket, "/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dnode-1");
    assert_eq!(watch.event().unwrap().1, pod);
    // The result would reveal the label.
    assert_eq!(get(&socket, "/api/v1/pods?labelSelector=note%3Da").code, 403);
    assert_eq!(get(&socket, "/api/v1/pods?fieldSelector=status.phase%3DRunning").code, 403);
}

#[test]
fn other_namespaces_and_methods_are_hidden() {
    let server = with_rule(",namespaces=other,methods=list+get");
    let socket = server.kubernetes_socket();
    assert_eq!(get(&socket, "/api/v1/pods").json()["items"], json!([]));
    assert_eq!(get(&socket, "/api/v1/namespaces/shop/pods").json()["items"], json!([]));
    assert_eq!(get(&socket, "/api/v1/namespaces/shop/pods/web-node-1").code, 404);
    assert_eq!(get(&socket, "/api/v1/pods?watch=1").code, 403);
}
