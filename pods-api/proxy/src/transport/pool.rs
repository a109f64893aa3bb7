//! The HTTP/2 connections of one agent.
//!
//! A request takes the first connection that has room. If there is none, all waiting requests share one
//! attempt to connect. A task watches over each connection, and closes it when it is dead, unused, or at an
//! unhealthy API server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{HeaderValue, Request, Response, header};
use pods_api_core::apiserver::connector::{AnonymousConnector, HttpVersion, PING_INTERVAL};
use pods_api_core::apiserver::{Health, HealthMonitor, ResponseClass, SLOW_RESPONSE};
use pods_api_process::lock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::http2::{self, Http2Driver, Http2Sender, PingResult};
use super::shared_stream::StreamHandle;
use super::{DedicatedConnection, SendError};

/// How often a request is sent if the API server refuses it unprocessed, as after a GOAWAY.
const MAX_ATTEMPTS: usize = 8;

/// For how long HTTP/2 is not offered again after a server has chosen HTTP/1.1. A load balancer can have both
/// kinds of servers.
const WITHOUT_HTTP2_FOR: Duration = Duration::from_secs(300);

/// A connection without streams is unused after this time without a request.
const UNUSED_AFTER: Duration = Duration::from_secs(20);

/// How often a connection asks for the health of its API server while nothing fails. That costs more than a
/// ping.
const CHECK_INTERVAL: Duration = Duration::from_secs(90);

/// The shortest time before a check of a connection. After a check for a failure, the next one waits almost
/// for the next ping.
const CHECK_PAUSE: Duration = Duration::from_secs(5);

/// The flow-control window of a stream. With a round trip of 20 ms, it limits a streaming list to at most 100
/// MB/s.
const WINDOW_BYTES: u32 = 2 << 20;
/// A client can leave hundreds of logs unread, and each fills its window.
const LOG_WINDOW_BYTES: u32 = 128 << 10;

/// The connections for followed logs.
pub(crate) struct LogPool(pub(crate) Arc<AgentPool>);

impl Default for LogPool {
    fn default() -> Self {
        Self(AgentPool { is_for_logs: true, ..AgentPool::default() }.into())
    }
}

/// The connections.
#[derive(Default)]
pub(crate) struct AgentPool {
    is_for_logs: bool,
    /// Only the thread `http` locks it.
    state: Mutex<PoolState>,
    /// A failed or slow request notifies the task of each connection, which then checks it early.
    failures: watch::Sender<()>,
}

#[derive(Default)]
struct PoolState {
    open: Vec<OpenConnection>,
    connecting: Option<Shared<BoxFuture<'static, Result<(), SendError>>>>,
    /// The settings with which the server has chosen HTTP/1.1, as some proxies do, and when.
    without_http2: Option<(AnonymousConnector, Instant)>,
    /// The HTTP/1.1 connections of the agent, which have no pings of their own.
    supervised: Vec<StreamHandle>,
    /// Whether a task keeps an HTTP/2 connection open for their sake.
    has_keeper: bool,
    /// The agent's last token, for health checks. The API server closes an HTTP/2 connection after an
    /// anonymous request.
    authorization: Option<HeaderValue>,
}

struct OpenConnection {
    sender: Arc<Http2Sender>,
    last_request: Instant,
}

impl AgentPool {
    /// Sends a watch, a review or the request for a log, with no other credentials than those in its headers.
    pub(crate) async fn send_shared(
        self: &Arc<Self>,
        api_server: &Arc<HealthMonitor>,
        request: Request<Bytes>,
    ) -> Result<Response<Body>, SendError> {
        let connector = api_server.connector().await.map_err(SendError::unsent)?;
        self.observe(api_server, self.send(api_server, &connector, request)).await
    }

    /// Sends any request on the connection that belongs to the client's. `is_long` says that its response may
    /// not end.
    pub(crate) async fn send_dedicated(
        self: &Arc<Self>,
        api_server: &Arc<HealthMonitor>,
        connection: &DedicatedConnection,
        request: Request<Body>,
        is_long: bool,
    ) -> Result<Response<Body>, SendError> {
        let connector = api_server.connector().await.map_err(SendError::unsent)?;
        lock(&self.state).authorization = request.headers().get(header::AUTHORIZATION).cloned();
        if is_long {
            self.start_keeper(api_server);
        }
        self.observe(api_server, connection.send(&connector, self, request)).await
    }

