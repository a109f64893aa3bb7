//! Namespaces and the Node at the socket of the Kubernetes API, for callers with an access rule.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{Cluster, rule};
use crate::harness::{Server, Setup, TIMEOUT, eventually, succeed};
use crate::support::kubernetes::client::{Response, get, get_as};

const BOTH: &str = ",resources=namespaces+nodes";
const NAMESPACES: &str = "/api/v1/namespaces";
const APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The server of a cluster, with a rule for the user of the test.
struct Socket {
    server: Server,
    path: PathBuf,
}

impl Socket {
    fn start(cluster: &Cluster, options: &str, arguments: &[&str]) -> Self {
        let path = cluster.files.path().join("socket/kubernetes.sock");
        let own = [format!("--kubernetes-socket={}", path.display()), format!("--allow={}", rule(options))];
        Self { server: cluster.start(&[&[&*own[0], &own[1]], arguments].concat()), path }
    }

    /// Repeats a request that gets 429, as client-go does. The first list can take long on a busy machine.
    #[track_caller]
    fn get(&self, target: &str) -> Response {
        eventually(target, TIMEOUT, || Some(get(&self.path, target)).filter(|response| response.code != 429))
    }

    #[track_caller]
    fn names(&self, target: &str) -> Vec<String> {
        let list = self.get(target).json();
        let items = list["items"].as_array().unwrap_or_else(|| panic!("{list}"));
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    }

    fn version(&self) -> u64 {
        self.get(NAMESPACES).json()["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
    }
}

#[track_caller]
fn assert_status(status: &Value, code: u16, text: &str) {
    assert!(status["code"] == code && status["message"].as_str().unwrap().contains(text), "{status}");
}

#[test]
fn informer_gets_all_namespaces_and_only_the_own_node() {
    let cluster = Cluster::new();
    cluster.api_server.cluster().set_node("node-2", &[]);
    let socket = Socket::start(&cluster, BOTH, &[]);
    assert_eq!(cluster.requests(), [0, 0]);
    assert_eq!(socket.names(NAMESPACES), ["bank", "kube-system", "shop"]);
    assert_eq!(socket.names("/api/v1/nodes"), ["node-1"]);
    assert_eq!(socket.names("/api/v1/nodes?fieldSelector=metadata.name%3Dnode-2"), [""; 0]);
    assert_eq!(socket.get("/api/v1/nodes/node-1").json()["kind"], "Node");
    assert_status(&socket.get("/api/v1/nodes/node-2").json(), 403, "only its own Node, node-1");
    let missing = socket.get("/api/v1/namespaces/new").json();
    assert_eq!(missing["details"], json!({"name": "new", "kind": "namespaces"}), "{missing}");

    let mut all = socket.get(&format!("{NAMESPACES}?watch=1&resourceVersion={}", socket.version()));
    let mut red = socket.get(&format!("{NAMESPACES}?watch=1&labelSelector=team%3Dred"));
    let mut node = socket.get("/api/v1/nodes?watch=1");
    assert_eq!(node.event_of("node-1"), "ADDED");
    cluster.api_server.cluster().add_namespace("new");
    cluster.label_shop("red");
    cluster.api_server.cluster().set_node("node-1", &["10.0.0.9"]);
    assert_eq!([all.event_of("new"), all.event_of("shop")], ["ADDED", "MODIFIED"]);
    assert_eq!([red.event_of("shop"), node.event_of("node-1")], ["ADDED", "MODIFIED"]);
    assert_eq!(cluster.requests(), [1, 1], "nothing is forwarded");

    let watches = succeed(&mut socket.server.client_command(&["get", "watches", "-o", "wide"]));
    let count = |api| watches.matches(api).count();
    assert_eq!([count("kubernetes/namespaces"), count("kubernetes/nodes")], [2, 1], "{watches}");
}

#[test]
fn client_gets_json_with_whole_objects_or_their_metadata() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, BOTH, &[]);
    assert_eq!(socket.get(NAMESPACES).code, 200);
    let kind = |accept: &str| get_as(&socket.path, NAMESPACES, accept).json()["kind"].clone();
    let meta = |kind: &str| format!("application/json;as={kind};v=v1;g=meta.k8s.io,application/json");
    assert_eq!(kind(&meta("PartialObjectMetadataList")), "PartialObjectMetadataList");
    assert_eq!(kind(&meta("Table")), "NamespaceList");
    assert_eq!(kind("application/vnd.kubernetes.protobuf,application/json"), "NamespaceList");
    assert_eq!(get_as(&socket.path, NAMESPACES, "application/vnd.kubernetes.protobuf").code, 406);
}

