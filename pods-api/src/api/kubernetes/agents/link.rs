//! Sends requests to the API server, and knows whether it is away.
//!
//! Saved decisions outlast their time while the API server is away, so a caller must not be able to fake that. A failed
//! or slow request therefore only starts a check. The check is a request of this server that no caller shapes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use http::{Request, Response};
use hyper::body::Incoming;
use kube_client::Client;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{lock, random_seconds};
use crate::util::anonymous_client::AnonymousClient;

/// How long a request waits for the head of its response before a check starts.
const SLOW_RESPONSE: Duration = Duration::from_secs(2);

/// How long a check waits for an answer.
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

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("the API server is away")]
    Away,
    /// The API server answers other requests.
    #[error("the request to the API server has failed: {0}")]
    Failed(String),
}

/// The way to the API server.
pub(super) struct ApiServerLink {
    reach: Arc<dyn ReachApiServer>,
    /// The last client, and when it was found to be current.
    anonymous: Mutex<Option<(AnonymousClient, Instant)>>,
    /// Requests notify it to start a check.
    doubt: Notify,
    /// The result of the last check. Each check wakes the receivers.
    is_away: watch::Sender<bool>,
}

impl ApiServerLink {
    pub(super) fn new(reach: Arc<dyn ReachApiServer>) -> Self {
        Self { reach, anonymous: Mutex::default(), doubt: Notify::new(), is_away: watch::Sender::new(false) }
    }

    /// Whether the last check has found that the API server is away.
    pub(super) fn is_away(&self) -> bool {
        *self.is_away.borrow()
    }

    /// Completes when the API server is not away.
    pub(super) async fn returned(&self) {
        let _ = self.is_away.subscribe().wait_for(|is_away| !is_away).await;
    }

    /// Sends a request with no other credentials than those in its headers.
    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, LinkError> {
        self.unless_away(async { self.anonymous_client().await?.send(request).await }).await
    }

    /// Sends a request with the credentials of this server. No part of it may come from a caller.
    pub(super) async fn get_as_server(&self, target: &str) -> Result<Response<Body>, LinkError> {
        self.unless_away(async {
            let request = Request::get(target).header(http::header::ACCEPT, "application/json");
            let request =
                request.body(kube_client::client::Body::empty()).map_err(|error| error.to_string())?;
            let client = self.create(|reach| reach.client()).await?;
            let response = client.send(request).await.map_err(|error| error.to_string())?;
            Ok(response.map(Body::new))
        })
        .await
    }

    /// Finds out whether a request has failed because the API server is away.
    pub(super) async fn explain(&self, failure: String) -> LinkError {
        if self.check().await { LinkError::Away } else { LinkError::Failed(failure) }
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

    /// Checks the API server when a request asks for that, and again and again while it is away. Never returns.
    pub(super) async fn check_on_demand(&self) {
        loop {
            self.doubt.notified().await;
            // The API server never queues requests for these two paths. A load balancer answers with 502 to 504.
            let is_alive = self.status_of("/livez?exclude=etcd").await.is_some_and(|status| status <= 500);
            self.is_away.send_replace(!is_alive);
            if !is_alive {
                tracing::warn!("the API server is away; agents get what this server has saved");
                // An API server that has just started denies everything until it has read its roles.
                while self.status_of("/readyz").await.is_none_or(|status| status >= 500) {
                    sleep(random_seconds(1..3)).await;
                }
                tracing::info!("the API server is back; forwarding the requests of agents");
                self.is_away.send_replace(false);
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Waits for a request, but gives up if the API server is away.
    async fn unless_away<T>(&self, request: impl Future<Output = Result<T, String>>) -> Result<T, LinkError> {
        if self.is_away() {
            return Err(LinkError::Away);
        }
        let went_away = async {
            sleep(SLOW_RESPONSE).await;
            while !self.check().await {
                sleep(CHECK_TIMEOUT).await;
            }
        };
        let failure = tokio::select! {
            result = request => match result {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            },
            () = went_away => return Err(LinkError::Away),
        };
        Err(self.explain(failure).await)
    }

    /// Waits for the next check. Returns whether the API server is away.
    async fn check(&self) -> bool {
        let mut checks = self.is_away.subscribe();
        if !self.is_away() {
            self.doubt.notify_one();
            let _ = checks.changed().await;
        }
        self.is_away()
    }

    async fn status_of(&self, target: &'static str) -> Option<u16> {
        let request = Request::get(target).body(Body::empty()).expect("the target is valid");
        let response = timeout(CHECK_TIMEOUT, async { self.anonymous_client().await?.send(request).await });
        Some(response.await.ok()?.ok()?.status().as_u16())
    }

    async fn create<T: Send + 'static>(
        &self,
        create: fn(&dyn ReachApiServer) -> Result<T, String>,
    ) -> Result<T, String> {
        let reach = self.reach.clone();
        spawn_blocking(move || create(&*reach)).await.unwrap_or_else(|error| Err(error.to_string()))
    }
}