    /// Waits for a request to the API server, returns its result, and draws conclusions about the API
    /// server's health.
    ///
    /// If the request is slow or fails, schedules a health check, and a check of this pool's connections. If
    /// its result contradicts the last health check, starts another one at once.
    async fn observe(
        &self,
        api_server: &HealthMonitor,
        request: impl Future<Output = Result<Response<Body>, SendError>>,
    ) -> Result<Response<Body>, SendError> {
        let suspect = || {
            api_server.suspect();
            self.check_soon();
        };
        let mut request = Box::pin(request);
        let result = match timeout(SLOW_RESPONSE, &mut request).await {
            Ok(result) => result,
            Err(_) => {
                suspect();
                request.await
            }
        };

        let has_failed = match &result {
            Ok(response) => ResponseClass::of(response.status()) == ResponseClass::Failed,
            Err(_) => true,
        };
        if has_failed {
            suspect();
        }

        let contradicts_last_check = if api_server.is_unreachable() {
            // An API server that counts as unreachable has answered.
            !has_failed
        } else {
            // One that counts as reachable has sent no response at all.
            result.is_err()
        };
        if contradicts_last_check {
            api_server.check_now();
        }
        result
    }

    /// Runs [`AgentPool::keep_connected`] in a task, unless there is one.
    fn start_keeper(self: &Arc<Self>, api_server: &Arc<HealthMonitor>) {
        let had_keeper = std::mem::replace(&mut lock(&self.state).has_keeper, true);
        if !had_keeper {
            tokio::spawn(self.clone().keep_connected(api_server.clone()));
        }
    }

    /// Keeps an HTTP/2 connection open while the agent has others, because only its pings find a dead path.
    async fn keep_connected(self: Arc<Self>, api_server: Arc<HealthMonitor>) {
        loop {
            if let Ok(connector) = api_server.connector().await {
                let _ = self.with_room(&api_server, &connector).await;
            }
            sleep(UNUSED_AFTER / 2).await;
            let mut state = lock(&self.state);
            if !state.supervised.iter().any(StreamHandle::is_open) {
                state.has_keeper = false;
                return;
            }
        }
    }

    /// Sends a request that changes nothing, on a shared HTTP/2 connection. If it gets no response, repeats
    /// it once in any case, and up to [`MAX_ATTEMPTS`] times in all if the API server has certainly not
    /// processed it.
    async fn send(
        self: &Arc<Self>,
        api_server: &Arc<HealthMonitor>,
        connector: &AnonymousConnector,
        request: Request<Bytes>,
    ) -> Result<Response<Body>, SendError> {
        let (head, body) = request.into_parts();
        lock(&self.state).authorization = head.headers.get(header::AUTHORIZATION).cloned();

        let mut attempts = 1;
        while let Some(sender) = self.with_room(api_server, connector).await? {
            let error = match sender.send(head.clone(), body.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_first_attempt = attempts == 1;
            let may_repeat = is_first_attempt || (error.is_unprocessed && attempts < MAX_ATTEMPTS);
            if !may_repeat {
                return Err(error);
            }
            attempts += 1;
        }

        // `with_room` has returned `None`: the server does not speak HTTP/2, so use HTTP/1.1.
        DedicatedConnection::send_once(connector, self, Request::from_parts(head, body.into())).await
    }

    /// Checks the connections soon, because a request has failed or is slow.
    pub(crate) fn check_soon(&self) {
        self.failures.send_replace(());
    }

    /// Closes an HTTP/1.1 connection of the agent if it is silent while a ping fails.
    pub(super) fn supervise(&self, stream: StreamHandle) {
        let supervised = &mut lock(&self.state).supervised;
        supervised.retain(StreamHandle::is_open);
        supervised.push(stream);
    }

    /// Returns an HTTP/2 connection that has room for another stream, and connects if there is none. Returns
    /// `None` if the server does not speak HTTP/2.
    async fn with_room(
        self: &Arc<Self>,
        api_server: &Arc<HealthMonitor>,
        connector: &AnonymousConnector,
    ) -> Result<Option<Arc<Http2Sender>>, SendError> {
        let fits = |sender: &Http2Sender| {
            sender.connector.has_settings_of(connector) && sender.has_room() && sender.accepts_requests()
        };
        loop {
            let connecting = {
                let mut state = lock(&self.state);
                if let Some(open) = state.open.iter_mut().find(|open| fits(&open.sender)) {
                    open.last_request = Instant::now();
                    return Ok(Some(open.sender.clone()));
                }
                // A recent attempt with the same settings has got HTTP/1.1 from the server.
                if let Some((known, time)) = &state.without_http2
                    && known.has_settings_of(connector)
                    && time.elapsed() < WITHOUT_HTTP2_FOR
                {
                    return Ok(None);
                }
                // All waiting requests share one attempt, and then look again.
                state
                    .connecting
                    .get_or_insert_with(|| self.start_to_connect(api_server, connector).shared())
                    .clone()
            };
            connecting.await?;
        }
    }

    /// Connects in a task, which goes on if the client of the first request leaves.
    fn start_to_connect(
        self: &Arc<Self>,
        api_server: &Arc<HealthMonitor>,
        connector: &AnonymousConnector,
    ) -> BoxFuture<'static, Result<(), SendError>> {
        let pool = self.clone();
        let api_server = api_server.clone();
        let connector = connector.clone();
        let task = tokio::spawn(async move {
            let result = pool.clone().connect(api_server, connector).await;
            lock(&pool.state).connecting = None;
            result
        });
        task.map(|ended| ended.map_err(|error| SendError::of_connect(&error))?).boxed()
    }