#[test]
fn version_that_the_cache_cannot_serve_has_expired() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, BOTH, &[]);
    let version = socket.version();
    let (older, newer) = (version - 1, version + 1000);
    for (target, code) in [
        (format!("?resourceVersion={older}"), 200),
        (format!("?resourceVersion={version}&resourceVersionMatch=Exact"), 200),
        (format!("?resourceVersion={older}&resourceVersionMatch=Exact"), 410),
        (format!("?resourceVersion={newer}"), 410),
        (format!("/shop?resourceVersion={newer}"), 410),
        ("?continue=abc".to_owned(), 410),
    ] {
        assert_eq!(socket.get(&format!("{NAMESPACES}{target}")).code, code, "{target}");
    }
    let streaming = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    for query in [older.to_string(), newer.to_string(), format!("{newer}&{streaming}")] {
        let mut watch = socket.get(&format!("{NAMESPACES}?watch=1&resourceVersion={query}"));
        let (kind, status) = watch.event().unwrap();
        assert_eq!((&*kind, &status["code"], watch.event()), ("ERROR", &json!(410), None), "{query}");
    }
}

#[test]
fn rule_must_name_the_resource_and_the_method() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, ",methods=get+list,resources=nodes", &[]);
    assert_eq!(socket.names("/api/v1/nodes"), ["node-1"]);
    assert_status(&socket.get("/api/v1/nodes?watch=1").json(), 403, "leaves watch out of its methods");
    for target in [NAMESPACES, "/api/v1/namespaces/shop"] {
        assert_status(&socket.get(target).json(), 403, "give it the option resources=namespaces+nodes");
    }
    assert_eq!(cluster.requests()[0], 0, "a refused request starts no watch");
    let refusals = socket.server.metric("pods_api_requests_rejected_total{reason=\"policy\"}");
    assert_eq!(refusals, Some(2.0), "the watch and the list count, and the get does not");
    socket.server.wait_for_log("call refused by the access policy");
}

#[test]
fn rule_hides_other_namespaces_but_no_annotation_that_an_update_would_remove() {
    let cluster = Cluster::new();
    for (resource, name) in [("namespaces", "shop"), ("nodes", "node-1")] {
        let metadata = json!({"name": name, "uid": name, "annotations": {APPLIED: "{}", "role": "reader"}});
        cluster.api_server.cluster().put(resource, json!({"metadata": metadata}));
    }
    let socket = Socket::start(&cluster, &format!("{BOTH},namespaces=shop+new,profile=no-env"), &[]);
    assert_eq!(socket.names(NAMESPACES), ["shop"]);
    assert_eq!(socket.get("/api/v1/namespaces/bank").code, 404);
    for target in ["/api/v1/namespaces/shop", "/api/v1/nodes/node-1"] {
        assert_eq!(
            socket.get(target).json()["metadata"]["annotations"],
            json!({APPLIED: "{}", "role": "reader"}),
            "{target}"
        );
    }

    let mut watch = socket.get(&format!("{NAMESPACES}?watch=1"));
    for name in ["other", "new"] {
        cluster.api_server.cluster().add_namespace(name);
    }
    assert_eq!([watch.event_of("shop"), watch.event_of("new")], ["ADDED", "ADDED"]);
}

