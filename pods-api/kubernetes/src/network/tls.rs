//! Identifies the callers of a TLS connection by the tokens in their requests.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use pods_api_core::access::Peer;
use pods_api_core::apiserver::clock::cluster_time;
use pods_api_core::pod::PodUid;
use pods_api_core::pod::injection::VIEW_LABEL;
use pods_api_core::service::{Caller, ConnectionShare, Refusal, Service};
use pods_api_process::lock;
use tokio::time::{Instant, timeout};

use super::client_socket::BlockedSince;
use super::new_connections::Identified;
use crate::agents::{AgentSession, AnswerAgent, ServeAgents, needs_server};
use crate::answer::{KubernetesApi, error_response};
use crate::connection::closing;
use crate::counters::RequestKind;
use crate::current_caller::CurrentCaller;
use crate::status::KubernetesStatus;
use crate::tokens::{Authenticator, ServiceAccountToken, TokenError};

/// How long a request waits for its pod. The kubelet can start a pod before this server has received it.
const NEW_POD_TIMEOUT: Duration = Duration::from_secs(2);

/// When a client should send a token again that may work later. client-go tries ten times, which outlasts the
/// 45 s in which this server finds a silent connection.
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
    pub(super) current: CurrentCaller,
    /// The last admitted caller. Nobody waits for the lock, because HTTP/1.1 has one request at a time.
    caller: Mutex<Option<AdmittedCaller>>,
    /// The digest of the last verified token, and the time of that. Nobody waits for this lock either.
    verified: Mutex<Option<([u8; 32], Instant)>>,
    of_agent: Option<Box<dyn AgentSession>>,
    /// Only the task of the connection uses it.
    has_served_agent: AtomicBool,
}

