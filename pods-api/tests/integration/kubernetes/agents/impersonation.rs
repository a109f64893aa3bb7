//! The server and the standby with `--impersonate-node`. `cluster::accounts` has the real API server.

use super::*;

/// Lets an agent make each kind of request, and returns the target and the impersonated user of the requests
/// that the server and the standby have sent for themselves.
fn own_requests(flags: &[&str]) -> Vec<(String, Option<String>)> {
    let mut node = Node::start("node", &[&["--sources=apiserver,manifest"], flags].concat());
    node.at_server_and_standby(|node| {
        for target in ["/api/v1/nodes/node-1", "/api/v1/namespaces", "/pods", "/api/v1/pods"] {
            assert_eq!(node.get(target).code, 200, "{target}");
        }
        assert!(node.is_forwarded("/api/v1/nodes/node-2"));
        assert!(node.is_forwarded("/api/v1/namespaces/shop/pods/elsewhere"));
        eventually("the watches of the Node and the namespaces", TIMEOUT, || {
            (node.api_server.count("/nodes?") > 0 && node.api_server.count("/namespaces?") > 0).then_some(())
        });
    });

    let cluster = node.api_server.cluster();
    let (of_agent, own): (Vec<_>, Vec<_>) =
        cluster.requests.iter().partition(|request| request.token() == Some(&node.token));
    assert!(!of_agent.is_empty());
    for request in of_agent {
        assert_eq!(request.impersonated_user(), None, "{}", request.target);
    }
    own.iter().map(|it| (it.target.clone(), it.impersonated_user().map(str::to_owned))).collect()
}

#[test]
fn only_own_reads_of_pods_and_of_the_node_are_impersonated() {
    let requests = own_requests(&["--impersonate-node"]);
    for (target, user) in &requests {
        let is_about_node = target.contains("/pods?") || target.starts_with("/api/v1/nodes");
        assert_eq!(user.as_deref(), is_about_node.then_some("system:node:node-1"), "{target}");
    }
    // The standby's check, its lookup of a caller, and its list for /pods.
    for end in
        ["metadata.name%3D-", "&resourceVersion=0", "?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-1"]
    {
        assert!(requests.iter().any(|(target, _)| target.ends_with(end)), "{end}: {requests:?}");
    }
}

#[test]
fn nobody_is_impersonated_without_the_flag() {
    for (target, user) in own_requests(&[]) {
        assert_eq!(user, None, "{target}");
    }
}

#[test]
fn new_server_and_standby_are_not_ready_while_impersonation_is_refused() {
    const REPAIR: &str = "set the chart's impersonateNode=false";
    let mut node = Node::start("node", &["--sources=apiserver,manifest", "--impersonate-node"]);
    node.add_pod("shop", "db");
    node.tls.server.wait_for_report("reads as its node");
    node.api_server.cluster().forbids_server = true;
    assert!(node.tls.server.stop().success());
    node.tls.server.restart();

    let server = &node.tls.server;
    server.wait_for_report("[-]source/apiserver failed");
    server.wait_for_log(REPAIR);
    eventually("calls to get the saved pods", TIMEOUT, || {
        let pods = server.client(&["get", "pods", "--all-namespaces", "--output=name"]);
        String::from_utf8(pods.stdout).unwrap().find("pod/db")
    });
    let (code, report) = server.http("/readyz");
    assert!(code == 503 && report.contains(REPAIR), "{report}");
    assert_eq!(server.metric("pods_api_ready"), Some(1.0));

    let listen = format!("--kubernetes-listen={}", node.tls.address());
    let standby = server.beside_as("standby", &[&listen, "--standby-admin=127.0.0.1:0"]);
    standby.wait_for_log(REPAIR);
    assert_eq!(standby.http("/readyz").0, 503);

    node.api_server.cluster().forbids_server = false;
    eventually("the server to be ready", 6 * TIMEOUT, || (server.http("/readyz").0 == 200).then_some(()));
    eventually("the standby to be ready", 6 * TIMEOUT, || {
        standby.http("/readyz?verbose").1.find("ready to take over; reads as its node")
    });
}
