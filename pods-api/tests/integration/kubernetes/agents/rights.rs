//! The label gives no right that the cluster does not give.

use std::io::Read as _;

use http::StatusCode;

use super::*;

#[test]
fn cluster_decides_about_each_verb_and_namespace() {
    let node = Node::start("node", &[]);
    node.api_server.cluster().permissions = vec!["list pods shop"];
    assert_eq!(node.names("/api/v1/namespaces/shop/pods").len(), 2);
    for target in [
        "/api/v1/pods",
        "/api/v1/namespaces/other/pods",
        "/api/v1/namespaces/shop/pods?watch=1",
        "/api/v1/watch/namespaces/shop/pods",
        "/api/v1/namespaces/shop/pods/web-node-1",
        "/api/v1/namespaces/shop/pods/elsewhere",
        "/pods",
        "/api/v1/nodes/node-1",
        "/api/v1/namespaces",
    ] {
        assert_eq!(node.get(target).code, 403, "{target}");
    }
    assert!(message(node.get("/api/v1/pods")).contains("shop/agent cannot list pods in the whole cluster"));
}

#[test]
fn denial_of_one_namespace_holds_also_in_an_outage() {
    let mut node = Node::start("node", &[]);
    node.api_server.cluster().permissions = vec!["get pods"];
    node.api_server.cluster().denied_namespace = Some("shop");
    assert!(node.is_forwarded("/api/v1/namespaces/other/pods/any"));
    assert_eq!(node.get("/api/v1/namespaces/shop/pods/web-node-1").code, 403);
    node.api_server.set_unreachable(true);
    node.restart();
    assert_eq!(node.get("/api/v1/namespaces/shop/pods/web-node-1").code, 403);
    assert_eq!(node.get("/api/v1/namespaces/shop/pods/other-node-1").code, 429);
}

#[test]
fn deleted_account_reads_nothing_even_with_a_rule() {
    for arguments in [&[][..], &["--allow=namespace=shop"]] {
        let mut node = Node::start("node", arguments);
        assert_eq!(node.get("/api/v1/namespaces").code, 200);
        let mut watch = node.get("/api/v1/pods?watch=1&labelSelector=none");
        node.api_server.cluster().failure = Some(StatusCode::UNAUTHORIZED);
        assert_eq!(node.get("/api/v1/services").code, 401);
        assert_eq!(watch.event(), None);
        assert_eq!(node.get("/api/v1/pods").code, 401);
        node.api_server.set_unreachable(true);
        node.restart();
        assert_eq!(["/api/v1/pods", "/api/v1/namespaces"].map(|target| node.get(target).code), [401; 2]);
    }
}

#[test]
fn new_server_knows_what_the_old_one_has_learned_last() {
    let mut node = Node::start("node", &[]);
    assert_eq!(node.get("/api/v1/pods").code, 200);
    node.restart();
    // The new server waits until it has its manifests.
    let manifests = node.tls.server.manifests().with_file_name("later");
    let new = node.tls.server.beside(&[&format!("--manifests={}", manifests.display())]);
    new.wait_for_log("not taking over yet");
    node.api_server.cluster().permissions = vec!["list namespaces"];
    let answers = || ["/api/v1/pods", "/api/v1/namespaces", "/api"].map(|target| node.get(target).code);
    eventually("the denial", TIMEOUT, || (answers() == [403, 200, 200]).then_some(()));
    node.api_server.set_unreachable(true);
    std::os::unix::fs::symlink(node.tls.server.manifests(), manifests).unwrap();
    new.wait_for_log("took over");
    assert_eq!(answers(), [403, 200, 200]);
}

#[test]
fn cluster_decides_about_namespaces_whatever_the_rule_says() {
    let with_resources = Node::start("node", &[&format!("--allow=pod-uid={WEB},resources=namespaces+nodes")]);
    with_resources.api_server.cluster().permissions = vec!["list pods"];
    for target in ["/api/v1/namespaces", "/api/v1/nodes/node-1"] {
        assert!(message(with_resources.get(target)).contains("bind it to a role"), "{target}");
    }
    let without = Node::start("node", &[&format!("--allow=pod-uid={WEB},namespaces=bank")]);
    assert_eq!(without.names("/api/v1/namespaces"), ["shop"]);
}

