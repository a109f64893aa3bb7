//! TCP addresses: callers with service account tokens over TLS, and anonymous ones over plain HTTP.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube_client::config::{KubeConfigOptions, Kubeconfig};
use kube_client::core::params::ListParams;
use kube_client::{Api, Client, Config};
use pods_api_kubernetes::tokens::testing::{TokenApiServer, TokenIssuer};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;
use tempfile::TempDir;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::client::{Response, exchange, get};
use super::{OTHER, WEB, manifest, setup};
use crate::harness::{Server, Setup, TIMEOUT, binary, eventually, stderr, succeed};
use crate::support::port::ReservedPort;
use crate::support::runtime::node::executor;

/// A cluster whose API server has the keys of tokens, and a pods-api that serves agents over TLS.
pub(super) struct TlsServer {
    pub(super) server: Server,
    pub(super) issuer: TokenIssuer,
    /// `None` while it is away.
    pub(super) api_server: Option<TokenApiServer>,
    files: TempDir,
    /// Keeps the port for the next server or standby while none listens.
    _port: ReservedPort,
}

impl TlsServer {
    pub(super) fn start(arguments: &[&str]) -> Self {
        let issuer = TokenIssuer::new("k1");
        let api_server = TokenApiServer::start(&[&issuer]);
        let setup = setup().arguments(arguments).manifest("web.json", &manifest(WEB, "web", "a"));
        let tls = Self::with_api_server(&api_server.url(), issuer, setup);
        Self { api_server: Some(api_server), ..tls }
    }

    /// Starts a server whose API server has the key of `issuer`, and belongs to the test.
    pub(super) fn with_api_server(url: &str, issuer: TokenIssuer, setup: Setup) -> Self {
        let files = tempfile::tempdir().unwrap();
        let path = |name: &str| files.path().join(name);
        fs::write(path("own-token"), issuer.token("pods-api")).unwrap();
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"tokenFile": path("own-token")}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        fs::write(path("api-server"), kubeconfig.to_string()).unwrap();
        let port = ReservedPort::new();
        let server = setup
            .argument(&format!("--kubernetes-listen={}", port.address()))
            .argument(&format!("--state-dir={}", path("state").display()))
            .argument(&format!("--kubeconfig={}", path("api-server").display()))
            .start();
        let tls = Self { server, issuer, api_server: None, files, _port: port };
        eventually("the files for clients", TIMEOUT, || {
            let kubeconfigs = [tls.agent_file("kubeconfig"), tls.state_directory().join("kubeconfig")];
            kubeconfigs.iter().all(|file| file.exists()).then_some(())
        });
        tls
    }

    pub(super) fn state_directory(&self) -> PathBuf {
        self.files.path().join("state")
    }

    /// A file of the directory that agents mount.
    pub(super) fn agent_file(&self, name: &str) -> PathBuf {
        self.server.kubernetes_socket().with_file_name("agent").join(name)
    }

    /// The kubeconfig of agents, with another place for the token.
    fn kubeconfig(&self, token: &str) -> Kubeconfig {
        let file = self.files.path().join("token");
        fs::write(&file, token).unwrap();
        let text = fs::read_to_string(self.agent_file("kubeconfig")).unwrap();
        let place = "/var/run/secrets/kubernetes.io/serviceaccount/token";
        assert!(text.contains(place), "{text}");
        Kubeconfig::from_yaml(&text.replace(place, file.to_str().unwrap())).unwrap()
    }

    pub(super) fn address(&self) -> SocketAddr {
        let config = self.kubeconfig("");
        let server = config.clusters[0].cluster.as_ref().unwrap().server.clone().unwrap();
        server.strip_prefix("https://").unwrap().parse().unwrap()
    }

    /// Opens a connection that trusts the server's authority.
    pub(super) fn connect(&self) -> StreamOwned<ClientConnection, TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.agent_file("ca.crt")).unwrap()).unwrap();
        #[expect(deprecated, reason = "it lacks post-quantum algorithms, which a test can do without")]
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let address = self.address();
        let connection = ClientConnection::new(Arc::new(config), address.ip().into()).unwrap();
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        StreamOwned::new(connection, stream)
    }

    pub(super) fn get(&self, token: &str, target: &str) -> Response {
        let head = format!("GET {target} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n");
        exchange(self.connect(), &head)
    }

    /// The message of the refusal that a token gets.
    #[track_caller]
    pub(super) fn refusal(&self, token: &str) -> String {
        let response = self.get(token, "/api/v1/pods");
        assert!(response.headers.iter().any(|header| header == "www-authenticate: bearer"));
        let status = response.json();
        assert_eq!(
            (&status["kind"], &status["reason"], &status["code"]),
            (&json!("Status"), &json!("Unauthorized"), &json!(401))
        );
        status["message"].as_str().unwrap().to_owned()
    }
}

