//! A refused caller takes nothing from others, and the log says why it was refused.

use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::process::Command;

use pods_api_kubernetes::tokens::testing::TokenIssuer;
use rustix::process::geteuid;
use serde_json::json;
use tonic::Code;

use super::client::get;
use super::tls::TlsServer;
use super::{OTHER, WEB, manifest, setup};
use crate::harness::{
    BINARY, Need, Server, TIMEOUT, can_run, command_without_flags, eventually, stderr, succeed,
};
use crate::raw::{LIST, RawClient};

/// Waits for a line of the log that has all these parts.
#[track_caller]
fn logged(server: &Server, parts: &[&str]) -> String {
    eventually(&format!("{parts:?} in the log"), TIMEOUT, || {
        let log = server.log();
        let mut lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.find(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned)
    })
}

/// Opens a gRPC connection, and lists the pods with this result.
#[track_caller]
fn connection_after_list(server: &Server, expected: Code) -> RawClient {
    let mut client = RawClient::connect(&server.socket());
    assert_eq!(client.run(LIST, &[], &[]).code(), expected);
    client
}

/// Adds a pod, and waits until the server accepts its tokens.
fn add_pod(tls: &TlsServer, uid: &str, name: &str) {
    tls.server.write_manifest(&format!("{name}.json"), &manifest(uid, name, "a"));
    let token = tls.issuer.token(uid);
    eventually("the pod to be known", TIMEOUT, || (tls.get(&token, "/api").code == 200).then_some(()));
}

#[test]
fn pods_without_a_rule_hold_no_connections_over_tls() {
    let tls = TlsServer::start(&[&format!("--allow=uid={}", geteuid().as_raw()), "--max-connections=8"]);
    let pods = [1, 2, 3, 4].map(|number| (format!("7c0f6a52-0000-4000-8000-00000000000{number}"), number));
    pods.iter().for_each(|(uid, number)| add_pod(&tls, uid, &format!("p{number}")));
    let mut held = Vec::new();
    for (uid, _) in &pods {
        for (target, code) in [("/api/v1/pods", "403"), ("/api", "200")] {
            let (mut connection, token) = (BufReader::new(tls.connect()), tls.issuer.token(uid));
            let head =
                format!("GET {target} HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {token}\r\n\r\n");
            connection.get_mut().write_all(head.as_bytes()).unwrap();
            let mut status = String::new();
            connection.read_line(&mut status).unwrap();
            assert!(status.contains(code), "{status}");
            held.push(connection);
        }
    }
    assert!(succeed(&mut tls.server.client_command(&["get", "pods", "-A"])).contains("p4-node-1"));
    logged(&tls.server, &["shop/p4-node-1", "no --allow rule matches this caller"]);
    for mut connection in held {
        connection.read_to_end(&mut Vec::new()).expect("the server closes the connection");
    }
}

