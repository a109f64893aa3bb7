//! The HTTP/2 connections of one agent.
//!
//! A request takes the first connection that has room. If there is none, all waiting requests share one attempt to
//! connect. A task watches over each connection, and closes it when it is dead, unused, or at an unhealthy API server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{HeaderValue, Request, Response, header};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::http2::{self, Http2Driver, Http2Sender};
use super::shared_stream::StreamHandle;
use super::{DedicatedConnection, SendError};
use crate::proxy::health::{self, ApiServerHealth, CHECK_TIMEOUT, StartClock};
use crate::proxy::link::ApiServerLink;
use crate::util::connector::{AnonymousConnector, HttpVersion, PING_INTERVAL};
use crate::util::lock;

/// How often a request is sent if the API server refuses it unprocessed, as after a GOAWAY.
const MAX_ATTEMPTS: usize = 8;

/// A connection without streams is unused after this time without a request.
const UNUSED_AFTER: Duration = Duration::from_secs(20);

/// How often a connection asks for the health of its API server while nothing fails. That costs more than a ping.
const CHECK_INTERVAL: Duration = Duration::from_secs(90);

/// The shortest time between two checks of a connection.
const CHECK_PAUSE: Duration = Duration::from_secs(5);

/// The connections.
#[derive(Default)]
pub(in crate::proxy) struct AgentPool {
    /// Only the thread `http` locks it.
    state: Mutex<PoolState>,
    /// A failed or slow request notifies the task of each connection, which then checks it early.
    failures: watch::Sender<()>,
}

#[derive(Default)]
struct PoolState {
    /// The open connections, each with the time of its last request.
    open: Vec<(Arc<Http2Sender>, Instant)>,
    connecting: Option<Shared<BoxFuture<'static, Result<(), SendError>>>>,
    /// The settings with which the server has chosen HTTP/1.1, as some proxies do.
    without_http2: Option<AnonymousConnector>,
    /// The HTTP/1.1 connections of the agent, which have no pings of their own.
    supervised: Vec<StreamHandle>,
    /// The agent's last token, for health checks. The API server closes an HTTP/2 connection after an anonymous request.
    authorization: Option<HeaderValue>,
}

impl AgentPool {
    /// Sends a request that changes nothing. Repeats it once if its connection fails before any answer.
    pub(in crate::proxy) async fn send(
        self: &Arc<Self>,
        link: &Arc<ApiServerLink>,
        connector: &AnonymousConnector,
        request: Request<Bytes>,
    ) -> Result<Response<Body>, SendError> {
        let (head, body) = request.into_parts();
        lock(&self.state).authorization = head.headers.get(header::AUTHORIZATION).cloned();
        let mut attempts = 1;
        while let Some(sender) = self.with_room(link, connector).await? {
            match sender.send(head.clone(), body.clone()).await {
                Err(error) if attempts == 1 || (error.is_unprocessed && attempts < MAX_ATTEMPTS) => {
                    attempts += 1;
                }
                result => return result,
            }
        }
        DedicatedConnection::send_once(connector, self, Request::from_parts(head, body.into())).await
    }

    /// Checks the connections soon, because a request has failed or is slow.
    pub(in crate::proxy) fn check_soon(&self) {
        self.failures.send_replace(());
    }

    /// Closes an HTTP/1.1 connection of the agent if it is silent while a ping fails.
    pub(super) fn supervise(&self, stream: StreamHandle) {
        let supervised = &mut lock(&self.state).supervised;
        supervised.retain(StreamHandle::is_open);
        supervised.push(stream);
    }

    /// Returns a connection that has room for another stream. `None` if the server does not speak HTTP/2.
    async fn with_room(
        self: &Arc<Self>,
        link: &Arc<ApiServerLink>,
        connector: &AnonymousConnector,
    ) -> Result<Option<Arc<Http2Sender>>, SendError> {
        let fits = |sender: &Http2Sender| {
            sender.connector.has_settings_of(connector) && sender.has_room() && sender.accepts_requests()
        };
        loop {
            let connecting = {
                let mut state = lock(&self.state);
                if let Some((sender, last_request)) = state.open.iter_mut().find(|(sender, _)| fits(sender)) {
                    *last_request = Instant::now();
                    return Ok(Some(sender.clone()));
                }
                if state.without_http2.as_ref().is_some_and(|known| known.has_settings_of(connector)) {
                    return Ok(None);
                }
                state
                    .connecting
                    .get_or_insert_with(|| self.start_to_connect(link, connector).shared())
                    .clone()
            };
            connecting.await?;
        }
    }

