//! API servers behind a load balancer, in memory. They speak real HTTP without sockets, so tests can pause the clock.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio_stream::wrappers::WatchStream;

use crate::util::connector::{HttpVersion, ServerStream};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The servers. All their objects have the resource version 7.
#[derive(Clone, Default)]
pub(crate) struct MemoryApiServer(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<ClusterState>,
    /// Each open connection has a receiver.
    is_away: watch::Sender<bool>,
    silence: Notify,
    events: watch::Sender<()>,
}

#[derive(Default)]
pub(crate) struct ClusterState {
    /// `VERB RESOURCE`, with ` NAMESPACE` for a Role.
    pub(crate) rights: Vec<&'static str>,
    /// The CA certificates of the cluster.
    pub(crate) authorities: &'static str,
    pub(crate) rejected_token: Option<String>,
    /// The status of each request, except those for the health.
    pub(crate) failure: Option<StatusCode>,
    /// Whether the servers refuse `/readyz`, as before they have read their roles.
    pub(crate) is_starting: bool,
    /// The numbers of the connections that lead to a server without etcd.
    pub(crate) lacks_etcd: Range<usize>,
    pub(crate) lacks_http2: bool,
    /// Whether an HTTP/2 connection gets a GOAWAY with its first response.
    pub(crate) sends_go_away: bool,
    /// The streams that a connection allows, instead of 100.
    pub(crate) max_streams: Option<u32>,
    /// How many connections were opened.
    pub(crate) connections: usize,
    /// The target of each request.
    pub(crate) requests: Vec<String>,
    /// What the responses to requests with the parameter `flood` have sent.
    pub(crate) flood_bytes: usize,
}

/// The client's end of a connection.
pub(crate) struct MemoryStream(DuplexStream, HttpVersion);

