//! Sends requests to the API server, and knows how it is.
//!
//! Its health never stops a request. It decides how long a request waits before a saved answer serves, and how long
//! saved decisions hold. So a caller must not be able to fake it: a failed or slow request only starts a check, which is
//! a request of this server that no caller shapes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use kube_client::Client;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::accounts::Agent;
use super::availability::RECOVERY_DELAY;
use super::health::{self, ApiServerHealth, CHECK_PATH, CHECK_TIMEOUT, StartClock, read};
use super::upstream::{AgentPool, DedicatedConnection, SendError};
use super::{lock, random_seconds};
use crate::util::causes::with_causes;
use crate::util::connector::AnonymousConnector;

/// How long a request waits for the API server if a saved answer could serve. After this time, a check starts.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// The shortest time between two checks.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// How long a connector is used before its files are checked for changes.
const CONNECTOR_LIFETIME: Duration = Duration::from_secs(10);

/// Creates clients from the current files. The methods may block. An error says why there is no client.
pub(crate) trait ReachApiServer: Send + Sync {
    /// Returns a client with the credentials of this server.
    fn client(&self) -> Result<Client, String>;
    /// Returns a connector without credentials.
    fn connector(&self) -> Result<AnonymousConnector, String>;
}

/// The way to the API server.
pub(super) struct ApiServerLink {
    reach: Arc<dyn ReachApiServer>,
    /// The last connector, and when it was found to be current.
    anonymous: Mutex<Option<(AnonymousConnector, Instant)>>,
    /// Requests notify it to start a check.
    doubt: Notify,
    /// Each check wakes the receivers.
    checks: watch::Sender<CheckResult>,
}

#[derive(Default)]
pub(super) struct CheckResult {
    health: ApiServerHealth,
    last_away: Option<Instant>,
}

impl CheckResult {
    pub(super) fn is_ready(&self) -> bool {
        self.health == ApiServerHealth::Ready
    }
}

impl ApiServerLink {
    pub(super) fn new(reach: Arc<dyn ReachApiServer>) -> Self {
        Self { reach, anonymous: Mutex::default(), doubt: Notify::new(), checks: watch::Sender::default() }
    }

    /// The result of the last check.
    pub(super) fn health(&self) -> ApiServerHealth {
        self.checks.borrow().health
    }

    /// The result of each check.
    pub(super) fn checks(&self) -> watch::Receiver<CheckResult> {
        self.checks.subscribe()
    }

    pub(super) fn is_away(&self) -> bool {
        self.health() == ApiServerHealth::Away
    }

    /// When a check has last found that the API server is away.
    pub(super) fn last_away(&self) -> Option<Instant> {
        self.checks.borrow().last_away
    }

    /// Starts a check.
    pub(super) fn doubt(&self) {
        self.doubt.notify_one();
    }

    /// Waits for the next check.
    pub(super) async fn check(&self) -> ApiServerHealth {
        let mut checks = self.checks.subscribe();
        self.doubt();
        let _ = checks.changed().await;
        self.health()
    }

    /// Waits before the next attempt of a failed request: for `delay`, or until the API server has recovered.
    pub(super) async fn pause(&self, delay: Duration) {
        let mut checks = self.checks.subscribe();
        let recovery = async {
            drop(checks.wait_for(|check| check.health != ApiServerHealth::Ready).await);
            drop(checks.wait_for(|check| check.health == ApiServerHealth::Ready).await);
        };
        let _ = timeout(delay, recovery).await;
    }

    /// Sends a watch or a review on a connection of the agent, with no other credentials than those in its headers.
    pub(super) async fn send_shared(
        self: &Arc<Self>,
        agent: &Agent,
        request: Request<Bytes>,
    ) -> Result<Response<Body>, SendError> {
        let (connector, pool) = (self.connector().await.map_err(SendError::unsent)?, &agent.pod.pool);
        self.observe(Some(pool), pool.send(self, &connector, request)).await
    }

    /// As [`ApiServerLink::send_shared`], for any request, on the connection that belongs to the client's.
    pub(super) async fn send_dedicated(
        &self,
        agent: &Agent,
        connection: &DedicatedConnection,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let (connector, pool) = (self.connector().await.map_err(SendError::unsent)?, &agent.pod.pool);
        self.observe(Some(pool), connection.send(&connector, pool, request)).await
    }

