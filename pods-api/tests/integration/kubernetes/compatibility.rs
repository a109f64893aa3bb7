//! What clients do at the API server or at the kubelet works here, with default flags.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;

use k8s_pb::api::core::v1::{Pod, PodList};
use k8s_pb::apimachinery::pkg::runtime::Unknown;
use prost::Message as _;
use serde_json::json;

use super::client::{exchange, get};
use super::tls::TlsServer;
use super::{WEB, manifest};
use crate::harness::{Server, Setup, TIMEOUT, succeed};
use crate::support::documents::commands;

const POD: &str = "/api/v1/namespaces/shop/pods/web-node-1";

fn with_default_flags() -> Server {
    Setup::new().kubernetes().manifest("web.json", &manifest(WEB, "web", "a")).start()
}

/// Connects with the strict checks that Python 3.13 has by default. `name` is what the client verifies.
fn verify_strictly(tls: &TlsServer, name: &[&str]) {
    let mut openssl = Command::new("openssl");
    openssl.args([
        "s_client",
        "-x509_strict",
        "-verify_return_error",
        "-connect",
        &tls.address().to_string(),
    ]);
    succeed(
        openssl.args(name).arg("-CAfile").arg(tls.agent_file("ca.crt")).stdin(std::process::Stdio::null()),
    );
}

#[test]
fn agent_that_starts_can_read_every_pod_without_a_pause() {
    let server = with_default_flags();
    let socket = server.kubernetes_socket();
    // One get for each container of a full node, and for the namespace of each.
    for (target, code, count) in [(POD, 200, 500), ("/api/v1/namespaces/shop", 403, 500), ("/pods", 200, 250)]
    {
        assert!((0..count).all(|_| get(&socket, target).code == code), "{target}");
    }
}

#[test]
fn strict_clients_accept_the_own_and_the_documented_authority() {
    verify_strictly(&TlsServer::start(&[]), &["-verify_ip", "127.0.0.1"]);
    let directory = tempfile::tempdir().unwrap();
    let commands = commands("docs/proxy/tls.md", "## Agents without a setting for a kubeconfig");
    succeed(Command::new("sh").current_dir(&directory).args(["-c", commands.lines().next().unwrap()]));
    let tls = TlsServer::start(&[&format!("--tls-ca={}", directory.path().display())]);
    verify_strictly(&tls, &["-verify_ip", "127.0.0.1"]);
    assert!(!tls.server.log().contains("strict clients"));
}

#[test]
fn certificate_has_the_names_of_the_node_and_of_the_api_server() {
    let tls = TlsServer::start(&[]);
    for name in ["node-1", "localhost", "kubernetes.default.svc"] {
        verify_strictly(&tls, &["-verify_hostname", name]);
    }
}

#[test]
fn only_health_and_version_need_no_token() {
    let tls = TlsServer::start(&["--allow=unknown"]);
    let code = |target: &str| exchange(tls.connect(), &format!("GET {target} HTTP/1.0\r\n\r\n")).code;
    for target in ["/readyz", "/livez", "/healthz", "/version", "/version/", "/readyz?verbose", "/livez/ping"]
    {
        assert_eq!(code(target), 200, "{target}");
        assert_eq!(tls.get("invalid", target).code, 401, "{target}");
    }
    for target in ["/api", "/api/v1", "/apis", "/pods", "/api/v1/pods", POD, "/healthz/../pods", "/"] {
        assert_eq!(code(target), 401, "{target}");
    }
}

#[test]
fn each_event_of_a_watch_is_one_chunk() {
    let server = with_default_flags();
    let mut stream = UnixStream::connect(server.kubernetes_socket()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
        .write_all(b"GET /api/v1/pods?watch=1&timeoutSeconds=9999999999 HTTP/1.1\r\nHost: node\r\n\r\n")
        .unwrap();
    let mut stream = BufReader::new(stream);
    let mut lines = stream.by_ref().lines().map(Result::unwrap);
    let size = lines.by_ref().skip_while(|line| !line.is_empty()).nth(1).unwrap();
    let mut chunk = vec![0; usize::from_str_radix(&size, 16).unwrap()];
    stream.read_exact(&mut chunk).unwrap();
    let event: serde_json::Value = serde_json::from_slice(&chunk).unwrap();
    assert_eq!((&event["type"], chunk.last()), (&json!("ADDED"), Some(&b'\n')));
}

#[test]
fn answers_have_the_form_of_those_of_the_api_server() {
    let server = with_default_flags();
    let socket = server.kubernetes_socket();
    let pod = get(&socket, &format!("{POD}/status")).json();
    assert_eq!(
        (&pod["metadata"]["uid"], &pod["spec"]["containers"][0]["resources"]),
        (&json!(WEB), &json!({}))
    );
    let missing = get(&socket, "/api/v1/namespaces/shop/pods/none").json();
    assert_eq!(missing["details"], json!({"name": "none", "kind": "pods"}));
    for target in [POD, "/api/v1/pods", "/version", "/unknown"] {
        let mut stream = UnixStream::connect(&socket).unwrap();
        write!(stream, "GET {target} HTTP/1.0\r\n\r\n").unwrap();
        assert!(std::io::read_to_string(stream).unwrap().ends_with("}\n"), "{target}");
    }
}

#[test]
fn client_that_accepts_only_protobuf_gets_the_fields_that_its_rule_shows() {
    let rule = format!("--allow=uid={},fields=metadata+spec.nodeName", rustix::process::geteuid().as_raw());
    let setup = Setup::new().kubernetes().examples().argument(&rule);
    let server = setup.manifest("shop-web.json", &manifest(WEB, "web", "a")).start();
    let object = |target: &str, kind: &str| {
        let mut stream = UnixStream::connect(server.kubernetes_socket()).unwrap();
        write!(stream, "GET {target} HTTP/1.0\r\nAccept: application/vnd.kubernetes.protobuf\r\n\r\n")
            .unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let start = response.windows(8).position(|bytes| bytes == b"\r\n\r\nk8s\0").expect("an envelope");
        let envelope = Unknown::decode(&response[start + 8..]).unwrap();
        assert_eq!(envelope.type_meta.unwrap().kind(), kind);
        envelope.raw.unwrap()
    };
    let pod = Pod::decode(&*object(POD, "Pod")).unwrap();
    let list = PodList::decode(&*object("/api/v1/pods?labelSelector=note", "PodList")).unwrap();
    assert_eq!(list.items, std::slice::from_ref(&pod));
    let (spec, json) = (pod.spec.unwrap(), get(&server.kubernetes_socket(), POD).json());
    assert_eq!((spec.node_name(), spec.containers.len(), pod.status), ("node-1", 0, None));
    assert_eq!(json["metadata"]["resourceVersion"], pod.metadata.unwrap().resource_version());
}
