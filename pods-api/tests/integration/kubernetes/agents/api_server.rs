//! An API server for tests of agents. It records requests, and can go away and come back at the same port.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// The running server.
pub(super) struct FakeApiServer {
    address: SocketAddr,
    cluster: Arc<Cluster>,
    _runtime: Runtime,
}

struct Cluster {
    key: Value,
    state: Mutex<State>,
    /// While it is set, the server closes each connection.
    is_away: watch::Sender<bool>,
    /// Each namespace is added once. Its position is its resource version, from 1.
    namespaces: watch::Sender<Vec<String>>,
}

#[derive(Default)]
pub(super) struct State {
    /// `VERB RESOURCE`, with ` in NAMESPACE` for a right in one namespace.
    pub(super) rights: BTreeSet<String>,
    /// The status of each review, instead of a decision.
    pub(super) review_failure: Option<StatusCode>,
    /// Whether pods-api may not list nodes and namespaces.
    pub(super) forbids_server: bool,
    pub(super) requests: Vec<Parts>,
    /// What the endless body has sent.
    pub(super) endless_bytes: usize,
}

impl FakeApiServer {
    pub(super) fn start(key: Value) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let (is_away, namespaces) = (watch::Sender::new(false), watch::Sender::new(vec!["shop".to_owned()]));
        let cluster = Arc::new(Cluster { key, state: Mutex::default(), is_away, namespaces });
        runtime.spawn(cluster.clone().serve(listener));
        Self { address, cluster, _runtime: runtime }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.cluster.state.lock().unwrap()
    }

    pub(super) fn set_rights(&self, rights: &[&str]) {
        self.state().rights = rights.iter().map(|right| (*right).to_owned()).collect();
    }

    pub(super) fn set_away(&self, is_away: bool) {
        self.cluster.is_away.send_replace(is_away);
    }

    pub(super) fn add_namespace(&self, name: &str) {
        self.cluster.namespaces.send_modify(|names| names.push(name.to_owned()));
    }

    /// The targets of the requests with a token.
    pub(super) fn targets_of(&self, token: &str) -> Vec<String> {
        let has_token = |head: &&Parts| {
            head.headers.get("authorization").is_some_and(|it| *it == format!("Bearer {token}"))
        };
        self.state().requests.iter().filter(has_token).map(|head| head.uri.to_string()).collect()
    }
}

impl Cluster {
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((socket, _)) = listener.accept().await {
            let (cluster, mut is_away) = (self.clone(), self.is_away.subscribe());
            tokio::spawn(async move {
                let answer = service_fn(|request| {
                    let cluster = cluster.clone();
                    async move { Ok::<_, Infallible>(cluster.answer(request).await) }
                });
                tokio::select! {
                    biased;
                    _ = is_away.wait_for(|is_away| *is_away) => {}
                    _ = http1::Builder::new().serve_connection(TokioIo::new(socket), answer) => {}
                }
            });
        }
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        self.state.lock().unwrap().requests.push(head.clone());
        let query = head.uri.query().unwrap_or_default();
        let is_of_server =
            head.headers.get("user-agent").is_some_and(|it| it.as_bytes().starts_with(b"pods-api/"));
        let is_watch = query.contains("watch=");
        match head.uri.path() {
            "/openid/v1/jwks" => axum::Json(json!({"keys": [self.key]})).into_response(),
            "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews" => {
                let text = axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap_or_default();
                self.review(serde_json::from_slice(&text).unwrap_or_default())
            }
            _ if is_of_server && self.state.lock().unwrap().forbids_server => {
                StatusCode::FORBIDDEN.into_response()
            }
            "/api/v1/namespaces" if is_of_server && is_watch => self.watch_namespaces(query),
            "/api/v1/namespaces" if is_of_server => list(&self.namespaces.borrow()),
            "/api/v1/nodes" if is_of_server && !is_watch => list(&["node-1".to_owned()]),
            "/echo" => Body::new(body).into_response(),
            "/moved" => (StatusCode::FOUND, [("location", "/target")]).into_response(),
            "/endless" => {
                let piece = Bytes::from(vec![b'a'; 64 << 10]);
                let pieces = stream::repeat_with(move || {
                    self.state.lock().unwrap().endless_bytes += piece.len();
                    Ok::<_, Infallible>(piece.clone())
                });
                Body::from_stream(pieces).into_response()
            }
            _ if is_watch => {
                Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()).into_response()
            }
            path => axum::Json(json!({"forwarded": path})).into_response(),
        }
    }

    fn review(&self, mut review: Value) -> Response {
        let state = self.state.lock().unwrap();
        let [verb, resource, namespace] = ["verb", "resource", "namespace"]
            .map(|name| review["spec"]["resourceAttributes"][name].as_str().unwrap_or_default().to_owned());
        let rights = [format!("{verb} {resource}"), format!("{verb} {resource} in {namespace}")];
        review["status"] = json!({"allowed": rights.iter().any(|right| state.rights.contains(right))});
        (state.review_failure.unwrap_or(StatusCode::CREATED), axum::Json(review)).into_response()
    }

    fn watch_namespaces(&self, query: &str) -> Response {
        let version = query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion=")).unwrap();
        let start = (self.namespaces.subscribe(), version.parse::<usize>().unwrap());
        let events = stream::unfold(start, async |(mut names, sent)| {
            let name = names.wait_for(|names| names.len() > sent).await.ok()?[sent].clone();
            Some((json!({"type": "ADDED", "object": object(&name, sent + 1)}), (names, sent + 1)))
        });
        Body::from_stream(events.map(|event| Ok::<_, Infallible>(format!("{event}\n")))).into_response()
    }
}

fn object(name: &str, version: usize) -> Value {
    json!({"metadata": {"name": name, "resourceVersion": version.to_string()}})
}

fn list(names: &[String]) -> Response {
    let items: Vec<_> = names.iter().zip(1..).map(|(name, version)| object(name, version)).collect();
    axum::Json(json!({"metadata": {"resourceVersion": names.len().to_string()}, "items": items}))
        .into_response()
}