#[test]
fn access_rule_decides_about_pods_and_none_is_forwarded() {
    let node = Node::start("cluster", &[&format!("--allow=pod-uid={WEB},methods=list")]);
    node.api_server.cluster().permissions = vec!["watch pods"];
    assert_eq!(node.names("/api/v1/pods").len(), 2);
    assert_eq!(node.get("/api/v1/pods?watch=1").code, 403);
    assert_eq!(node.get("/api/v1/namespaces/shop/pods/web-node-1/log").code, 403);
    assert_eq!(node.api_server.count("/api/v1"), 0);
    assert!(node.is_forwarded("/api/v1/services"));
}

#[test]
fn nothing_is_forwarded_for_other_callers() {
    let own_rule = format!("--allow=uid={}", rustix::process::geteuid().as_raw());
    let mut node = Node::start("node", &[&own_rule, &format!("--allow=pod-uid={OTHER}")]);
    let host_token = fs::read_to_string(node.tls.state_directory().join("token")).unwrap();
    let forged = token_of(&TokenIssuer::new("k1"), WEB);
    let head = format!("GET /api/v1/services HTTP/1.0\r\nAuthorization: Bearer {}\r\n\r\n", node.token);
    assert_eq!(super::super::client::send(&node.tls.server.kubernetes_socket(), &head).code, 403);
    node.at_server_and_standby(|node| {
        let by_rule = if node.standby.is_some() { 503 } else { 403 };
        for (token, code) in
            [(&token_of(&node.tls.issuer, OTHER), by_rule), (&host_token, by_rule), (&forged, 401)]
        {
            assert_eq!(node.tls.get(token, "/api/v1/services").code, code);
        }
        assert_eq!(node.api_server.count("/api/v1/services"), 0);
    });
}

#[test]
fn connection_of_an_agent_gives_nothing_to_the_next_token() {
    Node::start("node", &[]).at_server_and_standby(|node| {
        for next in [token_of(&node.tls.issuer, OTHER), node.tls.issuer.token(WEB)] {
            let mut connection = node.tls.connect();
            for token in [&node.token, &next] {
                write!(connection, "GET /api/v1/pods HTTP/1.1\r\nAuthorization: Bearer {token}\r\n\r\n")
                    .unwrap();
            }
            let mut responses = String::new();
            let _ = connection.read_to_string(&mut responses);
            let codes: Vec<_> = responses.split("HTTP/1.1 ").skip(1).map(|response| &response[..3]).collect();
            assert_eq!(codes, ["200", "403"]);
        }
    });
}

#[test]
fn caller_without_a_right_gets_no_pod() {
    let mut node = Node::start("node", &[]);
    node.api_server.cluster().permissions = vec![];
    let mut elsewhere = pod("shop", "elsewhere");
    (elsewhere["spec"]["nodeName"], elsewhere["metadata"]["labels"]) =
        ("node-2".into(), json!({"pods-api/view": "node"}));
    node.api_server.cluster().put("pods", elsewhere);
    node.at_server_and_standby(|node| {
        assert_eq!(node.get("/pods").code, 403);
        // The server waits for a pod that may be new.
        for (pod, codes) in [(OTHER, [403; 2]), ("elsewhere", [401, 429])] {
            let token = token_of(&node.tls.issuer, pod);
            assert!(codes.contains(&node.tls.get(&token, "/api/v1/pods").code), "{pod}");
            assert_eq!(node.targets_of(&token), [""; 0]);
        }
        assert_eq!(exchange(node.tls.connect(), "GET /api/v1/pods HTTP/1.0\r\n\r\n").code, 401);
    });
}

#[test]
fn no_path_gets_past_an_access_rule() {
    for subject in [&format!("pod-uid={WEB}"), "namespace=shop"] {
        Node::start("cluster", &[&format!("--allow={subject},profile=no-env")]).at_server_and_standby(
            |node| {
                for target in [
                    "/api/v1/pods",
                    "/api/v1/pods?watch=1",
                    "/api/v1/namespaces/shop/pods/web-node-1",
                    "/pods",
                    "/lookup?name=shop/web-node-1",
                ] {
                    assert_eq!(
                        node.get(target).code,
                        if node.standby.is_some() { 503 } else { 200 },
                        "{target}"
                    );
                }
                for target in [
                    "/api/v1/namespaces//pods",
                    "/api//v1/pods",
                    "/api/v1/nodes/node-1/proxy/pods",
                    "/api/v1/namespaces/shop/pods/a/log",
                ] {
                    node.get(target);
                }
                let forwarded = node.targets_of(&node.token);
                assert!(
                    !forwarded.concat().contains("pods") && node.is_forwarded("/api/v1/services"),
                    "{forwarded:?}"
                );
            },
        );
    }
}
