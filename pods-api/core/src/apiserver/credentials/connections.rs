//! The connection on which this server sends its own requests. It uses HTTP/2, unless a proxy speaks only
//! HTTP/1.1.
//!
//! A load balancer sends new connections to a healthy API server, but leaves open ones at a server that has
//! lost etcd. So after a server error or a slow response, the next request opens a new connection. If that
//! request succeeds, the new connection replaces the old one, whose watches end.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use http::{Method, Request, Response};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper_util::client::legacy::connect::Connect;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioTimer;
use kube_client::client::Body;
use pods_api_process::lock;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::apiserver::connector::{MAX_HEADER_BYTES, PING_INTERVAL, PING_TIMEOUT};

/// More than the windows of all streams of a connection, so that unread streams hold back no other.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// A response is slow if it has not begun within this time.
const SLOW_RESPONSE: Duration = Duration::from_secs(10);

/// An extension of a request whose failure says nothing about the connection. For example, the list of all
/// namespaces can be slow at a healthy API server, and must not end the watch of pods.
#[derive(Debug, Clone, Copy)]
pub(in crate::apiserver) struct KeepsConnection;

/// The connection. It opens when a request needs it.
pub(super) struct ServerConnection<C> {
    connector: C,
    /// Each request locks it to clone or to replace it.
    current: Mutex<ClosablePool<C>>,
    /// Whether the next request tries a new connection. It guards no other memory.
    is_suspect: AtomicBool,
}

#[derive(Clone)]
struct ClosablePool<C> {
    client: Client<C, Body>,
    tasks: PoolTasks,
}

/// Runs the tasks of a pool's connections until the token is cancelled.
#[derive(Clone, Default)]
struct PoolTasks(CancellationToken);

impl<C: Connect + Clone + Send + Sync + 'static> ServerConnection<C> {
    pub(super) fn new(connector: C) -> Self {
        Self { current: ClosablePool::new(connector.clone()).into(), connector, is_suspect: false.into() }
    }

    /// Sends a request. After a server error or a slow response, the next request tries a new connection,
    /// which replaces the current one if its response is neither.
    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, Error> {
        if request.extensions().get::<KeepsConnection>().is_some() {
            let pool = lock(&self.current).clone();
            return pool.send(request).await;
        }

        let tries_new_connection = self.is_suspect.swap(false, Ordering::Relaxed);
        let pool = if tries_new_connection {
            ClosablePool::new(self.connector.clone())
        } else {
            lock(&self.current).clone()
        };

        let mut sending = std::pin::pin!(pool.send(request));
        let response = match timeout(SLOW_RESPONSE, &mut sending).await {
            Ok(result) => result?,
            // The response is slow, but it may still come.
            Err(_) => {
                self.is_suspect.store(true, Ordering::Relaxed);
                return sending.await;
            }
        };

        if response.status().is_server_error() {
            self.is_suspect.store(true, Ordering::Relaxed);
        } else if tries_new_connection {
            let old = std::mem::replace(&mut *lock(&self.current), pool.clone());
            old.close();
        }
        Ok(response)
    }
}

impl<C: Connect + Clone + Send + Sync + 'static> ClosablePool<C> {
    fn new(connector: C) -> Self {
        let tasks = PoolTasks::default();
        let client = Client::builder(tasks.clone())
            // For the pool, a connection with only open watches is idle. The next request would open a second
            // one.
            .pool_idle_timeout(None)
            .pool_max_idle_per_host(1)
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .http2_keep_alive_while_idle(true)
            .http2_initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .build(connector);
        Self { client, tasks }
    }

    /// Sends a request. Like client-go, repeats a read once if its connection closes before any answer.
    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, Error> {
        let (head, body) = request.into_parts();
        let is_read = head.method == Method::GET && body.is_end_stream();
        if !is_read {
            return self.client.request(Request::from_parts(head, body)).await;
        }

        match self.client.request(Request::from_parts(head.clone(), body)).await {
            Err(error) if !error.is_connect() && !self.is_closed() => {}
            result => return result,
        }
        self.client.request(Request::from_parts(head, Body::empty())).await
    }

    /// Closes the connections, which ends their watches.
    fn close(&self) {
        self.tasks.0.cancel();
    }

    fn is_closed(&self) -> bool {
        self.tasks.0.is_cancelled()
    }
}

impl<F: Future + Send + 'static> Executor<F> for PoolTasks {
    fn execute(&self, task: F) {
        // The output of a spawned task must be `Send`, and that of `F` may not be.
        let task = task.map(|_output| ());
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use hyper_util::rt::TokioIo;
    use pods_api_fake_apiserver::FakeApiServer;

    use super::*;
    use crate::apiserver::connector::HttpVersion;
    use crate::apiserver::testing::{SECOND, connect, fake_api_server};

    const WATCH: &str = "/api/v1/services?watch=1";

    fn client(server: &FakeApiServer) -> impl AsyncFn(&str) -> Response<Incoming> + use<> {
        let server = server.clone();
        let connect =
            move |_: http::Uri| std::future::ready(connect(&server, HttpVersion::Http2).map(TokioIo::new));
        let connection = ServerConnection::new(tower::service_fn(connect));
        async move |target| {
            let request = Request::get(format!("https://api{target}")).body(Body::empty()).unwrap();
            connection.send(request).await.unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn watches_leave_an_api_server_without_etcd_only_for_a_healthy_one() {
        let server = fake_api_server();
        let get = client(&server);
        let mut watch = get(WATCH).await;
        server.cluster().lacks_etcd = 0..usize::MAX;
        for _ in 0..3 {
            assert_eq!(get("/livez").await.status(), 500);
        }
        assert!(timeout(60 * SECOND, watch.frame()).await.is_err(), "the watch stays");

        server.cluster().lacks_etcd = 0..1;
        assert_eq!(get("/livez").await.status(), 200);
        assert!(timeout(SECOND, watch.frame()).await.is_ok(), "the watch ends");
        let _watches = [get(WATCH).await, get(WATCH).await];
        assert_eq!(server.open_connections(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_replaced() {
        let server = fake_api_server();
        let get = client(&server);
        let mut watch = get(WATCH).await;
        server.silence_connections();
        assert!(timeout(46 * SECOND, watch.frame()).await.is_ok(), "the watch ends");
        assert_eq!(get("/livez").await.status(), 200);
    }
}
