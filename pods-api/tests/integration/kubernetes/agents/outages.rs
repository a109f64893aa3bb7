//! Agents while the API server is away.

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
    node.api_server.set_away(true);
    node.restart();
    assert_eq!(start(&node), before);
    node.tls.server.wait_for_report("the API server is away");

    for (target, code) in [
        ("/api/v1/services", 503),
        ("/apis/apps/v1", 503),
        ("/api/v1/services?watch=1", 429),
        // The cluster was never asked about this verb.
        ("/api/v1/pods?watch=1", 429),
    ] {
        let response = node.get(target);
        let has_delay = response.headers.iter().any(|header| header.starts_with("retry-after: "));
        assert_eq!((response.code, has_delay), (code, code == 429), "{target}");
    }

    let mut namespaces = node.get("/api/v1/namespaces?watch=1&resourceVersion=1");
    node.api_server.set_away(false);
    eventually("the watch of the server", TIMEOUT, || {
        let state = node.api_server.state();
        let targets = state.requests.iter().map(|head| head.uri.to_string());
        (targets.filter(|target| target.starts_with("/api/v1/namespaces?watch")).count() == 2).then_some(())
    });
    node.api_server.add_namespace("new");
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
    eventually("the warnings", TIMEOUT, || {
        (node.tls.server.log().matches("cannot use a saved file").count() == 4).then_some(())
    });
    node.restart();
    assert_eq!(node.names("/api/v1/namespaces"), ["shop"]);
    assert_eq!(node.tls.server.log().matches("cannot use a saved file").count(), 4, "each is reported once");
}