    /// Sends a request with the credentials of this server. No part of it may come from a caller.
    pub(super) async fn get_as_server(&self, target: &str) -> Result<Response<Body>, String> {
        self.observe(None, self.request_as_server(target)).await
    }

    /// Returns the current connector without credentials.
    pub(super) async fn connector(&self) -> Result<AnonymousConnector, String> {
        let known = lock(&self.anonymous).clone();
        if let Some((connector, _)) = known.filter(|(_, checked)| checked.elapsed() < CONNECTOR_LIFETIME) {
            return Ok(connector);
        }
        let connector = self.create(|reach| reach.connector()).await?;
        *lock(&self.anonymous) = Some((connector.clone(), Instant::now()));
        Ok(connector)
    }

    /// Checks the API server when a request asks for that, and again and again until it has been ready for
    /// [`RECOVERY_DELAY`]. Never returns.
    pub(super) async fn check_on_demand(&self) {
        let (mut start, mut repeat_until) = (StartClock::default(), Instant::now());
        loop {
            let last = self.health();
            tokio::select! {
                () = self.doubt.notified() => {}
                () = sleep(random_seconds(1..3)), if last != ApiServerHealth::Ready || Instant::now() < repeat_until => {}
            }
            let health = start.judge(self.ask_for_health().await, Instant::now());
            if health != last {
                repeat_until = Instant::now() + RECOVERY_DELAY;
            }
            self.checks.send_modify(|check| {
                check.health = health;
                check.last_away = (health == ApiServerHealth::Away).then(Instant::now).or(check.last_away);
            });
            match health.problem() {
                _ if health == last => {}
                Some(problem) => tracing::warn!("{problem}"),
                None => tracing::info!("the API server is back"),
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Asks on a new connection, because an open one can be silent while the API server works.
    async fn ask_for_health(&self) -> Option<(u16, String)> {
        let anonymously = async {
            let (connector, request) =
                (self.connector().await.ok()?, health::request().map(|()| Body::empty()));
            read(DedicatedConnection::send_once(&connector, &AgentPool::default(), request).await.ok()?).await
        };
        let answer = timeout(CHECK_TIMEOUT, anonymously).await.ok()??;
        if !matches!(answer.0, 401 | 403) {
            return Some(answer);
        }
        let as_server = async { read(self.request_as_server(CHECK_PATH).await.ok()?).await };
        Some(timeout(CHECK_TIMEOUT, as_server).await.ok().flatten().unwrap_or(answer))
    }

    async fn request_as_server(&self, target: &str) -> Result<Response<Body>, String> {
        let request = Request::get(target).header(http::header::ACCEPT, "application/json");
        let request = request.body(kube_client::client::Body::empty()).map_err(|error| error.to_string())?;
        let client = self.create(|reach| reach.client()).await?;
        let response = client.send(request).await.map_err(|error| with_causes(&error))?;
        Ok(response.map(Body::new))
    }

    /// Waits for a request. Starts a check if it is slow, or if its result contradicts the last check.
    async fn observe<E>(
        &self,
        pool: Option<&AgentPool>,
        request: impl Future<Output = Result<Response<Body>, E>>,
    ) -> Result<Response<Body>, E> {
        let mut request = Box::pin(request);
        let result = match timeout(PATIENCE, &mut request).await {
            Ok(result) => result,
            Err(_) => {
                self.doubt();
                pool.inspect(|pool| pool.check_soon());
                request.await
            }
        };
        let has_worked = result.as_ref().is_ok_and(|response| !response.status().is_server_error());
        if let Some(pool) = pool.filter(|_| !has_worked) {
            pool.check_soon();
        }
        if has_worked == self.is_away() {
            self.doubt();
        }
        result
    }

    async fn create<T: Send + 'static>(
        &self,
        create: fn(&dyn ReachApiServer) -> Result<T, String>,
    ) -> Result<T, String> {
        let reach = self.reach.clone();
        spawn_blocking(move || create(&*reach)).await.unwrap_or_else(|error| Err(error.to_string()))
    }
}
