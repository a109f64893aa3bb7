//! An API server and a kubelet's Pods API with the same pods, which do not change. Both run on one thread of
//! the bench.
//!
//! The API server of the tests keeps each pod as a tree of JSON values, which is too large for thousands of
//! pods.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{Response, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pods_bench::load::uid_of;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

use super::ServedPods;
use crate::launch::NODE_NAME;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// The resource version of every list.
const VERSION: &[u8] = b"1000000000";

type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Serves until it is dropped.
pub(crate) struct SimulatedSources {
    api_server: Arc<SimulatedApiServer>,
    _runtime: Runtime,
}

struct SimulatedApiServer {
    pods: Vec<Bytes>,
    /// Notified by [`SimulatedSources::expire_watches`]. Each open watch waits for it.
    expiry: Arc<Notify>,
}

impl SimulatedSources {
    /// Serves the kubelet's API at `kubelet_socket`. Writes a file at `kubeconfig` that names the API server.
    pub(crate) fn start(pods: Vec<Bytes>, kubelet_socket: &Path, kubeconfig: &Path) -> anyhow::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;

        let kubelet_pods = Arc::new(ServedPods::new());
        for pod in &pods {
            kubelet_pods.change(&uid_of(pod)?, pod.clone());
        }
        let kubelet_listener = std::os::unix::net::UnixListener::bind(kubelet_socket)
            .with_context(|| format!("binding {}", kubelet_socket.display()))?;
        runtime.spawn(super::tonic::serve(kubelet_listener, kubelet_pods));

        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "bench",
            "clusters": [{"name": "bench", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "users": [{"name": "bench", "user": {}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        });
        std::fs::write(kubeconfig, config.to_string())?;
        let api_server = Arc::new(SimulatedApiServer { pods, expiry: Arc::default() });
        runtime.spawn(api_server.clone().serve(listener));
        Ok(Self { api_server, _runtime: runtime })
    }

    /// Ends the API server's watches with the code 410, so that their clients list again.
    pub(crate) fn expire_watches(&self) {
        self.api_server.expiry.notify_waiters();
    }
}

impl SimulatedApiServer {
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((socket, _)) = listener.accept().await {
            let server = self.clone();
            let service = service_fn(move |request: http::Request<_>| {
                std::future::ready(Ok::<_, Infallible>(server.answer(request.uri())))
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    }

    fn answer(&self, uri: &Uri) -> HttpResponse {
        let query = uri.query().unwrap_or_default();
        if uri.path() != "/api/v1/pods" {
            // Health checks accept this answer, too.
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE_NAME}});
            return response("application/json", stream::iter([node.to_string().into_bytes()]));
        }
        if !query.contains("watch=1") {
            return response(PROTOBUF, stream::iter([self.list()]));
        }

        let expiry = self.expiry.clone().notified_owned();
        let end = stream::once(async {
            expiry.await;
            expired_event()
        });
        if !query.contains("sendInitialEvents=true") {
            return response(PROTOBUF, end);
        }
        let pods = stream::iter(self.pods.clone()).map(|pod| event("ADDED", &pod));
        response(PROTOBUF, pods.chain(stream::iter([end_of_initial_events()])).chain(end))
    }

    fn list(&self) -> Vec<u8> {
        let metadata = message(&[(2, VERSION)]);
        let mut fields = vec![(1, &*metadata)];
        fields.extend(self.pods.iter().map(|pod| (2, &**pod)));
        envelope(&message(&fields))
    }
}

fn response(media_type: &'static str, pieces: impl Stream<Item = Vec<u8>> + Send + 'static) -> HttpResponse {
    let frames = pieces.map(|piece| Ok(Frame::data(piece.into())));
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(media_type));
    response
}

fn end_of_initial_events() -> Vec<u8> {
    let annotation = message(&[(1, b"k8s.io/initial-events-end"), (2, b"true")]);
    let metadata = message(&[(6, VERSION), (12, &annotation)]);
    event("BOOKMARK", &message(&[(1, &metadata)]))
}

fn expired_event() -> Vec<u8> {
    let mut status = message(&[(3, b"too old resource version"), (4, b"Expired")]);
    prost::encoding::int32::encode(6, &410, &mut status);
    event("ERROR", &status)
}

/// Encodes a `WatchEvent` after its length.
fn event(kind: &str, object: &[u8]) -> Vec<u8> {
    let extension = message(&[(1, &envelope(object))]);
    let event = message(&[(1, kind.as_bytes()), (2, &extension)]);
    [&(event.len() as u32).to_be_bytes()[..], &event].concat()
}

/// Encodes an object with the magic number and a `runtime.Unknown`.
fn envelope(object: &[u8]) -> Vec<u8> {
    [&b"k8s\0"[..], &message(&[(2, object)])].concat()
}

/// Encodes length-delimited fields.
fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, value) in fields {
        encode_key(*number, WireType::LengthDelimited, &mut message);
        encode_varint(value.len() as u64, &mut message);
        message.extend_from_slice(value);
    }
    message
}
