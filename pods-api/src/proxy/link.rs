//! Sends requests to the API server, and knows how it is.
//!
//! Its health never stops a request. It decides how long a request waits before a saved answer serves, and how long
//! saved decisions hold. So a caller must not be able to fake it: a failed or slow request only starts a check, which is
//! a request of this server that no caller shapes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use http::{Request, Response};
use kube_client::Client;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::accounts::Agent;
use super::health::{ApiServerHealth, StartClock};
use super::{lock, random_seconds};
use crate::util::anonymous_client::{AnonymousClient, SendError};
use crate::util::causes::with_causes;

/// How long a request waits for the API server if a saved answer could serve. After this time, a check starts.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// The API server never queues requests for this path.
const CHECK_PATH: &str = "/readyz";
const MAX_CHECK_BYTES: usize = 64 << 10;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest time between two checks.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// How long a client is used before its files are checked for changes.
const CLIENT_LIFETIME: Duration = Duration::from_secs(10);

/// Creates clients from the current files. The methods may block. An error says why there is no client.
pub(crate) trait ReachApiServer: Send + Sync {
    /// Returns a client with the credentials of this server.
    fn client(&self) -> Result<Client, String>;
    /// Returns a client without credentials.
    fn anonymous_client(&self) -> Result<AnonymousClient, String>;
}

/// The way to the API server.
pub(super) struct ApiServerLink {
    reach: Arc<dyn ReachApiServer>,
    /// The last client, and when it was found to be current.
    anonymous: Mutex<Option<(AnonymousClient, Instant)>>,
    /// Requests notify it to start a check.
    doubt: Notify,
    /// Each check wakes the receivers.
    checks: watch::Sender<CheckResult>,
}

#[derive(Default)]
struct CheckResult {
    health: ApiServerHealth,
    last_away: Option<Instant>,
}

impl ApiServerLink {
    pub(super) fn new(reach: Arc<dyn ReachApiServer>) -> Self {
        Self { reach, anonymous: Mutex::default(), doubt: Notify::new(), checks: watch::Sender::default() }
    }

    /// The result of the last check.
    pub(super) fn health(&self) -> ApiServerHealth {
        self.checks.borrow().health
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

    /// Sends a request on the connection of an agent, with no other credentials than those in its headers.
    pub(super) async fn send(
        &self,
        agent: &Agent,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let current = self.anonymous_client().await.map_err(SendError::unsent)?;
        self.observe(agent.pod.client(&current).send(request)).await
    }

    /// Sends a request with the credentials of this server. No part of it may come from a caller.
    pub(super) async fn get_as_server(&self, target: &str) -> Result<Response<Body>, String> {
        self.observe(self.request_as_server(target)).await
    }

    /// Returns the current client without credentials.
    pub(super) async fn anonymous_client(&self) -> Result<AnonymousClient, String> {
        let known = lock(&self.anonymous).clone();
        if let Some((client, _)) = known.filter(|(_, checked)| checked.elapsed() < CLIENT_LIFETIME) {
            return Ok(client);
        }
        let client = self.create(|reach| reach.anonymous_client()).await?;
        *lock(&self.anonymous) = Some((client.clone(), Instant::now()));
        Ok(client)
    }

    /// Checks the API server when a request asks for that, and again and again while it is not ready. Never returns.
    pub(super) async fn check_on_demand(&self) {
        let mut start = StartClock::default();
        loop {
            let last = self.health();
            tokio::select! {
                () = self.doubt.notified() => {}
                () = sleep(random_seconds(1..3)), if last != ApiServerHealth::Ready => {}
            }
            let health = start.judge(self.ask_for_health().await, Instant::now());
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
            let request = Request::get(CHECK_PATH).body(Body::empty()).expect("the path is valid");
            read(self.anonymous_client().await.ok()?.with_own_connections().send(request).await.ok()?).await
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
        request: impl Future<Output = Result<Response<Body>, E>>,
    ) -> Result<Response<Body>, E> {
        let mut request = Box::pin(request);
        let result = match timeout(PATIENCE, &mut request).await {
            Ok(result) => result,
            Err(_) => {
                self.doubt();
                request.await
            }
        };
        if result.as_ref().is_ok_and(|response| !response.status().is_server_error()) == self.is_away() {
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

async fn read(response: Response<Body>) -> Option<(u16, String)> {
    let status = response.status().as_u16();
    let text = axum::body::to_bytes(response.into_body(), MAX_CHECK_BYTES).await.ok()?;
    Some((status, String::from_utf8_lossy(&text).into_owned()))
}
