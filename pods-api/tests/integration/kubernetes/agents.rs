//! Pods with the label `pods-api/view`, against an API server that the tests control. `cluster::moved` has
//! real agents and the real one.

mod consistency;
mod entries;
mod forwarding;
mod impersonation;
mod outages;
mod rights;
mod shares;
mod sick_node;
mod standby;

use std::fs;
use std::io::Write as _;

use pods_api_fake_apiserver::{FakeApiServer, TARGET_HEADER, TlsListener};
use pods_api_kubernetes::tokens::testing::TokenIssuer;
use pods_api_proto::podsapi::v1::ObjectKind;
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::{Value, json};

use super::client::{Response, exchange};
use super::tls::TlsServer;
use super::{OTHER, WEB, manifest, setup};
use crate::harness::{TIMEOUT, eventually, pod_manifest};
use crate::support::metadata::MetadataFollower;

const ALL_RIGHTS: [&str; 7] = [
    "get pods",
    "list pods",
    "watch pods",
    "get nodes",
    "get namespaces",
    "list namespaces",
    "watch namespaces",
];

/// A node with the agent `web` and the pod `other`, which has no label.
struct Node {
    tls: TlsServer,
    api_server: FakeApiServer,
    listener: TlsListener,
    token: String,
    standby: Option<crate::harness::Server>,
}

impl Node {
    fn start(view: &str, arguments: &[&str]) -> Self {
        let issuer = TokenIssuer::new("k1");
        let api_server = FakeApiServer::new(|pod| {
            encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
        });
        api_server
            .change(|cluster| (cluster.key, cluster.permissions) = (issuer.public_key(), ALL_RIGHTS.into()));
        let listener = api_server.listen();
        let setup = setup().arguments(arguments).manifest("web.json", &agent_manifest(view));
        let setup = setup.manifest("other.json", &manifest(OTHER, "other", "a"));
        let token = token_of(&issuer, WEB);
        Self {
            tls: TlsServer::with_api_server(&listener.url, issuer, setup),
            api_server,
            listener,
            token,
            standby: None,
        }
    }

    /// Also gets pods from the API server, which has `db`.
    fn with_pods_of_cluster() -> Self {
        let node = Self::start("node", &["--sources=apiserver,manifest"]);
        node.add_pod("shop", "db");
        node
    }

    fn add_pod(&self, namespace: &str, name: &str) {
        self.api_server.cluster().put("pods", pod(namespace, name));
        eventually("the new pod", TIMEOUT, || {
            self.names("/api/v1/pods").contains(&name.to_owned()).then_some(())
        });
    }

    /// The server's own memory, in bytes.
    fn memory(&self) -> usize {
        let status = fs::read_to_string(format!("/proc/{}/status", self.tls.server.pid())).unwrap();
        let own = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        own.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
    }

    fn get(&self, target: &str) -> Response {
        self.tls.get(&self.token, target)
    }

    /// Sends a request of the agent. `rest` follows the header with its token.
    fn send(&self, line: &str, rest: &str) -> Response {
        exchange(
            self.tls.connect(),
            &format!("{line} HTTP/1.0\r\nAuthorization: Bearer {}\r\n{rest}", self.token),
        )
    }

    #[track_caller]
    fn names(&self, target: &str) -> Vec<String> {
        let list = self.get(target).json();
        let items = list["items"].as_array().unwrap_or_else(|| panic!("{list}"));
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    }

    fn is_forwarded(&self, target: &str) -> bool {
        self.get(target).headers.iter().any(|header| header.starts_with(TARGET_HEADER))
    }

    /// The targets of the requests with a token at the API server.
    fn targets_of(&self, token: &str) -> Vec<String> {
        let cluster = self.api_server.cluster();
        cluster.requests.iter().filter(|it| it.token() == Some(token)).map(|it| it.target.clone()).collect()
    }

    /// Restarts the server, which makes all of its decisions expire.
    fn restart(&mut self) {
        assert!(self.tls.server.stop().success());
        fs::remove_file(self.tls.agent_file("kubeconfig")).unwrap();
        self.tls.server.restart();
        eventually("the server to be ready", TIMEOUT, || {
            let is_listening = self.tls.agent_file("kubeconfig").exists();
            (is_listening && exchange(self.tls.connect(), "GET /readyz HTTP/1.0\r\n\r\n").code == 200)
                .then_some(())
        });
    }
}

fn pod(namespace: &str, name: &str) -> Value {
    json!({
        "metadata": {"namespace": namespace, "name": name, "uid": name},
        "spec": {"nodeName": "node-1", "containers": [{"name": "c", "image": "i"}]},
    })
}

/// The agent keeps the cache although it writes pods.
fn agent_manifest(view: &str) -> String {
    let (labels, annotations) = (json!({"pods-api/view": view}), json!({"pods-api/mode": "cache"}));
    pod_manifest(
        &json!({"uid": WEB, "name": "web", "namespace": "shop", "labels": labels, "annotations": annotations}),
    )
}

fn token_of(issuer: &TokenIssuer, pod: &str) -> String {
    let account = json!({"name": "agent", "uid": "account-1"});
    issuer.token_with(
        pod,
        &json!({"kubernetes.io": {"namespace": "shop", "pod": {"uid": pod, "name": pod.replace('-', "")}, "serviceaccount": account}}),
    )
}