    /// Adds a connection to the pool, with a task that removes it when it ends. If the server chooses
    /// HTTP/1.1, only records that.
    async fn connect(
        self: Arc<Self>,
        api_server: Arc<HealthMonitor>,
        connector: AnonymousConnector,
    ) -> Result<(), SendError> {
        let stream =
            connector.connect(HttpVersion::Http2).await.map_err(|error| SendError::of_connect(&*error))?;
        if stream.version() == HttpVersion::Http1 {
            lock(&self.state).without_http2 = Some((connector, Instant::now()));
            return Ok(());
        }

        let window = if self.is_for_logs { LOG_WINDOW_BYTES } else { WINDOW_BYTES };
        let (sender, driver) = http2::handshake(stream, connector, window).await?;
        if !sender.accepts_requests() {
            return Err(SendError::unsent("it closes a new connection at once"));
        }

        let sender = Arc::new(sender);
        lock(&self.state).open.push(OpenConnection { sender: sender.clone(), last_request: Instant::now() });
        tokio::spawn(async move {
            self.keep_open(&sender, driver, &api_server).await;
            lock(&self.state).open.retain(|open| !Arc::ptr_eq(&open.sender, &sender));
        });
        Ok(())
    }

    /// Watches over one HTTP/2 connection: pings it, and checks the health of the API server at its other
    /// end.
    ///
    /// Returns when the connection has closed, or should close: it is unused, it is dead, or its API server
    /// is unhealthy while another one is ready. Returning drops `driver`, which closes the connection.
    async fn keep_open(
        &self,
        sender: &Arc<Http2Sender>,
        mut driver: Http2Driver,
        api_server: &HealthMonitor,
    ) {
        let mut failures = self.failures.subscribe();
        let mut health_checked_at = Instant::now();
        let mut has_request_failed = false;
        loop {
            // Wait for the next regular ping. A failed request of the agent brings that ping forward, but not
            // before the end of a pause. If a failure has caused the last ping, too, the pause is longer, so
            // that many failures do not cause many pings.
            let pause = if has_request_failed { PING_INTERVAL - CHECK_PAUSE } else { CHECK_PAUSE };
            let next_failure = async {
                sleep(pause).await;
                failures.changed().await
            };
            has_request_failed = tokio::select! {
                _ = driver.task.join_next() => return,
                failure = timeout(PING_INTERVAL, next_failure) => failure.is_ok(),
            };

            let pinged_at = Instant::now();
            if !self.is_used(sender) {
                return;
            }
            if driver.ping().await == PingResult::TimedOut {
                // The path is dead. The agent's HTTP/1.1 connections have no pings, so close the silent ones.
                self.close_silent_since(pinged_at);
                return;
            }

            // An API server without etcd still sends logs, and a client cannot resume a log. So a connection
            // for logs stays open at an unhealthy API server.
            if self.is_for_logs {
                continue;
            }
            let is_check_due = has_request_failed || health_checked_at.elapsed() >= CHECK_INTERVAL;
            if !is_check_due {
                continue;
            }
            health_checked_at = pinged_at;

            // The first check asks on this connection. The second can reach another API server. If that one
            // is unhealthy, too, the watches would gain nothing from a new connection.
            if self.is_peer_unhealthy(sender).await && api_server.check().await == Health::Ready {
                // The open watches then end without an error.
                sender.mark_replaced();
                return;
            }
        }
    }

    /// Closes the HTTP/1.1 connections that have received nothing since this time.
    fn close_silent_since(&self, time: Instant) {
        let state = lock(&self.state);
        for stream in &state.supervised {
            if !stream.has_received_since(time) {
                stream.close();
            }
        }
    }

    fn is_used(&self, sender: &Arc<Http2Sender>) -> bool {
        let is_recent = |open: &OpenConnection| {
            Arc::ptr_eq(&open.sender, sender) && open.last_request.elapsed() < UNUSED_AFTER
        };
        sender.open_streams() > 0 || lock(&self.state).open.iter().any(is_recent)
    }

    /// Asks the API server of this connection whether it is ready. One without etcd keeps its watches open
    /// and silent.
    async fn is_peer_unhealthy(&self, sender: &Http2Sender) -> bool {
        // After a GOAWAY, the watches go on, but nothing can be asked.
        if !sender.accepts_requests() {
            return false;
        }
        let check = Health::check(async |request| {
            let (mut head, ()) = request.into_parts();
            let authorization = lock(&self.state).authorization.clone();
            if let Some(token) = authorization {
                head.headers.insert(header::AUTHORIZATION, token);
            }
            sender.send(head, Bytes::new()).await.ok()
        });
        !matches!(check.await, Some((_, Health::Ready | Health::Starting)))
    }
}
