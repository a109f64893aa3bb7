//! Identifies the callers of a TLS connection by the tokens in their requests.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use tokio::time::{Instant, timeout};

use super::client_socket::BlockedSince;
use super::new_connections::Identified;
use crate::access::Peer;
use crate::api::kubernetes::agents::{AgentSession, AnswerAgent, ServeAgents, needs_server};
use crate::api::kubernetes::answer::{KubernetesApi, error_response};
use crate::api::kubernetes::connection::closing;
use crate::api::kubernetes::counters::RequestKind;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::tokens::{Authenticator, ServiceAccountToken, TokenError};
use crate::apiserver::clock::cluster_time;
use crate::pod::PodUid;
use crate::pod::injection::VIEW_LABEL;
use crate::service::{Caller, ConnectionShare, Refusal, Service};
use crate::util::lock;

/// How long a request waits for its pod. The kubelet can start a pod before this server has received it.
const NEW_POD_TIMEOUT: Duration = Duration::from_secs(2);

/// When a client should send a token again that may work later. client-go tries ten times, which outlasts the 45 s in
/// which this server finds a silent connection.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// For how long a connection can send the same token without a new check of its signature.
const VERIFIED_FOR: Duration = Duration::from_secs(10);

/// A TLS connection. Every request has a token, because tokens expire.
pub(super) struct TlsSession<'a> {
    api: &'a KubernetesApi,
    agents: Option<&'a Arc<dyn ServeAgents>>,
    authenticator: &'a Authenticator,
    /// The address of the client.
    address: SocketAddr,
    /// Whether the share of a caller counts the connection.
    identified: &'a Identified,
    /// The last admitted caller, and what the connection uses of the caller's share. Nobody waits for the lock,
    /// because HTTP/1.1 has one request at a time.
    caller: Mutex<Option<(Arc<Caller>, ConnectionShare)>>,
    /// The digest of the last verified token, and the time of that. Nobody waits for this lock either.
    verified: Mutex<Option<([u8; 32], Instant)>>,
    of_agent: Option<Box<dyn AgentSession>>,
    /// Only the task of the connection uses it.
    has_served_agent: AtomicBool,
}

/// Why the caller of a request is not known.
struct Unidentified {
    status: KubernetesStatus,
    /// The pod that the token names. It proves nothing.
    claimed: Option<PodUid>,
}

impl<'a> TlsSession<'a> {
    pub(super) fn new(
        api: &'a KubernetesApi,
        agents: Option<&'a Arc<dyn ServeAgents>>,
        authenticator: &'a Authenticator,
        address: SocketAddr,
        identified: &'a Identified,
    ) -> Self {
        Self {
            api,
            agents,
            authenticator,
            address,
            identified,
            caller: Mutex::default(),
            verified: Mutex::default(),
            of_agent: agents.map(|agents| agents.clone().open(identified.clone())),
            has_served_agent: AtomicBool::new(false),
        }
    }

    pub(super) fn has_served_agent(&self) -> bool {
        self.has_served_agent.load(Ordering::Relaxed)
    }

    /// See [`AgentSession::until_over_share`].
    pub(super) async fn until_over_share(&self, blocked_since: BlockedSince) {
        match &self.of_agent {
            Some(session) => session.until_over_share(self.api, blocked_since).await,
            None => std::future::pending().await,
        }
    }

