//! Answers from here and forwarded ones form one cluster.

use super::super::version;
use super::*;

const PATHS: [&str; 3] =
    ["/api/v1/nodes/node-1", "/api/v1/namespaces/shop", "/api/v1/namespaces/shop/pods/db"];

fn patch(node: &Node, path: &str) {
    assert_eq!(node.send(&format!("PATCH {path}"), "Content-Length: 9\r\n\r\n{\"a\":\"b\"}").code, 200);
}

#[test]
fn get_has_the_own_write_although_the_copy_is_behind() {
    let node = Node::with_pods_of_cluster();
    node.api_server.cluster().holds_events = true;
    for path in PATHS {
        assert!(!node.is_forwarded(path), "{path}");
        patch(&node, path);
        assert_eq!(node.get(path).json()["metadata"]["labels"], json!({"a": "b"}), "{path}");
    }
}

#[test]
fn list_waits_for_the_own_write() {
    let node = Node::with_pods_of_cluster();
    for (path, list, name) in [(PATHS[1], "namespaces", "shop"), (PATHS[2], "pods", "db")] {
        let list = format!("/api/v1/{list}?labelSelector=a");
        assert_eq!(node.names(&list), [""; 0]);
        node.api_server.cluster().holds_events = true;
        let mut connection = node.tls.connect();
        patch(&node, path);
        write!(connection, "GET {list} HTTP/1.0\r\nAuthorization: Bearer {}\r\n\r\n", node.token).unwrap();
        // One thread serves both requests, so it has begun the first by now.
        assert_eq!(node.get("/livez").code, 200);
        node.api_server.cluster().holds_events = false;
        assert_eq!(exchange(connection, "").json()["items"][0]["metadata"]["name"], name);
    }
}

#[test]
fn get_after_a_conflict_has_the_version_of_the_api_server() {
    let node = Node::with_pods_of_cluster();
    let ours = version(&node.get(PATHS[2]).json());
    assert_eq!(node.send(&format!("PUT {}", PATHS[2]), "\r\n").code, 409);
    let theirs = version(&node.get(PATHS[2]).json());
    assert_eq!(theirs, version(&node.api_server.cluster().get("pods", "db").unwrap().json));
    for (resource, version) in [("services", ours), ("namespaces", ours), ("pods", theirs)] {
        let mut watch = node.get(&format!("/api/v1/{resource}?watch=1&resourceVersion={version}"));
        assert_eq!(watch.event().unwrap().1["reason"], "Expired", "{resource}");
    }
}

#[test]
fn watch_from_before_the_copies_expires_only_without_the_api_server() {
    let node = Node::start("node", &[]);
    node.api_server.cluster().add_namespace("new");
    let [early, covered] = ["shop", "new"].map(|name| {
        format!(
            "/api/v1/namespaces?watch=1&resourceVersion={}",
            version(&node.api_server.cluster().get("namespaces", name).unwrap().json)
        )
    });
    for (watch, is_forwarded) in [(&early, true), (&covered, false)] {
        assert_eq!(node.get(watch).code, 200);
        assert_eq!(node.targets_of(&node.token).contains(watch), is_forwarded, "{watch}");
    }
    // The client then lists the copies.
    node.api_server.set_unreachable(true);
    assert_eq!(node.get(&early).event().unwrap().1["reason"], "Expired");
}

#[test]
fn static_pod_looks_like_a_mirror_and_needs_its_namespace() {
    const LIST: &str = "/api/v1/namespaces/lost/pods";
    let mut node = Node::with_pods_of_cluster();
    let check = |node: &Node| {
        let metadata = node.get("/api/v1/namespaces/shop/pods/web-node-1").json()["metadata"].take();
        assert_eq!(metadata["annotations"]["kubernetes.io/config.mirror"], WEB);
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "node-1", "uid": "node-uid", "controller": true});
        assert_eq!((&metadata["uid"], &metadata["ownerReferences"]), (&json!(WEB), &json!([owner])));
        assert_eq!(node.names(LIST), [""; 0]);
        assert_eq!(node.names("/api/v1/namespaces"), ["shop"]);
    };
    let watch = format!("{LIST}?watch=1&labelSelector=static");
    let mut open = node.get(&watch);
    let metadata = json!({"name": "etcd", "namespace": "lost", "labels": {"static": ""}});
    node.tls.server.write_manifest("etcd.json", &pod_manifest(&metadata));
    eventually("the pod for callers without the label", TIMEOUT, || {
        let list = super::super::client::get(&node.tls.server.kubernetes_socket(), LIST).json();
        list["items"].get(0).map(|pod| assert_eq!(pod["metadata"].get("ownerReferences"), None))
    });
    check(&node);

    let listed = version(&node.get(LIST).json());
    node.add_pod("lost", "proof");
    assert_eq!(open.event_of("etcd-node-1"), "ADDED");
    assert_eq!(node.get(&format!("{watch}&resourceVersion={listed}")).event_of("etcd-node-1"), "ADDED");
    assert_eq!(node.names("/api/v1/namespaces"), ["lost", "shop"], "although its own event is late");
    node.api_server.cluster().delete("pods", "proof");
    assert_eq!(open.event_of("etcd-node-1"), "DELETED");
    eventually("the end of both pods", TIMEOUT, || node.names(LIST).is_empty().then_some(()));

    node.api_server.set_unreachable(true);
    node.restart();
    check(&node);
}

#[test]
fn token_of_a_pod_that_is_not_known_yet_can_be_sent_again() {
    let node = Node::start("node", &[]);
    for (named, age, code) in
        [(Some("node-1"), 3000, 429), (None, 0, 429), (Some("node-2"), 0, 401), (None, 3000, 401)]
    {
        let claims = json!({
            "nbf": jiff::Timestamp::now().as_second() - age,
            "kubernetes.io": {"pod": {"uid": "new"}, "node": {"name": named}},
        });
        assert_eq!(
            node.tls.get(&node.tls.issuer.token_with("new", &claims), "/api/v1/pods").code,
            code,
            "{claims}"
        );
    }
}