#[test]
fn informer_lists_again_after_a_restart_in_an_outage_because_its_rule_may_be_new() {
    let cluster = Cluster::new();
    let mut socket = Socket::start(&cluster, &format!("{BOTH},namespaces=shop"), &[]);
    assert_eq!(socket.names("/api/v1/nodes"), ["node-1"]);
    let from_now = format!("{NAMESPACES}?watch=1&resourceVersion={}", socket.version());
    let mut watch = socket.get(&from_now);

    cluster.api_server.set_unreachable(true);
    assert!(socket.server.stop().success());
    assert_eq!(watch.event(), None);
    let socket = Socket::start(&cluster, BOTH, &[]);
    assert_eq!(socket.get(&from_now).event().unwrap().1["code"], 410);
    assert_eq!(socket.names(NAMESPACES), ["bank", "kube-system", "shop"]);
    let mut watch = socket.get(&from_now);
    assert_eq!(socket.names("/api/v1/nodes"), ["node-1"]);

    cluster.api_server.set_unreachable(false);
    eventually("the namespaces to be current", 6 * TIMEOUT, || {
        socket.server.http("/readyz?verbose").1.contains("the namespaces are current").then_some(())
    });
    // The server has either resumed its watch, or has listed the same namespaces again.
    cluster.label_shop("red");
    assert_eq!(watch.event_of("shop"), "MODIFIED");
}

#[test]
fn answer_before_the_first_list_is_429_and_never_empty() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, &format!("{BOTH},profile=no-env"), &[]);
    cluster.api_server.set_unreachable(true);
    for target in [NAMESPACES, "/api/v1/namespaces?watch=1", "/api/v1/nodes/node-1"] {
        let status = get(&socket.path, target).json();
        assert_status(&status, 429, "this server has no ");
        assert_eq!(status["details"]["retryAfterSeconds"], 1);
        assert!(!status.to_string().contains("127.0.0.1"), "a restricted caller sees no cause: {status}");
    }
}

#[test]
fn kind_that_the_server_cannot_read_is_forbidden_with_the_cause() {
    let cluster = Cluster::new();
    cluster.api_server.cluster().forbidden_resource = Some("namespaces");
    let socket = Socket::start(&cluster, BOTH, &[]);
    assert_status(&socket.get(NAMESPACES).json(), 403, "this server may not list and watch namespaces");
    socket.server.wait_for_report("grant it these verbs");
    assert_eq!(socket.names("/api/v1/nodes"), ["node-1"]);

    let server = Setup::new().kubernetes().argument(&format!("--allow={}", rule(BOTH))).start();
    assert_status(
        &get(&server.kubernetes_socket(), NAMESPACES).json(),
        403,
        "add apiserver to its --sources",
    );
}

#[test]
fn mistyped_name_in_kubectl_does_not_degrade_a_server_that_cannot_read_namespaces() {
    let cluster = Cluster::new();
    cluster.api_server.cluster().forbidden_resource = Some("namespaces");
    let socket = Socket::start(&cluster, BOTH, &[]);
    assert_eq!(socket.get("/api/v1/namespaces/shop/pods/mistyped").code, 404);
    assert_status(&socket.get("/api/v1/namespaces/shop").json(), 403, "this server may not list and watch");
    let report = socket.server.http("/readyz?verbose").1;
    assert!(!report.contains("metadata"), "{report}");
}

#[test]
fn watch_begins_at_the_version_of_a_get_without_a_list() {
    let cluster = Cluster::new();
    // Both objects are then older than their first lists.
    cluster.api_server.cluster().add_namespace("newest");
    let socket = Socket::start(&cluster, BOTH, &[]);
    let version_of = |path: &str| socket.get(path).json()["metadata"]["resourceVersion"].take();
    let [shop, node] = ["/api/v1/namespaces/shop", "/api/v1/nodes/node-1"].map(version_of);
    cluster.label_shop("red");
    cluster.api_server.cluster().set_node("node-1", &["10.0.0.9"]);
    eventually("the change", TIMEOUT, || (version_of("/api/v1/namespaces/shop") != shop).then_some(()));

    let watch = |path: &str, version: &Value| {
        socket.get(&format!("{path}&watch=1&resourceVersion={}", version.as_str().unwrap()))
    };
    let mut of_shop = watch("/api/v1/namespaces?fieldSelector=metadata.name%3Dshop", &shop);
    assert_eq!(of_shop.event_of("shop"), "MODIFIED");
    assert_eq!(watch("/api/v1/nodes?timeoutSeconds=600", &node).event_of("node-1"), "MODIFIED");
    let newest = version_of("/api/v1/namespaces/shop");
    assert_eq!(watch("/api/v1/namespaces?timeoutSeconds=600", &newest).event().unwrap().1["code"], 410);
}

