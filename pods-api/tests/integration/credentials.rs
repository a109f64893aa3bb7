//! The server with the credentials and the environment of real nodes, and an API server on loopback.

use std::collections::HashMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Query, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use pods_api_kubernetes::tokens::testing::{TokenApiServer, TokenIssuer};
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::harness::{ChildGuard, Setup, TIMEOUT, binary, eventually};

/// The name of the node. It is neither in the kubeconfig nor the name of this machine.
const NODE: &str = "i-0abc";

/// An API server with one pod, and the files of a server that has a token for it.
struct Node {
    files: TempDir,
    /// Whether the API server answers all requests with 429.
    is_overloaded: Arc<AtomicBool>,
    _runtime: Runtime,
}

impl Node {
    fn new() -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let address: SocketAddr = listener.local_addr().unwrap();
        let is_overloaded = Arc::new(AtomicBool::new(false));
        let router = Router::new().fallback(respond).with_state(is_overloaded.clone());
        runtime.spawn(async move { axum::serve(listener, router).await });
        let node = Self { files: tempfile::tempdir().unwrap(), is_overloaded, _runtime: runtime };
        fs::write(node.path("kubeconfig"), kubeconfig(&format!("http://{address}"), "t")).unwrap();
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// The command of a server without `--node-name`.
    fn server(&self) -> Command {
        let mut command = binary();
        command.args([
            "serve",
            "--sources=apiserver",
            "--ebpf=off",
            "--socket=pods.sock",
            "--state-dir=state",
        ]);
        command.arg("--kubeconfig=kubeconfig").current_dir(self.files.path()).env_remove("NOTIFY_SOCKET");
        command.stdin(Stdio::null()).stderr(File::create(self.path("log")).unwrap());
        command
    }

    /// Starts a server, and waits until it serves the pod and has saved it.
    #[track_caller]
    fn serve(&self, command: &mut Command) -> ChildGuard {
        let server = ChildGuard(command.spawn().unwrap());
        eventually("the pod", TIMEOUT, || {
            let mut get = binary();
            let output =
                get.args(["get", "pods", "-A", "-oname", "--socket"]).arg(self.path("pods.sock")).output();
            (output.unwrap().stdout == b"pod/web\n" && self.path("state/pods").exists()).then_some(())
        });
        server
    }

    #[track_caller]
    fn wait_for_log(&self, text: &str) {
        eventually(text, TIMEOUT, || {
            fs::read_to_string(self.path("log")).unwrap().contains(text).then_some(())
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the log of the server:\n{}", fs::read_to_string(self.path("log")).unwrap_or_default());
        }
    }
}

fn kubeconfig(server: &str, token: &str) -> String {
    let config = json!({
        "clusters": [{"name": "c", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": {"token": token}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    });
    config.to_string()
}

async fn respond(
    State(is_overloaded): State<Arc<AtomicBool>>,
    Query(query): Query<HashMap<String, String>>,
    uri: Uri,
) -> Response {
    let is_own = query.get("fieldSelector").is_some_and(|selector| selector.ends_with(NODE));
    let pod = json!({
        "metadata": {"name": "web", "namespace": "default", "uid": "u1", "resourceVersion": "6"},
        "spec": {"nodeName": NODE, "containers": [{"name": "c", "image": "i"}]},
    });
    match uri.path() {
        _ if is_overloaded.load(Ordering::Relaxed) => StatusCode::TOO_MANY_REQUESTS.into_response(),
        "/apis/authentication.k8s.io/v1/selfsubjectreviews" => {
            let review = json!({"status": {"userInfo": {"username": format!("system:node:{NODE}")}}});
            (StatusCode::CREATED, Json(review)).into_response()
        }
        path if path.ends_with(NODE) => Json(json!({"metadata": {"name": NODE}})).into_response(),
        _ if !is_own => StatusCode::FORBIDDEN.into_response(),
        _ if query.contains_key("sendInitialEvents") => StatusCode::UNPROCESSABLE_ENTITY.into_response(),
        _ if query.contains_key("watch") => std::future::pending().await,
        _ => Json(json!({"metadata": {"resourceVersion": "6"}, "items": [pod]})).into_response(),
    }
}

#[test]
fn name_of_the_node_comes_from_the_api_server_and_outlasts_it_and_the_credentials() {
    let node = Node::new();
    drop(node.serve(&mut node.server()));
    node.is_overloaded.store(true, Ordering::Relaxed);
    drop(node.serve(&mut node.server()));
    fs::remove_file(node.path("kubeconfig")).unwrap();
    let _server = node.serve(&mut node.server());
    node.wait_for_log("/kubeconfig: No such file");
}

#[test]
fn server_that_learns_its_name_late_ends_only_if_systemd_starts_it_again() {
    for has_systemd in [false, true] {
        let node = Node::new();
        node.is_overloaded.store(true, Ordering::Relaxed);
        let variable = has_systemd.then(|| ("NOTIFY_SOCKET", node.path("notify")));
        let mut server = ChildGuard(node.server().envs(variable).spawn().unwrap());
        node.wait_for_log("using the host name");
        node.is_overloaded.store(false, Ordering::Relaxed);
        if has_systemd {
            assert_eq!(eventually("the end", TIMEOUT, || server.0.try_wait().unwrap()).code(), Some(1));
        } else {
            node.wait_for_log("they belong to the node i-0abc, but this server uses the name");
            assert_eq!(server.0.try_wait().unwrap(), None);
        }
        drop(server);
        node.serve(&mut node.server());
    }
}

#[test]
fn empty_entries_of_no_proxy_are_skipped() {
    let node = Node::new();
    // The API server is no proxy, so a request through it would fail.
    let config: serde_json::Value =
        serde_json::from_slice(&fs::read(node.path("kubeconfig")).unwrap()).unwrap();
    let proxy = config["clusters"][0]["cluster"]["server"].as_str().unwrap();
    let variables = [("HTTPS_PROXY", proxy), ("HTTP_PROXY", proxy), ("NO_PROXY", "127.0.0.0/8,,.svc,")];
    node.serve(node.server().envs(variables));
}

#[test]
fn keys_of_the_cluster_are_read_with_a_token_in_the_kubeconfig() {
    let (issuer, files) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let api_server = TokenApiServer::start(&[&issuer]);
    let [config, state] = ["kubeconfig", "state"].map(|name| files.path().join(name));
    fs::write(&config, kubeconfig(&api_server.url(), &issuer.token("pods-api"))).unwrap();
    let _server = Setup::new()
        .kubernetes()
        .argument("--kubernetes-listen=127.0.0.1:0")
        .argument(&format!("--state-dir={}", state.display()))
        .argument(&format!("--kubeconfig={}", config.display()))
        .start();
    eventually("the saved keys", TIMEOUT, || state.join("token-keys").exists().then_some(()));
}