    /// Connects in a task, which goes on if the client of the first request leaves.
    fn start_to_connect(
        self: &Arc<Self>,
        link: &Arc<ApiServerLink>,
        connector: &AnonymousConnector,
    ) -> BoxFuture<'static, Result<(), SendError>> {
        let (pool, connecting) = (self.clone(), self.clone().connect(link.clone(), connector.clone()));
        let task = tokio::spawn(connecting.inspect(move |_| lock(&pool.state).connecting = None));
        task.map(|ended| ended.map_err(|error| SendError::of_connect(&error))?).boxed()
    }

    async fn connect(
        self: Arc<Self>,
        link: Arc<ApiServerLink>,
        connector: AnonymousConnector,
    ) -> Result<(), SendError> {
        let stream =
            connector.connect(HttpVersion::Http2).await.map_err(|error| SendError::of_connect(&*error))?;
        if stream.version() == HttpVersion::Http1 {
            lock(&self.state).without_http2 = Some(connector);
            return Ok(());
        }
        let (sender, driver) = http2::handshake(stream, connector).await?;
        if !sender.accepts_requests() {
            return Err(SendError::unsent("it closes a new connection at once"));
        }
        let sender = Arc::new(sender);
        lock(&self.state).open.push((sender.clone(), Instant::now()));
        tokio::spawn(async move {
            self.keep_open(&sender, driver, &link).await;
            lock(&self.state).open.retain(|(other, _)| !Arc::ptr_eq(other, &sender));
        });
        Ok(())
    }

    /// Returns when the connection has closed, or should close.
    async fn keep_open(&self, sender: &Arc<Http2Sender>, mut driver: Http2Driver, link: &ApiServerLink) {
        let (mut failures, mut checked_at) = (self.failures.subscribe(), Instant::now());
        loop {
            let failure = async {
                sleep(CHECK_PAUSE).await;
                failures.changed().await
            };
            let has_failed = tokio::select! {
                _ = driver.task.join_next() => return,
                failed = timeout(PING_INTERVAL, failure) => failed.is_ok(),
            };
            let (is_used, pinged_at) = (self.is_used(sender), Instant::now());
            if !is_used && !self.needs_pings_of(sender) {
                return;
            }
            if driver.ping().await == Some(false) {
                let state = lock(&self.state);
                let silent = state.supervised.iter().filter(|stream| !stream.has_received_since(pinged_at));
                return silent.for_each(StreamHandle::close);
            }
            if !is_used || !(has_failed || checked_at.elapsed() >= CHECK_INTERVAL) {
                continue;
            }
            checked_at = pinged_at;
            // If all API servers are unhealthy, the watches are as well off here as on a new connection.
            if self.is_peer_unhealthy(sender).await && link.check().await == ApiServerHealth::Ready {
                return sender.mark_replaced();
            }
        }
    }

    fn is_used(&self, sender: &Arc<Http2Sender>) -> bool {
        let is_recent =
            |(other, at): &(_, Instant)| Arc::ptr_eq(other, sender) && at.elapsed() < UNUSED_AFTER;
        sender.open_streams() > 0 || lock(&self.state).open.iter().any(is_recent)
    }

    /// Whether only this connection can find out that the path of the agent's HTTP/1.1 connections is dead.
    fn needs_pings_of(&self, sender: &Arc<Http2Sender>) -> bool {
        let state = lock(&self.state);
        state.open.iter().all(|(other, _)| Arc::ptr_eq(other, sender))
            && state.supervised.iter().any(StreamHandle::is_open)
    }

    /// Asks the API server of this connection whether it is ready. One without etcd keeps its watches open and silent.
    async fn is_peer_unhealthy(&self, sender: &Http2Sender) -> bool {
        // After a GOAWAY, the watches go on, but nothing can be asked.
        if !sender.accepts_requests() {
            return false;
        }
        let (mut head, ()) = health::request().into_parts();
        head.headers
            .extend(lock(&self.state).authorization.clone().map(|token| (header::AUTHORIZATION, token)));
        let answer =
            timeout(CHECK_TIMEOUT, async { health::read(sender.send(head, Bytes::new()).await.ok()?).await });
        let health = StartClock::default().judge(answer.await.ok().flatten(), Instant::now());
        matches!(health, ApiServerHealth::WithoutDatabase | ApiServerHealth::Away)
    }
}