    /// Answers a request. The connection stays open only if a caller's share counts it.
    pub(super) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let received_at = Instant::now();
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, ());
        let token = bearer_token(request.headers());
        let (peer, token) = match self.peer(token).await {
            Ok((peer, token)) => (Peer { address: Some(self.address), ..peer }, token),
            Err(failure) => return closing(self.answer_unidentified(&request, token.is_some(), &failure)),
        };
        let wrong_label = match self.agent(token.as_ref(), &peer) {
            Ok(Some(answer)) => {
                self.has_served_agent.store(true, Ordering::Relaxed);
                return answer(request.map(|()| body), received_at).await;
            }
            other => other.err(),
        };
        let caller = match self.caller(peer) {
            Ok(caller) => caller,
            Err(refusal) => return closing(self.refuse(&refusal.into())),
        };
        let is_admitted = self.api.service.is_admitted(&caller);
        match wrong_label {
            _ if is_admitted && self.agents.is_some_and(|agents| agents.is_standby()) => {
                closing(self.refuse(&needs_server()))
            }
            _ if is_admitted => self.api.answer(&caller, &request, received_at),
            Some(status) => closing(self.refuse(&status)),
            None => closing(self.api.answer(&caller, &request, received_at)),
        }
    }

    /// Offers a verified token to the proxy.
    fn agent(
        &self,
        token: Option<&ServiceAccountToken<'_>>,
        peer: &Peer,
    ) -> Result<Option<AnswerAgent<'_>>, KubernetesStatus> {
        let Some((session, token)) = self.of_agent.as_ref().zip(token) else { return Ok(None) };
        session.identify(self.api, token, peer)
    }

    /// Answers a request whose caller is not known.
    fn answer_unidentified(
        &self,
        request: &Request<()>,
        has_token: bool,
        failure: &Unidentified,
    ) -> Response<Body> {
        let Unidentified { status, claimed } = failure;
        // As at the API server, everyone may ask for the health and the version, but not with an invalid token.
        let is_invalid = has_token && status.code == 401;
        if !is_invalid && let Some(response) = self.api.answer_public(request) {
            return response;
        }
        // While the server is not ready, the token is not the reason.
        if status.code != 429 {
            let Service { refusals, store, .. } = &*self.api.service;
            refusals.report_token(self.address.ip(), claimed.as_ref(), store, &status.message);
        }
        self.refuse(status)
    }

    fn refuse(&self, status: &KubernetesStatus) -> Response<Body> {
        self.api.requests.count(RequestKind::Other, status.code);
        let mut response = error_response(status);
        if status.code == 401 {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }

    /// Returns the caller of a request. If a rule admits it, its share counts the connection from now on.
    /// Otherwise the connection remains a new one, which the server closes when it needs room.
    fn caller(&self, peer: Peer) -> Result<Arc<Caller>, Refusal> {
        let service = &self.api.service;
        let mut current = lock(&self.caller);
        let (caller, share) = match &mut *current {
            Some(known) if known.0.peer == peer => known,
            current => {
                let caller = Arc::new(service.caller(peer));
                if !service.is_admitted(&caller) {
                    return Ok(caller);
                }
                // Return the connection before it is taken again: both callers can have the same share.
                *current = None;
                let share = ConnectionShare::new(&caller.share);
                current.insert((caller, share))
            }
        };
        service.check_share(caller, share)?;
        self.identified.set();
        Ok(caller.clone())
    }

    /// Returns the peer to which the token of a request belongs, and the verified token if it is that of a pod.
    async fn peer<'t>(
        &self,
        token: Option<&'t str>,
    ) -> Result<(Peer, Option<ServiceAccountToken<'t>>), Unidentified> {
        let without_pod = |status| Unidentified { status, claimed: None };
        let token = token.ok_or_else(|| {
            without_pod(KubernetesStatus::unauthorized(
                "send a service account token: use the kubeconfig that this server writes for agents",
            ))
        })?;
        if self.authenticator.is_host_token(token) {
            // The token is in a file that only this user can read.
            let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
            return Ok((Peer::on_host(user.as_raw(), group.as_raw()), None));
        }
        let token = ServiceAccountToken::read_at_any_time(token);
        let token = token.map_err(|error| without_pod(error.into()))?;
        match self.verify(&token).await {
            Ok(()) => Ok((Peer::of_pod(token.pod.clone()), Some(token))),
            Err(status) => Err(Unidentified { status, claimed: Some(token.pod) }),
        }
    }

    /// Verifies that the cluster has issued a token, that it is valid now, and that its pod is on this node.
    async fn verify(&self, token: &ServiceAccountToken<'_>) -> Result<(), KubernetesStatus> {
        let service = &self.api.service;
        // Before that, the server does not know the pod, and could not save the answer of the API server.
        service.require_ready()?;
        let is_pod_on_node = || service.store.load().get(token.pod.as_str()).is_some();
        match self.verify_issuer(token, is_pod_on_node()).await {
            Err(TokenError::Undecided(reason)) if self.may_be_of_agent(token) => {
                return Err(KubernetesStatus::too_many_requests(reason, RETRY_DELAY));
            }
            verified => verified?,
        }
        // From here on, only a caller whose token is valid learns whether the pod is on this node.
        if let Some(agents) = self.agents.filter(|_| !is_pod_on_node()) {
            agents.find_pod(token).await?;
        }
        if is_pod_on_node() {
            return Ok(());
        }
        let message = format!(
            "the token belongs to the pod with UID {}, which is not on this node; connect to the server on its own \
             node, or try again if the pod is new",
            token.pod
        );
        if !self.may_be_of_agent(token) {
            return Err(KubernetesStatus::unauthorized(message));
        }
        let _ = timeout(NEW_POD_TIMEOUT, self.api.notifier.until(is_pod_on_node)).await;
        if is_pod_on_node() { Ok(()) } else { Err(KubernetesStatus::too_many_requests(message, RETRY_DELAY)) }
    }

    async fn verify_issuer(
        &self,
        token: &ServiceAccountToken<'_>,
        is_pod_on_node: bool,
    ) -> Result<(), TokenError> {
        self.authenticator.check_times(token, self.address.ip(), is_pod_on_node).await?;
        let verified = || lock(&self.verified);
        let (digest, last) = (token.digest(), *verified());
        if !last.is_some_and(|(known, at)| known == digest && at.elapsed() < VERIFIED_FOR) {
            self.authenticator.verify(token, self.address.ip(), is_pod_on_node).await?;
            *verified() = is_pod_on_node.then(|| (digest, Instant::now()));
        }
        Ok(())
    }

    /// Whether the token names a pod with the label, or one that may still arrive. Clients give up after 401 and 503.
    fn may_be_of_agent(&self, token: &ServiceAccountToken<'_>) -> bool {
        let (pods, uid) = (self.api.service.store.load(), token.pod.as_str());
        self.agents.is_some_and(|agents| match pods.get(uid) {
            Some(pod) => pod.labels().contains_key(VIEW_LABEL),
            None => {
                pods.tombstones().get(uid).is_none()
                    && token.may_be_new_on(agents.node_name(), cluster_time().min(SystemTime::now()))
            }
        })
    }
}

/// The token of a request. Other credentials and an empty token count as none, as at the API server.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then(|| token.trim())
}

impl From<TokenError> for KubernetesStatus {
    fn from(error: TokenError) -> Self {
        let message = error.to_string();
        match error {
            TokenError::Invalid(_) => Self::unauthorized(message),
            // Without a time for the next attempt, kubectl shows the reason at once instead of retrying for minutes.
            TokenError::Undecided(_) => Self::unavailable(message),
        }
    }
}