impl MemoryApiServer {
    pub(crate) fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.0.state.lock().unwrap()
    }

    /// While this is set, connections are closed and refused.
    pub(crate) fn set_away(&self, is_away: bool) {
        self.0.is_away.send_replace(is_away);
    }

    pub(crate) fn is_away(&self) -> bool {
        *self.0.is_away.borrow()
    }

    /// Leaves the connections open and silent, as a load balancer that has lost their backend. New ones work.
    pub(crate) fn silence_connections(&self) {
        self.0.silence.notify_waiters();
    }

    pub(crate) fn open_connections(&self) -> usize {
        self.0.is_away.receiver_count()
    }

    /// Sends a bookmark to each open watch.
    pub(crate) fn send_event(&self) {
        self.0.events.send_replace(());
    }

    /// The number of requests whose target contains this text.
    pub(crate) fn count(&self, text: &str) -> usize {
        self.state().requests.iter().filter(|target| target.contains(text)).count()
    }

    pub(crate) fn accept(&self, preferred: HttpVersion) -> io::Result<MemoryStream> {
        if self.is_away() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let ClusterState { connections: number, lacks_http2, .. } = *self.state();
        self.state().connections += 1;
        let version = if lacks_http2 { HttpVersion::Http1 } else { preferred };
        let ((client, socket), server) = (tokio::io::duplex(64 << 10), self.clone());
        tokio::spawn(async move {
            let (mut connection, mut is_away) =
                (pin!(server.serve(socket, version, number)), server.0.is_away.subscribe());
            tokio::select! {
                biased;
                _ = is_away.wait_for(|is_away| *is_away) => return,
                () = server.0.silence.notified() => {}
                () = &mut connection => return,
            }
            pending::<()>().await;
        });
        Ok(MemoryStream(client, version))
    }

    async fn serve(&self, socket: DuplexStream, version: HttpVersion, number: usize) {
        let (socket, go_away) = (TokioIo::new(socket), Notify::new());
        let answer = hyper::service::service_fn(|request: Request<Incoming>| {
            if self.state().sends_go_away {
                go_away.notify_one();
            }
            self.clone().answer(request.map(Body::new), number).map(Ok::<_, Infallible>)
        });
        if version == HttpVersion::Http1 {
            return drop(http1::Builder::new().serve_connection(socket, answer).await);
        }
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.max_concurrent_streams(self.state().max_streams.unwrap_or(100));
        let mut connection = pin!(http.serve_connection(socket, answer));
        tokio::select! {
            _ = &mut connection => return,
            () = go_away.notified() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }

    /// Answers a request that has arrived on the connection with this number.
    pub(crate) async fn answer(self, request: Request<Body>, connection: usize) -> Response {
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
        let spec = serde_json::from_slice::<Value>(&body).unwrap_or_default()["spec"].take();
        let target = head.uri.path_and_query().unwrap().to_string();
        self.state().requests.push(target.clone());
        let token =
            head.headers.get("authorization").and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
        let is_rejected = token.is_some() && self.state().rejected_token.as_deref() == token;
        let lacks_etcd = self.state().lacks_etcd.contains(&connection);
        let ClusterState { failure, is_starting, .. } = *self.state();
        let event = || "{\"type\":\"BOOKMARK\",\"object\":{\"metadata\":{\"resourceVersion\":\"7\"}}}\n";
        let events = match head.uri.path().rsplit('/').next().unwrap() {
            _ if is_rejected => return StatusCode::UNAUTHORIZED.into_response(),
            "readyz" if is_starting => return StatusCode::FORBIDDEN.into_response(),
            "readyz" | "livez" if lacks_etcd => {
                return (StatusCode::INTERNAL_SERVER_ERROR, "[-]etcd failed").into_response();
            }
            "readyz" | "livez" => return "ok".into_response(),
            _ if let Some(status) = failure => return status.into_response(),
            "selfsubjectaccessreviews" => return self.review_access(&spec["resourceAttributes"]),
            "selfsubjectrulesreviews" => return self.review_rules(&spec["namespace"]),
            "pods" if !self.state().rights.contains(&"list pods") => {
                return StatusCode::FORBIDDEN.into_response();
            }
            _ if target.contains("flood") => {
                let piece = bytes::Bytes::from(event().repeat(100));
                stream::repeat(piece).inspect(move |piece| self.state().flood_bytes += piece.len()).boxed()
            }
            _ if target.contains("watch=") || target.contains("follow=") => {
                WatchStream::from_changes(self.0.events.subscribe()).map(move |()| event().into()).boxed()
            }
            _ if lacks_etcd => pending().await,
            _ => {
                return Json(json!({"metadata": {"resourceVersion": "7"}, "items": [], "target": target}))
                    .into_response();
            }
        };
        ([("content-type", "application/json")], Body::from_stream(events.map(Ok::<_, Infallible>)))
            .into_response()
    }

    fn review_access(&self, attributes: &Value) -> Response {
        let [verb, resource, part] =
            ["verb", "resource", "subresource"].map(|name| attributes[name].as_str().unwrap());
        let right = format!("{verb} {resource}/{part}");
        let is_allowed = self.state().rights.iter().any(|it| *it == right.trim_end_matches('/'));
        Json(json!({"status": {"allowed": is_allowed}})).into_response()
    }

    fn review_rules(&self, namespace: &Value) -> Response {
        let rule = |right: &&str| {
            let words: Vec<_> = right.split(' ').collect();
            let applies = words.get(2).is_none_or(|only| namespace == only);
            applies.then(|| json!({"apiGroups": [""], "verbs": [words[0]], "resources": [words[1]]}))
        };
        let rules: Vec<_> = self.state().rights.iter().filter_map(rule).collect();
        Json(json!({"status": {"resourceRules": rules}})).into_response()
    }
}

impl ServerStream for MemoryStream {
    fn version(&self) -> HttpVersion {
        self.1
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl Connection for MemoryStream {
    fn connected(&self) -> Connected {
        if self.1 == HttpVersion::Http2 { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
