//! Agents take nothing that other callers need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;

fn held(node: &Node, resource: &str) -> f64 {
    node.tls.server.metric(&format!(r#"pods_api_held{{resource="{resource}"}}"#)).unwrap()
}

/// Sends a request that asks to keep its connection.
fn keeping(node: &Node, target: &str) -> Response {
    exchange(
        node.tls.connect(),
        &format!("GET {target} HTTP/1.1\r\nAuthorization: Bearer {}\r\n\r\n", node.token),
    )
}

#[test]
fn agents_keep_connections_only_with_a_right_and_never_all() {
    let node = Node::start("node", &["--max-connections=8", "--caller-share=100"]);
    let stays_open = |response: &Response| !response.headers.contains(&"connection: close".to_owned());
    node.api_server.cluster().permissions = vec![];
    for target in
        ["/api/v1/pods", "/version", "/livez", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"]
    {
        assert!(!stays_open(&keeping(&node, target)), "{target}");
    }
    let _public = keeping(&node, "/apis/certificates.k8s.io/v1/clustertrustbundles?watch=1");
    assert_eq!(["connections", "forwarded_streams"].map(|resource| held(&node, resource)), [0.0; 2]);

    node.api_server.cluster().permissions = vec!["list pods"];
    let responses: Vec<_> = (0..10).map(|_| keeping(&node, "/api/v1/pods")).collect();
    assert!(responses.iter().all(|response| response.code == 200));
    assert_eq!(responses.iter().filter(|response| stays_open(response)).count(), 4);
    assert_eq!(super::super::client::get(&node.tls.server.kubernetes_socket(), "/api/v1/pods").code, 200);
}

#[test]
fn agent_follows_a_thousand_logs_and_still_reads() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let node = Node::start("node", &[]);
    let logs: Vec<_> =
        (0..1000).map(|_| node.get("/api/v1/namespaces/shop/pods/web/log?follow=true")).collect();
    assert!(logs.iter().all(|log| log.code == 200));
    assert_eq!(["connections", "forwarded_streams"].map(|resource| held(&node, resource)), [0.0, 1000.0]);
    assert_eq!(node.names("/api/v1/pods").len(), 2);
    assert!(node.is_forwarded("/api/v1/services"));
}

#[test]
fn endless_bodies_that_nobody_reads_are_limited_and_hold_back_nothing() {
    const ENDLESS: &str = "/api/v1/endless?follow=true&flood";
    let node = Node::start("node", &["--max-connections=4"]);
    let before = node.memory();
    let unread: Vec<_> = (0..5).map(|_| node.get(ENDLESS)).collect();
    assert!(unread.iter().all(|response| response.code == 200));
    assert_eq!(node.get(ENDLESS).code, 429);

    let mut sent = 0;
    eventually("the server to stop reading", TIMEOUT, || {
        assert!((0..5).all(|_| node.is_forwarded("/api/v1/services")));
        let now = node.api_server.cluster().flood_bytes;
        (std::mem::replace(&mut sent, now) == now).then_some(())
    });
    assert!(node.memory() < before + (8 << 20), "{} B more after {sent} B", node.memory() - before);
    drop(unread);
    eventually("the share to be free", TIMEOUT, || (node.get(ENDLESS).code == 200).then_some(()));
}

#[test]
fn unread_answers_of_a_pod_without_roles_end_beyond_the_share() {
    let node = Node::start("node", &["--max-pinned-bytes=16777216"]);
    node.api_server.cluster().permissions = vec![];
    let _unread: Vec<_> = (0..30).map(|_| node.get("/openapi/v2?flood")).collect();
    node.tls.server.wait_for_log("unread answers");
    eventually("the rest to fit", TIMEOUT, || (2e6..4.2e6).contains(&held(&node, "bytes")).then_some(()));
}
