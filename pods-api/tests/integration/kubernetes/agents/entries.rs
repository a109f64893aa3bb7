//! Entries of `--accounts-dir` for callers with a token, at the server and at the standby.

use std::io::Read as _;

use tempfile::TempDir;

use super::*;

const AGENT: &str = "agent-pod";
const NEIGHBOUR: &str = "neighbour-pod";
const PLAIN: &str = "plain-pod";

/// A node with the moved agents [`AGENT`] and [`NEIGHBOUR`], and with [`PLAIN`], which has no label. Each has a
/// service account of its name.
fn start() -> (Node, TempDir) {
    let accounts = tempfile::tempdir().unwrap();
    let flag = format!("--accounts-dir={}", accounts.path().display());
    let node = Node::start("node", &["--sources=apiserver,manifest", "--rate-limit-qps=10000", &flag]);
    for uid in [AGENT, NEIGHBOUR, PLAIN] {
        let mut pod = pod("shop", &uid.replace('-', ""));
        pod["metadata"]["uid"] = uid.into();
        pod["spec"]["serviceAccountName"] = uid.into();
        if uid != PLAIN {
            pod["metadata"]["labels"] = json!({"pods-api/view": "node"});
        }
        node.api_server.cluster().put("pods", pod);
    }
    node.add_pod("bank", "db");
    (node, accounts)
}

fn write_entry(accounts: &TempDir, pod: &str, options: &str) {
    let hidden = accounts.path().join(".new");
    fs::write(&hidden, format!("serviceAccount: shop/{pod}\n{options}")).unwrap();
    fs::rename(hidden, accounts.path().join(pod)).unwrap();
}

fn get(node: &Node, pod: &str, target: &str) -> Response {
    node.tls.get(&token_of(&node.tls.issuer, pod), target)
}

/// Opens a watch of pods, and returns a call that waits until the server has closed its connection.
fn open_watch(node: &Node, pod: &str) -> impl FnOnce() + use<> {
    let token = token_of(&node.tls.issuer, pod);
    let mut connection = node.tls.connect();
    write!(connection, "GET /api/v1/pods?watch=1 HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
    let mut status = [0; 12];
    connection.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.0 200");
    move || {
        let end = connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_ne!(end, Err(std::io::ErrorKind::WouldBlock), "the watch is still open");
    }
}

/// Opens a watch of a pod that does not exist yet. Returns a call that creates it, and expects its event.
fn open_quiet_watch(node: &Node, pod_uid: &str) -> impl FnOnce(&Node) + use<> {
    let mut watch = get(node, pod_uid, "/api/v1/pods?watch=1&labelSelector=late");
    move |node| {
        let mut late = pod("shop", "late");
        late["metadata"]["labels"] = json!({"late": "yes"});
        node.api_server.cluster().put("pods", late);
        assert_eq!(watch.event_of("late"), "ADDED");
    }
}

fn saved_callers(node: &Node) -> String {
    fs::read_to_string(node.tls.state_directory().join("ruled-callers")).unwrap()
}

#[test]
fn change_of_an_entry_ends_the_watches_of_its_tokens() {
    let (node, accounts) = start();
    let advice = message(get(&node, PLAIN, "/api/v1/pods"));
    assert!(advice.contains("add a file with the line \"serviceAccount: shop/plain-pod\""), "{advice}");
    let expect_event = open_quiet_watch(&node, NEIGHBOUR);

    // So far, RBAC has decided about the moved agent.
    let expect_end = open_watch(&node, AGENT);
    write_entry(&accounts, AGENT, "namespaces: [bank]");
    expect_end();
    assert!(saved_callers(&node).ends_with(r#","serviceaccount=shop/agent-pod"]"#));
    assert_eq!(get(&node, AGENT, "/api/v1/pods").json()["items"].as_array().unwrap().len(), 1);

    write_entry(&accounts, PLAIN, "");
    node.tls.server.wait_for_report("the entry \"plain-pod\" admits");
    for pod in [AGENT, PLAIN] {
        let expect_end = open_watch(&node, pod);
        write_entry(&accounts, pod, "enabled: false");
        expect_end();
        assert!(message(get(&node, pod, "/api/v1/pods")).contains("has enabled: false"));
        let labels = format!(r#"{{rule="serviceaccount=shop/{pod}",entry="{pod}"}}"#);
        let metric =
            |name: &str| node.tls.server.metric(&format!("pods_api_access_{name}_total{labels}")).unwrap();
        assert!(metric("calls") >= 2.0 && metric("sent_bytes") > 100.0 && metric("denials") == 1.0, "{pod}");
    }
    expect_event(&node);
}

#[test]
fn standby_follows_the_entries_while_the_server_is_down() {
    let (mut node, accounts) = start();
    node.start_standby();
    assert!(node.tls.server.stop().success());
    let expect_event = open_quiet_watch(&node, NEIGHBOUR);
    let expect_end = open_watch(&node, AGENT);

    write_entry(&accounts, AGENT, "namespaces: [bank]");
    expect_end();
    assert_eq!(get(&node, AGENT, "/api/v1/pods").code, 503);
    assert!(!saved_callers(&node).contains(AGENT));
    expect_event(&node);
}
