//! An API server for tests of agents. It records requests, and has the faults of a sick one.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Json;
use axum::body::Body;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::stream;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;

use super::objects::Objects;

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
    objects: Objects,
}

#[derive(Default)]
pub(super) struct State {
    /// `VERB RESOURCE`, with ` in NAMESPACE` for a right in one namespace.
    pub(super) rights: BTreeSet<String>,
    /// An authorizer denies everything in this namespace.
    pub(super) denied_namespace: Option<&'static str>,
    /// The status of each request, except those for the health and the keys.
    pub(super) failure: Option<StatusCode>,
    /// Whether pods-api may not list nodes and namespaces.
    pub(super) forbids_server: bool,
    /// How many requests for `/fragile` still close their connection.
    pub(super) closures: usize,
    /// Each has the address of its client as an extension.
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
        let (is_away, objects) = (watch::Sender::new(false), Objects::default());
        objects.change("nodes", "ADDED", json!({"metadata": {"name": "node-1", "uid": "node-uid"}}));
        objects.add_namespace("shop");
        let cluster = Arc::new(Cluster { key, state: Mutex::default(), is_away, objects });
        runtime.spawn(cluster.clone().accept(listener));
        Self { address, cluster, _runtime: runtime }
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.cluster.state()
    }

    pub(super) fn objects(&self) -> &Objects {
        &self.cluster.objects
    }

    pub(super) fn set_rights(&self, rights: &[&str]) {
        self.state().rights = rights.iter().map(|right| (*right).to_owned()).collect();
    }

    pub(super) fn set_away(&self, is_away: bool) {
        self.cluster.is_away.send_replace(is_away);
    }

    /// The number of requests whose target begins with this text.
    pub(super) fn count(&self, start: &str) -> usize {
        self.state().requests.iter().filter(|head| target(head).starts_with(start)).count()
    }

    /// The targets of the requests with a token.
    pub(super) fn targets_of(&self, token: &str) -> Vec<String> {
        let has_token = |head: &&Parts| {
            head.headers.get("authorization").is_some_and(|it| *it == format!("Bearer {token}"))
        };
        self.state().requests.iter().filter(has_token).map(target).collect()
    }
}

impl Cluster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let tls = acceptor();
        while let Ok((socket, client)) = listener.accept().await {
            let (cluster, tls, mut is_away) = (self.clone(), tls.clone(), self.is_away.subscribe());
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_away.wait_for(|is_away| *is_away) => {}
                    () = cluster.serve(tls, socket, client) => {}
                }
            });
        }
    }

    async fn serve(self: &Arc<Self>, tls: TlsAcceptor, socket: TcpStream, client: SocketAddr) {
        let _ = socket.set_nodelay(true);
        let Ok(socket) = tls.accept(socket).await else { return };
        let close = Arc::new(Notify::new());
        let answer = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(client);
            let (cluster, close) = (self.clone(), close.clone());
            async move { Ok::<_, Infallible>(cluster.answer(request, &close).await) }
        });
        if socket.get_ref().1.alpn_protocol() == Some(b"h2") {
            let _ = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(socket), answer)
                .await;
            return;
        }
        tokio::select! {
            _ = http1::Builder::new().serve_connection(TokioIo::new(socket), answer).with_upgrades() => {}
            () = close.notified() => {}
        }
    }

    async fn answer(self: Arc<Self>, mut request: Request<Incoming>, close: &Notify) -> Response {
        let upgrade = hyper::upgrade::on(&mut request);
        let (head, body) = request.into_parts();
        self.state().requests.push(head.clone());
        let State { failure, closures, .. } = *self.state();
        match head.uri.path() {
            "/readyz" => "ok".into_response(),
            "/openid/v1/jwks" => Json(json!({"keys": [self.key]})).into_response(),
            _ if let Some(status) = failure => status.into_response(),
            "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews" => self.review(read(body).await),
            _ if let Some(protocol) = head.headers.get("upgrade") => {
                tokio::spawn(echo(upgrade));
                (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade")], [("upgrade", protocol)])
                    .into_response()
            }
            "/fragile" if closures > 0 => {
                self.state().closures -= 1;
                close.notify_one();
                pending().await
            }
            "/echo" => Body::new(body).into_response(),
            "/moved" => (StatusCode::FOUND, [("location", "/target")]).into_response(),
            "/api/v1/endless" | "/openapi/v2" => {
                let piece = Bytes::from(vec![b'a'; 64 << 10]);
                let pieces = stream::repeat_with(move || {
                    self.state().endless_bytes += piece.len();
                    Ok::<_, Infallible>(piece.clone())
                });
                Body::from_stream(pieces).into_response()
            }
            _ => self.resource(&head, &read(body).await),
        }
    }

    /// An answer to an agent has the member `forwarded`. A patch replaces the labels.
    fn resource(&self, head: &Parts, patch: &Value) -> Response {
        let Query(query) = Query::<HashMap<String, String>>::try_from_uri(&head.uri).unwrap();
        let is_of_server =
            head.headers.get("user-agent").is_some_and(|it| it.as_bytes().starts_with(b"pods-api/"));
        let is_endless = query.contains_key("watch") || query.contains_key("follow");
        let mut answer = match head.uri.path().split('/').collect::<Vec<_>>()[..] {
            _ if is_of_server && self.state().forbids_server => return StatusCode::FORBIDDEN.into_response(),
            _ if query.contains_key("sendInitialEvents") => {
                return StatusCode::UNPROCESSABLE_ENTITY.into_response();
            }
            _ if head.method == Method::PUT => return StatusCode::CONFLICT.into_response(),
            [.., "v1", resource] if is_of_server && is_endless => {
                return self.objects.watch(resource, query["resourceVersion"].parse().unwrap());
            }
            [.., "v1", resource] if is_of_server => return self.objects.list(resource, &query),
            _ if is_endless => {
                return Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()).into_response();
            }
            [.., resource, name] if head.method == Method::PATCH => {
                let mut object = self.objects.get(resource, name).unwrap();
                object["metadata"]["labels"] = patch.clone();
                self.objects.change(resource, "MODIFIED", object)
            }
            [.., resource, name] => self.objects.get(resource, name).unwrap_or_default(),
            _ => Value::Null,
        };
        answer["forwarded"] = head.uri.path().into();
        Json(answer).into_response()
    }

    fn review(&self, mut review: Value) -> Response {
        let state = self.state();
        let [verb, resource, namespace] = ["verb", "resource", "namespace"]
            .map(|name| review["spec"]["resourceAttributes"][name].as_str().unwrap_or_default().to_owned());
        let rights = [format!("{verb} {resource}"), format!("{verb} {resource} in {namespace}")];
        let has_role = rights.iter().any(|right| state.rights.contains(right));
        review["status"] = json!({"allowed": has_role && state.denied_namespace != Some(&namespace)});
        (StatusCode::CREATED, Json(review)).into_response()
    }
}

fn acceptor() -> TlsAcceptor {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    #[expect(deprecated, reason = "it lacks post-quantum algorithms, which a test can do without")]
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config =
        builder.with_single_cert(vec![identity.cert.der().clone()], identity.signing_key.into()).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config).into()
}

fn target(head: &Parts) -> String {
    head.uri.path_and_query().unwrap().to_string()
}

async fn read(body: Incoming) -> Value {
    let text = axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

async fn echo(upgrade: OnUpgrade) {
    let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
    let _ = tokio::io::copy(&mut from, &mut to).await;
}
