//! Agents while the API server is away. `proxy/tests` has the cases that depend on time.

use std::collections::BTreeSet;

use super::*;

#[test]
fn agent_starts_after_a_restart_in_an_outage() {
    let mut node = Node::start("node", &["--log=trace"]);
    let start = |node: &Node| {
        let discovery = ["/version", "/api/v1"].map(|target| node.get(target).json());
        let lists = ["/api/v1/pods", "/api/v1/namespaces"].map(|target| node.names(target));
        (
            discovery,
            lists,
            node.get("/api/v1/nodes/node-1").json(),
            node.get("/api/v1/namespaces?watch=1").code,
        )
    };
    let before = start(&node);
    node.api_server.set_unreachable(true);
    node.restart();
    assert_eq!(start(&node), before);
    node.tls.server.wait_for_report("the API server is unreachable");

    for (target, code) in [
        ("/livez", 200),
        ("/api/v1/services", 503),
        ("/apis/apps/v1", 503),
        ("/api/v1/services?watch=1", 429),
        // The agent has not used this verb yet.
        ("/api/v1/pods?watch=1", 200),
    ] {
        let response = node.get(target);
        let has_delay = response.headers.iter().any(|header| header.starts_with("retry-after: "));
        assert_eq!((response.code, has_delay), (code, code == 429), "{target}");
    }

    let mut namespaces = node.get("/api/v1/namespaces?watch=1&resourceVersion=102");
    node.api_server.set_unreachable(false);
    eventually("the watch of the server", TIMEOUT, || {
        (node.api_server.count("/api/v1/namespaces?watch") == 2).then_some(())
    });
    node.api_server.cluster().add_namespace("new");
    assert_eq!(namespaces.event_of("new"), "ADDED", "the watch goes on");
    assert!(node.is_forwarded("/api/v1/services"));

    assert!(node.tls.server.stop().success());
    let files = fs::read_dir(node.tls.state_directory())
        .unwrap()
        .filter_map(|file| fs::read(file.unwrap().path()).ok());
    let signature = node.token.rsplit('.').next().unwrap();
    for text in files.chain([node.tls.server.log().into_bytes()]) {
        assert!(!String::from_utf8_lossy(&text).contains(signature));
    }
}

#[test]
fn damaged_files_are_replaced() {
    let mut node = Node::start("node", &[]);
    assert!(node.tls.server.stop().success());
    for name in ["agents", "discovery", "nodes", "namespaces"] {
        fs::write(node.tls.state_directory().join(name), "{\"pods\":").unwrap();
    }
    node.tls.server.restart();
    let warnings = |node: &Node| node.tls.server.log().matches("cannot use a saved file").count();
    // The Node and the namespaces are read only when a client asks for them.
    eventually("the warnings", TIMEOUT, || (warnings(&node) == 2).then_some(()));
    for _ in 0..2 {
        node.restart();
        assert_eq!(node.names("/api/v1/namespaces"), ["shop"]);
        assert_eq!(node.get("/api/v1/nodes/node-1").code, 200);
        assert_eq!(warnings(&node), 4, "each is reported once");
    }
}

#[test]
fn watches_of_the_server_share_one_connection() {
    let node = Node::with_pods_of_cluster();
    assert_eq!(node.names("/api/v1/namespaces"), ["shop"]);
    let requests = node.api_server.cluster().requests.clone();
    let watches = requests.iter().filter(|request| request.target.contains("watch="));
    let connections: BTreeSet<_> = watches.map(|request| request.connection).collect();
    assert_eq!(connections.len(), 1);
}

#[test]
fn five_thousand_namespaces_are_listed_once_and_compressed() {
    let node = Node::start("node", &[]);
    let size: usize =
        (1..5000).map(|number| node.api_server.cluster().add_namespace(&format!("team-{number}"))).sum();
    assert_eq!(node.get("/api/v1/nodes/node-1").code, 200);
    let before = node.memory();
    eventually("the copies", TIMEOUT, || (!node.is_forwarded("/api/v1/namespaces/shop")).then_some(()));
    assert_eq!(node.names("/api/v1/namespaces").len(), 5000);
    let used = node.memory() - before;
    assert!(used < 3 * size, "{used} B for namespaces of {size} B");

    let mut watch = node.get("/api/v1/namespaces?watch=1&fieldSelector=metadata.name%3Dnew");
    node.api_server.set_unreachable(true);
    node.tls.server.wait_for_report("the API server is unreachable");
    node.api_server.cluster().add_namespace("new");
    node.api_server.set_unreachable(false);
    assert_eq!(watch.event_of("new"), "ADDED");
    let cluster = node.api_server.cluster();
    let is_list = |target: &str| target.contains("/namespaces?") && target.contains("sendInitialEvents");
    let lists = cluster.requests.iter().filter(|request| is_list(&request.target));
    assert_eq!(lists.map(|list| &list.head.headers["accept-encoding"]).collect::<Vec<_>>(), ["gzip"]);
}