#[test]
fn watch_that_follows_a_get_has_no_bookmark_from_which_it_could_not_resume() {
    let cluster = Cluster::new();
    cluster.api_server.cluster().add_namespace("newest");
    let socket = Socket::start(&cluster, BOTH, &[]);
    let shop = socket.get("/api/v1/namespaces/shop").json();
    let version = shop["metadata"]["resourceVersion"].as_str().unwrap();
    let query = format!("watch=1&allowWatchBookmarks=true&timeoutSeconds=1&resourceVersion={version}");
    let mut watch = socket.get(&format!("/api/v1/namespaces?fieldSelector=metadata.name%3Dshop&{query}"));
    assert_eq!(watch.event(), None);

    assert_eq!(socket.names("/api/v1/namespaces?fieldSelector=metadata.name%3Dshop"), ["shop"]);
    let mut watch = socket.get(&format!("/api/v1/namespaces?fieldSelector=metadata.name%3Dshop&{query}"));
    assert_eq!(watch.event().unwrap().0, "BOOKMARK");
}

#[test]
fn list_of_a_hidden_namespace_has_the_version_that_the_client_demands() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, &format!("{BOTH},namespaces=shop"), &[]);
    let version = socket.version().to_string();
    for rule in ["NotOlderThan", "Exact"] {
        let query = format!("resourceVersion={version}&resourceVersionMatch={rule}");
        let list = socket.get(&format!("{NAMESPACES}?fieldSelector=metadata.name%3Dbank&{query}")).json();
        assert_eq!((&list["items"], &list["metadata"]["resourceVersion"]), (&json!([]), &json!(version)));
    }
}

#[test]
fn watch_of_one_namespace_expires_once_a_grant_shows_what_its_list_has_hidden() {
    // In the second case, the hidden namespace has the newest version of all.
    for hidden in ["shop", "newest"] {
        let cluster = Cluster::new();
        cluster.api_server.cluster().add_namespace("newest");
        let path = format!("/api/v1/namespaces?fieldSelector=metadata.name%3D{hidden}");
        let narrow = Socket::start(&cluster, &format!("{BOTH},namespaces=other"), &[]);
        let list = narrow.get(&path).json();
        assert_eq!(list["items"], json!([]));
        let resumed = |object: &Value| {
            let version = object["metadata"]["resourceVersion"].as_str().unwrap();
            format!("{path}&watch=1&allowWatchBookmarks=true&timeoutSeconds=1&resourceVersion={version}")
        };
        let (kind, bookmark) = narrow.get(&resumed(&list)).event().unwrap();
        assert_eq!(kind, "BOOKMARK", "{hidden}");
        drop(narrow);

        let wide = Socket::start(&cluster, BOTH, &[]);
        // A get vouches only for its own name, and only for the versions of that namespace.
        assert_eq!(wide.get("/api/v1/namespaces/shop").json()["metadata"]["name"], "shop");
        for last in [list, bookmark] {
            assert_eq!(wide.get(&resumed(&last)).event().unwrap().1["code"], 410, "{hidden}");
        }
    }
}

#[test]
fn watches_count_in_the_share() {
    let cluster = Cluster::new();
    let socket = Socket::start(&cluster, BOTH, &["--max-watchers=4"]);
    let watch = socket.get("/api/v1/nodes?watch=1");
    assert_eq!(watch.code, 200);
    assert_status(&get(&socket.path, "/api/v1/nodes?watch=1").json(), 429, "its share of 1 watches");
}