fn message(response: Response) -> String {
    let status: Value = response.json();
    status["message"].as_str().unwrap_or_else(|| panic!("{status}")).to_owned()
}

#[test]
fn agent_reads_its_pods_its_node_and_namespaces_here() {
    let node = Node::start("node", &[]);
    node.tls
        .server
        .wait_for_report("the pod shop/web-node-1 has the label pods-api/view, but has not called");
    assert_eq!(node.names("/api/v1/pods"), ["other-node-1", "web-node-1"]);
    assert_eq!(node.get("/api/v1/nodes/node-1").json()["kind"], "Node");
    let mut namespaces = node.get("/api/v1/namespaces?watch=1");
    assert_eq!(namespaces.event_of("shop"), "ADDED");
    node.api_server.cluster().add_namespace("new");
    assert_eq!(namespaces.event_of("new"), "ADDED");
    assert_eq!(node.names("/api/v1/namespaces"), ["new", "shop"]);
    let asked = node.targets_of(&node.token);
    assert!(asked.iter().all(|target| target.ends_with("reviews") || target == "/readyz"), "{asked:?}");

    assert!(!node.is_forwarded("/api/v1/namespaces/shop/pods/web-node-1"));
    assert!(
        node.is_forwarded("/api/v1/namespaces/shop/pods/elsewhere")
            && node.is_forwarded("/api/v1/nodes/node-2")
    );
    let metric = |name: &str, answer: &str| {
        node.tls
            .server
            .metric(&format!(r#"pods_api_agent_{name}_total{{account="shop/agent",answer="{answer}"}}"#))
    };
    assert_eq!((metric("requests", "here"), metric("requests", "forwarded")), (Some(5.0), Some(2.0)));
    assert_eq!(metric("sent_bytes", "forwarded"), Some(178.0));
    node.tls.server.wait_for_report("forwarded: 2 requests, 178 B (nodes, pods)");
    assert!(!node.tls.server.http("/readyz?verbose").1.contains("has not called"));
}

#[test]
fn label_alone_allows_no_lookup() {
    assert!(Node::start("node", &[]).is_forwarded(&format!("/lookup?uid={WEB}")));
}

#[test]
fn first_request_fixes_the_view() {
    let mut node = Node::start("cluster", &[]);
    assert!(node.is_forwarded("/api/v1/pods"));
    assert_eq!(node.names("/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-1").len(), 2);
    let watch = node.get("/api/v1/pods?watch=1");
    node.tls.server.wait_for_report("shop/agent watches all pods of the cluster");
    drop(watch);
    eventually("the end of the watch", TIMEOUT, || {
        (!node.tls.server.http("/readyz?verbose").1.contains("watches all pods")).then_some(())
    });
    node.tls.server.write_manifest("web.json", &agent_manifest("node"));
    node.restart();
    assert!(node.is_forwarded("/api/v1/pods"));
}

#[test]
fn callers_with_and_without_the_label_get_protobuf_if_they_prefer_it() {
    let node = Node::start("node", &[&format!("--allow=pod-uid={OTHER}")]);
    let content_type = |token: &str| {
        let accept = "Accept: application/vnd.kubernetes.protobuf,application/json";
        let head = format!("GET /api/v1/pods HTTP/1.0\r\nAuthorization: Bearer {token}\r\n{accept}\r\n\r\n");
        let headers = exchange(node.tls.connect(), &head).headers;
        headers.iter().find_map(|header| header.strip_prefix("content-type: ")).unwrap().to_owned()
    };
    assert_eq!(content_type(&node.token), "application/vnd.kubernetes.protobuf");
    assert_eq!(content_type(&token_of(&node.tls.issuer, OTHER)), "application/vnd.kubernetes.protobuf");
}

#[test]
fn server_that_may_not_read_namespaces_forwards_and_says_so() {
    let node = Node::start("node", &[]);
    node.api_server.cluster().forbids_server = true;
    assert!(node.is_forwarded("/api/v1/namespaces"));
    node.tls.server.wait_for_report("this server may not list and watch namespaces");
}

#[test]
fn forbidden_namespaces_are_a_problem_of_agents_only_if_one_has_asked() {
    let node = Node::with_pods_of_cluster();
    node.api_server.cluster().forbidden_resource = Some("namespaces");
    assert_eq!(node.get("/api/v1/nodes/node-1").code, 200);
    let server = &node.tls.server;
    MetadataFollower::new(&server.socket(), &[ObjectKind::Namespace]).until_state(State::Forbidden);
    let report = String::from_utf8(server.client(&["doctor"]).stdout).unwrap();
    assert!(report.contains("grant it") && !report.contains("namespaces are forwarded"), "{report}");

    assert!(node.is_forwarded("/api/v1/namespaces"));
    server.wait_for_report("requests for namespaces are forwarded");
}

#[test]
fn unknown_view_is_refused_with_the_reason() {
    let node = Node::start("nodes", &[]);
    assert!(message(node.get("/api/v1/pods")).contains("set it to node or cluster"));
}

#[test]
fn directory_for_agents_has_the_authority() {
    let node = Node::start("node", &[]);
    let file = node.tls.state_directory().join("serviceaccount/ca.crt");
    let authorities = eventually("the directory", TIMEOUT, || fs::read_to_string(&file).ok());
    assert_eq!(authorities, fs::read_to_string(node.tls.agent_file("ca.crt")).unwrap());
}