/// Lists the pods as a client with this kubeconfig. Returns their names.
fn listed_names(config: Kubeconfig) -> Vec<String> {
    executor().block_on(async {
        let config = Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await.unwrap();
        let pods = Api::<Pod>::all(Client::try_from(config).unwrap());
        let list = pods.list(&ListParams::default()).await.unwrap();
        list.items.into_iter().filter_map(|pod| pod.metadata.name).collect()
    })
}

#[test]
fn agent_reads_pods_with_its_token_also_without_the_api_server() {
    let mut tls = TlsServer::start(&["--allow=namespace=shop,profile=no-env"]);
    let names = |tls: &TlsServer| listed_names(tls.kubeconfig(&tls.issuer.token(WEB)));
    assert_eq!(names(&tls), ["web-node-1"]);
    assert_eq!(tls.get(&tls.issuer.token(WEB), &format!("/lookup?uid={WEB}")).code, 200);

    // The keys and the certificate authority survive a restart.
    drop(tls.api_server.take());
    let authority = fs::read(tls.agent_file("ca.crt")).unwrap();
    tls.server.stop();
    fs::remove_file(tls.agent_file("kubeconfig")).unwrap();
    tls.server.restart();
    eventually("the new kubeconfig", TIMEOUT, || tls.agent_file("kubeconfig").exists().then_some(()));
    eventually("the server to be ready", TIMEOUT, || {
        (tls.get(&tls.issuer.token(WEB), "/api/v1/pods").code == 200).then_some(())
    });
    assert_eq!(names(&tls), ["web-node-1"]);
    assert_eq!(fs::read(tls.agent_file("ca.crt")).unwrap(), authority);
}

#[test]
fn access_rules_apply_to_the_pod_of_a_token() {
    let tls = TlsServer::start(&["--allow=uid=0", &format!("--allow=pod-uid={WEB},methods=list")]);
    tls.server.write_manifest("other.json", &manifest(OTHER, "other", "a"));
    let (web, other) = (tls.issuer.token(WEB), tls.issuer.token(OTHER));
    assert_eq!(tls.get(&web, "/api/v1/pods").code, 200);
    assert_eq!(tls.get(&web, "/api/v1/pods?watch=1").code, 403);
    assert_eq!(tls.get(&web, &format!("/lookup?uid={WEB}")).code, 403);
    eventually("the other pod to be known", TIMEOUT, || {
        (tls.get(&other, "/api/v1/pods").code == 403).then_some(())
    });
    let message = tls.get(&other, "/api/v1/pods").json()["message"].to_string();
    assert!(message.contains("add the rule namespace=shop,profile=redacted to allow it"), "{message}");
}

#[test]
fn tokens_that_prove_nothing_are_refused_with_the_reason() {
    let tls = TlsServer::start(&["--allow=namespace=shop"]);
    let mut watch = tls.get(&tls.issuer.token(WEB), "/api/v1/pods?watch=1");
    assert_eq!(watch.event_of("web-node-1"), "ADDED");
    let expired = tls.issuer.token_with(WEB, &json!({"nbf": 1, "exp": 2}));
    let elsewhere = "7c0f6a52-0000-4000-8000-0000000000ff";
    for (token, expected) in [
        (expired, "read its file again"),
        (TokenIssuer::new("k1").token(WEB), "signature of the token is wrong"),
        (TokenIssuer::new("k2").token(WEB), "the API server rejects the token"),
        (tls.issuer.token_with(elsewhere, &json!({"nbf": 1})), "not on this node"),
        // A forged token does not show which pods are on the node.
        (TokenIssuer::new("k1").token(elsewhere), "signature of the token is wrong"),
        ("abc".to_owned(), "not that of a pod"),
    ] {
        let message = tls.refusal(&token);
        assert!(message.contains(expected), "{message}");
    }
    let response = exchange(tls.connect(), "GET /api/v1/pods HTTP/1.0\r\n\r\n");
    assert_eq!(response.code, 401);
    tls.server.write_manifest("web.json", &manifest(WEB, "web", "b"));
    assert_eq!(watch.event_of("web-node-1"), "MODIFIED", "nothing else was disturbed");
}

