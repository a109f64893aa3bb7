//! Checks the health of the API server when a request has failed or is slow.
//!
//! The health decides when agents get the cache, and how long RBAC decisions hold. So a caller must not be
//! able to fake it: its request can only start a check, which is a request that no caller shapes.

use std::sync::Mutex;
use std::time::Duration;

use axum::body::Body;
use hyper_util::rt::TokioIo;
use kube_client::Client;
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connector::{AnonymousConnector, HttpVersion};
use super::{ApiUser, Availability, Connect, Health, ResponseClass};
use crate::pod::NodeName;

/// A response is slow if it has not begun within this time.
pub const SLOW_RESPONSE: Duration = Duration::from_secs(2);

/// The shortest time between two checks. An overloaded API server keeps failing requests although it is
/// ready, so the pause after each [`HealthMonitor::suspect`] doubles, up to the second time.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// How long a connector is used before its files are checked for changes.
const CONNECTOR_LIFETIME: Duration = Duration::from_secs(10);

/// The API server, with its health. [`HealthMonitor::run`] makes the checks.
pub struct HealthMonitor {
    /// Creates a client with the credentials of pods-api.
    pub client: Connect<Client>,
    /// `--impersonate-node`.
    impersonates_node: bool,
    connect_anonymously: Connect<AnonymousConnector>,
    /// The last connector, and when it was found to be current.
    anonymous: Mutex<Option<(AnonymousConnector, Instant)>>,
    /// Starts a check.
    demand: Notify,
    /// Starts a check, but not before `next_suspicion`.
    suspicion: Notify,
    next_suspicion: Mutex<Instant>,
    /// The caller of [`HealthMonitor::run`] that makes the checks holds it.
    running: tokio::sync::Mutex<()>,
    /// Each check wakes the receivers.
    pub availability: watch::Sender<Availability>,
}

impl HealthMonitor {
    pub fn new(client: Connect<Client>, connect_anonymously: Connect<AnonymousConnector>) -> Self {
        Self {
            client,
            impersonates_node: false,
            connect_anonymously,
            anonymous: Mutex::default(),
            demand: Notify::new(),
            suspicion: Notify::new(),
            next_suspicion: Instant::now().into(),
            running: tokio::sync::Mutex::default(),
            availability: watch::Sender::default(),
        }
    }

    pub fn impersonating_node(self, impersonates_node: bool) -> Self {
        Self { impersonates_node, ..self }
    }

    /// The identity with which [`HealthMonitor::client`] reads the pods of `node` and its Node.
    pub fn identity_on(&self, node: &NodeName) -> ApiUser {
        ApiUser::on(node, self.impersonates_node)
    }

    /// The result of the last check.
    pub fn health(&self) -> Health {
        self.availability.borrow().health
    }

    pub fn is_unreachable(&self) -> bool {
        self.health() == Health::Unreachable
    }

    /// Starts a check now.
    pub fn check_now(&self) {
        self.demand.notify_one();
    }

    /// Starts a check, now or after a pause.
    pub fn suspect(&self) {
        self.suspicion.notify_one();
    }

    /// Waits for a new check.
    pub async fn check(&self) -> Health {
        let mut checks = self.availability.subscribe();
        self.check_now();
        let _ = checks.changed().await;
        self.health()
    }

    /// Waits for a new check, unless the last one is recent.
    pub async fn recent_health(&self) -> Health {
        let is_recent = Instant::now() < *lock(&self.next_suspicion);
        if is_recent { self.health() } else { self.check().await }
    }

    /// Returns when a check finds the API server ready, or not ready.
    pub async fn until_ready_is(&self, is_ready: bool) {
        let mut checks = self.availability.subscribe();
        let _ = checks.wait_for(|it| (it.health == Health::Ready) == is_ready).await;
    }

    /// Waits before the next attempt of a failed request: for `delay`, or until the API server has recovered.
    pub async fn pause(&self, delay: Duration) {
        let recovery = async {
            self.until_ready_is(false).await;
            self.until_ready_is(true).await;
        };
        let _ = timeout(delay, recovery).await;
    }

    /// Returns the current connector without credentials.
    pub async fn connector(&self) -> Result<AnonymousConnector, String> {
        let known = lock(&self.anonymous).clone();
        if let Some((connector, checked_at)) = known
            && checked_at.elapsed() < CONNECTOR_LIFETIME
        {
            return Ok(connector);
        }
        let connector = (self.connect_anonymously)().await.map_err(|error| with_causes(&*error))?;
        *lock(&self.anonymous) = Some((connector.clone(), Instant::now()));
        Ok(connector)
    }

    /// Makes the checks that were started, and repeats them until an outage is over. Never returns.
    ///
    /// Each part that needs checks calls this. Only one call makes them at a time.
    pub async fn run(&self) {
        let _running = self.running.lock().await;
        // For how long after a check a suspicion starts no other one.
        let mut pause = MIN_PAUSE;
        loop {
            let before = *self.availability.borrow();
            let next_suspicion = *lock(&self.next_suspicion);
            let is_well = before.health == Health::Ready && !before.is_outage;
            self.until_check_is_due(is_well, next_suspicion).await;

            // An overloaded API server causes one check after another although it is ready, so these get
            // rarer.
            let is_repeated = is_well && next_suspicion.elapsed() < MAX_PAUSE;
            pause = if is_repeated { MAX_PAUSE.min(2 * pause) } else { MIN_PAUSE };

            let check = self.ask().await;
            *lock(&self.next_suspicion) = Instant::now() + pause;
            self.availability.send_modify(|availability| availability.record(check, Instant::now()));

            let health = self.health();
            if health != before.health {
                match health.problem() {
                    Some(problem) => tracing::warn!("{problem}"),
                    None => tracing::info!("the API server is back"),
                }
            }
            sleep(MIN_PAUSE).await;
        }
    }

    /// Waits for a demand, or for a suspicion once `next_suspicion` has come. Unless the API server is well,
    /// waits for at most one to three seconds.
    async fn until_check_is_due(&self, is_well: bool, next_suspicion: Instant) {
        let suspicion = async {
            sleep_until(next_suspicion).await;
            self.suspicion.notified().await;
        };
        let retry_delay = Duration::from_millis(fastrand::u64(1000..3000));
        tokio::select! {
            () = self.demand.notified() => {}
            () = suspicion => {}
            () = sleep(retry_delay), if !is_well => {}
        }
    }

    /// Makes one health check. Returns `None` if there is no answer.
    ///
    /// Asks on a new connection without credentials, because an open one can be silent while the API server
    /// works. If the API server denies that, asks again with the credentials of pods-api.
    async fn ask(&self) -> Option<(ResponseClass, Health)> {
        // Dropping the set closes the connection.
        let mut driver = JoinSet::new();
        let anonymously = Health::check(async |request| {
            let connector = self.connector().await.ok()?;
            let stream = TokioIo::new(connector.connect(HttpVersion::Http1).await.ok()?);
            let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.ok()?;
            driver.spawn(connection);
            let request = connector.address_http1(request.map(|()| Body::empty()))?;
            let response = sender.send_request(request).await.ok()?;
            Some(response.map(Body::new))
        });
        let (verdict, health) = anonymously.await?;
        if verdict != ResponseClass::Denied {
            return Some((verdict, health));
        }

        let with_credentials = Health::check(async |request| {
            let request = request.map(|()| kube_client::client::Body::empty());
            let client = (self.client)().await.ok()?;
            let response = client.send(request).await.ok()?;
            Some(response.map(Body::new))
        });
        // Without a second answer, the denial is the result.
        Some(with_credentials.await.unwrap_or((verdict, health)))
    }
}