#[test]
fn callers_without_a_rule_hold_no_connections_of_the_sockets() {
    // The rule is about a group, and this program is the same caller with and without the group.
    let server =
        setup().arguments(&["--allow=gid=4242", "--max-connections=2", "--caller-share=100"]).start();
    let _grpc = [(); 2].map(|()| connection_after_list(&server, Code::PermissionDenied));
    assert_eq!(server.metric(r#"pods_api_held{resource="unadmitted_connections"}"#), Some(2.0));
    let _http = [(); 2].map(|()| UnixStream::connect(server.kubernetes_socket()).unwrap());
    assert_eq!(get(&server.kubernetes_socket(), "/api/v1/pods").code, 403);
    assert_eq!(server.metric(r#"pods_api_held{resource="connections"}"#), Some(0.0));
    if can_run(&[Need::OtherUsers]) {
        let mut member = command_without_flags("setpriv");
        succeed(member.args(["--groups=4242", BINARY, "get", "pods", "-A", "--socket"]).arg(server.socket()));
    }
}

#[test]
fn connection_beyond_the_limit_of_the_server_gets_the_reason_and_is_counted() {
    // Only the programs of root are separate callers.
    if !can_run(&[Need::Root]) {
        return;
    }
    let server = setup().arguments(&["--max-connections=2", "--caller-share=100"]).start();
    let _open = [(); 2].map(|()| connection_after_list(&server, Code::Ok));
    let refusal = stderr(&server.client(&["get", "pods", "-A"]));
    assert!(refusal.contains("the limit of 2 connections"), "{refusal}");
    assert!(server.metric("pods_api_connections_refused_total") >= Some(1.0));
}

#[test]
fn renewed_tokens_work_beside_a_pod_with_an_invalid_one() {
    let tls = TlsServer::start(&["--allow=namespace=shop"]);
    add_pod(&tls, OTHER, "other");
    // The server does not know this key, so it asks the API server.
    let issuer = TokenIssuer::new("k2");
    let invalid = issuer.token(OTHER);
    for _ in 0..5 {
        for _ in 0..25 {
            assert_ne!(tls.get(&invalid, "/api/v1/pods").code, 200);
        }
        let renewed = issuer.token(WEB);
        tls.api_server.as_ref().unwrap().accept(&renewed, WEB);
        assert_eq!(tls.get(&renewed, "/api/v1/pods").code, 200);
    }
    assert!(tls.refusal(&invalid).contains("the API server rejects the token"));
}

#[test]
fn refused_token_is_logged_once_for_each_pod_and_stays_text() {
    let tls = TlsServer::start(&["--allow=namespace=shop"]);
    let claims = json!({"iss": "i", "aud": "a", "exp": u32::MAX, "kubernetes.io": {"pod": {"uid": OTHER}}});
    let key = format!("\n\u{1b}[31mFORGED{}", "x".repeat(10_000));
    let forged = tls.issuer.sign(&json!({"alg": "ES256", "kid": key}), &claims);
    let wrongly_signed = TokenIssuer::new("k1").token(WEB);
    assert_eq!(tls.get(&tls.issuer.token(WEB), "/api/v1/pods").code, 200, "the server has the keys");
    // Without its rights, the server gives the key's name as the reason.
    tls.api_server.as_ref().unwrap().grant_rights(false);
    for _ in 0..3 {
        assert_eq!([&forged, &wrongly_signed].map(|token| tls.get(token, "/api/v1/pods").code), [503, 401]);
    }
    let line = logged(&tls.server, &["address=127.0.0.1", "does not know its key", "FORGED"]);
    assert!(line.len() < 2000 && !line.contains('\u{1b}'), "{line}");
    logged(&tls.server, &["shop/web-node-1", "the signature of the token is wrong"]);
    let log = tls.server.log();
    assert!(log.matches("because of its token").count() == 2 && !log.contains(&wrongly_signed), "{log}");
    assert_eq!(tls.server.metric(r#"pods_api_requests_rejected_total{reason="token"}"#), Some(6.0));
}

#[test]
fn name_of_a_refused_program_stays_text_in_the_log() {
    if !can_run(&[Need::Executables]) {
        return;
    }
    let server = setup().argument("--allow=uid=4242").start();
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = directory.path().join("x\r\n\u{1b}[31m\u{2028}SECOND-LINE");
    // Not `fs::copy`: a process that another test starts meanwhile could keep the file open for writing.
    succeed(Command::new("sh").args(["-c", r#"cp "$(command -v curl)" "$0""#]).arg(&program));
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let mut curl = Command::new(&program);
    curl.args(["--silent", "--unix-socket"]).arg(server.kubernetes_socket()).arg("http://node/api/v1/pods");
    assert!(succeed(&mut curl).contains("Forbidden"));
    logged(&server, &["call refused by the access policy", "no --allow rule matches this caller"]);
    let log = server.log();
    let mut lines = log.lines().filter(|line| line.contains("SECOND-LINE"));
    assert!(lines.next().unwrap().contains("call refused") && lines.next().is_none(), "{log}");
    assert!(!log.contains(['\r', '\u{1b}', '\u{2028}']), "{log:?}");
}

#[test]
fn missing_right_to_review_tokens_is_reported_before_a_token_needs_it() {
    let mut tls = TlsServer::start(&[]);
    let doctor = |server: &Server| server.client(&["doctor"]);
    assert!(doctor(&tls.server).status.success());
    tls.server.stop();
    tls.api_server.as_ref().unwrap().grant_rights(false);
    tls.server.restart();
    logged(&tls.server, &["WARN", "may not create TokenReviews", "grant it the verb create"]);
    let report = eventually("doctor to name the right", TIMEOUT, || {
        let report = String::from_utf8(doctor(&tls.server).stdout).unwrap();
        // The socket answers a moment before the port.
        (report.contains("may not create TokenReviews") && report.contains("also at https")).then_some(report)
    });
    assert!(report.lines().any(|line| line.starts_with("degraded  kubernetes")), "{report}");
}