/// A caller that a rule admits, and what the connection uses of its share.
struct AdmittedCaller {
    caller: Arc<Caller>,
    share: ConnectionShare,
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
            current: CurrentCaller::default(),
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
        // Only the proxy reads the body.
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, ());

        let bearer = bearer_token(request.headers());
        let (peer, pod_token) = match self.peer(bearer).await {
            Ok((peer, pod_token)) => (Peer { address: Some(self.address), ..peer }, pod_token),
            Err(failure) => return closing(self.answer_unidentified(&request, bearer.is_some(), &failure)),
        };

        let caller = self.current.switch_to(&self.api.service, &peer);
        match self.agent(pod_token.as_ref(), &peer) {
            Ok(Some(answer_agent)) => {
                self.has_served_agent.store(true, Ordering::Relaxed);
                answer_agent(request.map(|()| body), received_at).await
            }
            Ok(None) => self.answer_by_rules(&caller, None, &request, received_at).await,
            Err(wrong_label) => {
                self.answer_by_rules(&caller, Some(&wrong_label), &request, received_at).await
            }
        }
    }

    /// Answers a caller that is no agent, as far as the access rules allow. `wrong_label` is set if the label
    /// of its pod has an unknown value. The caller gets that error only if no rule admits it.
    async fn answer_by_rules(
        &self,
        caller: &Arc<Caller>,
        wrong_label: Option<&KubernetesStatus>,
        request: &Request<()>,
        received_at: Instant,
    ) -> Response<Body> {
        if !self.api.service.is_admitted(caller) {
            let response = match wrong_label {
                Some(status) => self.refuse(status),
                None => self.api.answer(caller, request, received_at).await,
            };
            return closing(response);
        }
        if let Err(refusal) = self.count_in_share(caller) {
            return closing(self.refuse(&refusal.into()));
        }
        if self.agents.is_some_and(|agents| agents.is_standby()) {
            return closing(self.refuse(&needs_server()));
        }
        self.api.answer(caller, request, received_at).await
    }

    /// Offers a verified token to the proxy. `None` if the caller is no agent. Fails if the label of its pod
    /// has an unknown value.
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
        // As at the API server, everyone may ask for the health and the version, but not with an invalid
        // token.
        let is_invalid = has_token && status.code == 401;
        if !is_invalid && let Some(response) = self.api.answer_public(request) {
            return response;
        }

        // The status is 429 while the server is not ready. The token is not the reason then, so it is not
        // reported.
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

    /// Counts the connection in the share of an admitted caller from now on. Until then, the connection is a
    /// new one, which the server closes when it needs room.
    fn count_in_share(&self, caller: &Arc<Caller>) -> Result<(), Refusal> {
        let mut current = lock(&self.caller);
        let AdmittedCaller { share, .. } = match &mut *current {
            Some(known) if known.caller.peer == caller.peer => known,
            // The connection has had no admitted caller yet, or another one.
            current => {
                // Return the connection before it is taken again: both callers can have the same share.
                *current = None;
                let share = ConnectionShare::new(&caller.share);
                current.insert(AdmittedCaller { caller: caller.clone(), share })
            }
        };
        self.api.service.check_share(caller, share)?;
        self.identified.set();
        Ok(())
    }

    /// Returns the peer to which the token of a request belongs, and the verified token if it is that of a
    /// pod.
    async fn peer<'t>(
        &self,
        bearer: Option<&'t str>,
    ) -> Result<(Peer, Option<ServiceAccountToken<'t>>), Unidentified> {
        let Some(text) = bearer else {
            let status = KubernetesStatus::unauthorized(
                "send a service account token: use the kubeconfig that this server writes for agents",
            );
            return Err(Unidentified { status, claimed: None });
        };

        if self.authenticator.is_host_token(text) {
            // The token is in a file that only this user can read.
            let user = rustix::process::geteuid();
            let group = rustix::process::getegid();
            return Ok((Peer::on_host(user.as_raw(), group.as_raw()), None));
        }

        let token = ServiceAccountToken::read_at_any_time(text)
            .map_err(|error| Unidentified { status: error.into(), claimed: None })?;
        match self.verify(&token).await {
            Ok(()) => Ok((Peer::of_pod(token.pod.clone()), Some(token))),
            Err(status) => Err(Unidentified { status, claimed: Some(token.pod) }),
        }
    }

    /// Verifies that the cluster has issued a token, that it is valid now, and that its pod is on this node.
    async fn verify(&self, token: &ServiceAccountToken<'_>) -> Result<(), KubernetesStatus> {
        // Until the server is ready, it does not know the pod, and could not save the answer of the API
        // server.
        self.api.service.require_ready()?;

        match self.verify_issuer(token, self.is_pod_on_node(token)).await {
            Ok(()) => {}
            // An agent gets a status after which it retries.
            Err(TokenError::Undecided(reason)) if self.may_be_of_agent(token) => {
                return Err(KubernetesStatus::too_many_requests(reason, RETRY_DELAY));
            }
            Err(error) => return Err(error.into()),
        }

        // This comes last, so that only a caller with a valid token learns whether the pod is on this node.
        self.require_pod_on_node(token).await
    }

    /// Checks that the pod of a verified token is on this node. If it may be an agent that the server has not
    /// received yet, waits for it, and then tells the client to retry.
    async fn require_pod_on_node(&self, token: &ServiceAccountToken<'_>) -> Result<(), KubernetesStatus> {
        if let Some(agents) = self.agents
            && !self.is_pod_on_node(token)
        {
            // In the standby, this puts the pod into the store.
            agents.find_pod(token).await?;
        }
        if self.is_pod_on_node(token) {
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

        let arrival = self.api.notifier.until(|| self.is_pod_on_node(token));
        let _ = timeout(NEW_POD_TIMEOUT, arrival).await;
        if self.is_pod_on_node(token) {
            return Ok(());
        }
        Err(KubernetesStatus::too_many_requests(message, RETRY_DELAY))
    }

    fn is_pod_on_node(&self, token: &ServiceAccountToken<'_>) -> bool {
        self.api.service.store.load().get(token.pod.as_str()).is_some()
    }

    /// Verifies that a token is valid now, and that the cluster has issued it. If its pod is on this node,
    /// the connection skips the second check for the same token during [`VERIFIED_FOR`].
    async fn verify_issuer(
        &self,
        token: &ServiceAccountToken<'_>,
        is_pod_on_node: bool,
    ) -> Result<(), TokenError> {
        self.authenticator.check_times(token, self.address.ip(), is_pod_on_node).await?;

        let digest = token.digest();
        let last = *lock(&self.verified);
        let is_verified = last.is_some_and(|(known, at)| known == digest && at.elapsed() < VERIFIED_FOR);
        if is_verified {
            return Ok(());
        }

        self.authenticator.verify(token, self.address.ip(), is_pod_on_node).await?;
        *lock(&self.verified) = if is_pod_on_node { Some((digest, Instant::now())) } else { None };
        Ok(())
    }

    /// Whether the token names a pod with the label, or one that may still arrive. Clients give up after 401
    /// and 503.
    fn may_be_of_agent(&self, token: &ServiceAccountToken<'_>) -> bool {
        let Some(agents) = self.agents else { return false };
        let pods = self.api.service.store.load();
        let uid = token.pod.as_str();
        if let Some(pod) = pods.get(uid) {
            return pod.labels().contains_key(VIEW_LABEL);
        }
        let is_deleted = pods.tombstones().get(uid).is_some();
        !is_deleted && token.may_be_new_on(agents.node_name(), cluster_time().min(SystemTime::now()))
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
            // Without a time for the next attempt, kubectl shows the reason at once instead of retrying for
            // minutes.
            TokenError::Undecided(_) => Self::unavailable(message),
        }
    }
}