#[test]
fn watch_over_tcp_is_listed_with_its_address() {
    let own_rule = format!("--allow=uid={}", rustix::process::geteuid().as_raw());
    let tls = TlsServer::start(&[&own_rule, "--allow=namespace=shop"]);
    let mut watch = tls.get(&tls.issuer.token(WEB), "/api/v1/pods?watch=1");
    assert_eq!(watch.event_of("web-node-1"), "ADDED");
    let list = succeed(&mut tls.server.client_command(&["get", "watches", "--no-headers"]));
    assert!(list.contains("shop/web-node-1") && list.contains("127.0.0.1:"), "{list}");
}

#[test]
fn user_of_the_server_gets_a_ready_configuration() {
    let mut tls = TlsServer::start(&[]);
    let state = tls.state_directory();
    let print = || binary().args(["kubeconfig", "--state-dir"]).arg(&state).output().unwrap();
    let printed = print();
    assert_eq!(stderr(&printed), "");
    let config = Kubeconfig::from_yaml(&String::from_utf8(printed.stdout).unwrap()).unwrap();
    assert_eq!(listed_names(config), ["web-node-1"]);
    assert!(tls.server.stop().success());
    assert!(stderr(&print()).starts_with("nothing listens on 127.0.0.1:"), "{}", stderr(&print()));
    fs::remove_file(state.join("kubeconfig")).unwrap();
    let error = String::from_utf8(print().stderr).unwrap();
    assert!(error.contains("--kubernetes-listen"), "{error}");
}

#[test]
fn idle_connections_and_endless_requests_keep_no_one_out() {
    let tls = TlsServer::start(&["--allow=namespace=shop", "--max-connections=16"]);
    let (address, token) = (tls.address(), tls.issuer.token(WEB));
    let mut watch = tls.get(&token, "/api/v1/pods?watch=1");
    assert_eq!(watch.event_of("web-node-1"), "ADDED");
    let idle: Vec<_> = (0..1000).map(|_| TcpStream::connect(address).unwrap()).collect();
    assert_eq!(tls.get(&token, "/api/v1/pods").code, 200);

    let memory = || {
        let status = fs::read_to_string(format!("/proc/{}/status", tls.server.pid())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse::<usize>().unwrap()
    };
    let before = memory();
    let mut client = tls.connect();
    client.write_all(b"GET /api/v1/pods?labelSelector=").unwrap();
    let piece = [b'a'; 64 << 10];
    let sent = (0..1600).take_while(|_| client.write_all(&piece).is_ok()).count();
    assert!(sent < 1600, "the server reads 100 MB");
    assert!(memory() < before + (16 << 10), "{} kB more", memory() - before);

    tls.server.write_manifest("web.json", &manifest(WEB, "web", "b"));
    assert_eq!(watch.event_of("web-node-1"), "MODIFIED");
    drop(idle);
}

#[test]
fn plain_request_to_the_tls_port_is_told_to_use_tls() {
    let tls = TlsServer::start(&[]);
    let mut stream = TcpStream::connect(tls.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"GET /api/v1/pods HTTP/1.0\r\n\r\n").unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.starts_with("HTTP/1.0 400 ") && response.contains("https://"), "{response}");
}

#[test]
fn client_that_trusts_another_authority_is_logged() {
    let (tls, other) = (TlsServer::start(&[]), TlsServer::start(&[]));
    let mut curl = Command::new("curl");
    curl.args(["--noproxy", "*", "--cacert"]).arg(other.agent_file("ca.crt"));
    assert!(!curl.arg(format!("https://{}", tls.address())).output().unwrap().status.success());
    eventually("a warning", TIMEOUT, || {
        tls.server.log().contains("restart the client address=127.0.0.1").then_some(())
    });
    assert_eq!(tls.server.metric(r#"pods_api_requests_rejected_total{reason="certificate"}"#), Some(1.0));
}

#[test]
fn without_tls_callers_are_anonymous() {
    let port = ReservedPort::new();
    let answer = |rules: &[&str]| {
        let setup = setup().argument(&format!("--kubernetes-http={}", port.number())).arguments(rules);
        let server = setup.manifest("web.json", &manifest(WEB, "web", "a")).start();
        let stream = eventually("the server to listen on the port", TIMEOUT, || {
            TcpStream::connect(port.address()).ok()
        });
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(get(&server.kubernetes_socket(), "/version").code, 200);
        exchange(stream, "GET /api/v1/pods HTTP/1.0\r\n\r\n")
    };
    assert_eq!(answer(&[]).code, 403, "no default rule admits them");
    let refusal = answer(&["--allow=serviceaccount=monitoring/agent"]).json()["message"].to_string();
    assert!(refusal.contains("put --allow unknown,profile=redacted before that rule"), "{refusal}");
    assert_eq!(answer(&["--allow=unknown"]).code, 200);
}
