//! Identifies the callers of a TLS connection by the tokens in their requests.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Request, Response, header};

use super::new_connections::Identified;
use crate::access::Peer;
use crate::api::kubernetes::answer::{KubernetesApi, error_response};
use crate::api::kubernetes::connection::closing;
use crate::api::kubernetes::counters::RequestKind;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::tokens::{Authenticator, ServiceAccountToken, TokenError};
use crate::pod::PodUid;
use crate::service::{Caller, ConnectionShare, Refusal, Service};

/// A TLS connection. Every request has a token, because tokens expire.
pub(super) struct TlsSession<'a> {
    api: &'a KubernetesApi,
    authenticator: &'a Authenticator,
    /// The address of the client.
    address: SocketAddr,
    /// Whether the share of a caller counts the connection.
    identified: &'a Identified,
    /// The last admitted caller, and what the connection uses of the caller's share. Nobody waits for the lock,
    /// because HTTP/1.1 has one request at a time.
    caller: Mutex<Option<(Arc<Caller>, ConnectionShare)>>,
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
        authenticator: &'a Authenticator,
        address: SocketAddr,
        identified: &'a Identified,
    ) -> Self {
        Self { api, authenticator, address, identified, caller: Mutex::default() }
    }

    /// Answers a request. The connection stays open only for a caller that a rule admits.
    pub(super) async fn answer<B>(&self, request: Request<B>) -> Response<Body> {
        let request = request.map(drop);
        let token = bearer_token(request.headers());
        let peer = match self.peer(token).await {
            Ok(peer) => Peer { address: Some(self.address), ..peer },
            Err(failure) => return closing(self.answer_unidentified(&request, token.is_some(), &failure)),
        };
        match self.caller(peer) {
            Ok(caller) if self.api.service.is_admitted(&caller) => self.api.answer(&caller, &request),
            Ok(caller) => closing(self.api.answer(&caller, &request)),
            Err(refusal) => closing(self.refuse(&refusal.into())),
        }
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

    /// Returns the caller of a request. If a rule admits the caller, its share counts the connection from now on.
    /// Otherwise the connection remains a new one, which the server closes when it needs room.
    fn caller(&self, peer: Peer) -> Result<Arc<Caller>, Refusal> {
        let service = &self.api.service;
        let mut current = self.caller.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Returns the peer to which the token of a request belongs.
    async fn peer(&self, token: Option<&str>) -> Result<Peer, Unidentified> {
        let without_pod = |status| Unidentified { status, claimed: None };
        let token = token.ok_or_else(|| {
            without_pod(KubernetesStatus::unauthorized(
                "send a service account token: use the kubeconfig that this server writes for agents",
            ))
        })?;
        if self.authenticator.is_host_token(token) {
            // The token is in a file that only this user can read.
            let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
            return Ok(Peer::on_host(user.as_raw(), group.as_raw()));
        }
        let token = ServiceAccountToken::read(token, SystemTime::now());
        let token = token.map_err(|error| without_pod(error.into()))?;
        match self.verify(&token).await {
            Ok(()) => Ok(Peer::of_pod(token.pod)),
            Err(status) => Err(Unidentified { status, claimed: Some(token.pod) }),
        }
    }

    /// Verifies that the cluster has issued a token, and that its pod is on this node.
    async fn verify(&self, token: &ServiceAccountToken<'_>) -> Result<(), KubernetesStatus> {
        let service = &self.api.service;
        // Before that, the server does not know the pod, and could not save the answer of the API server.
        service.require_ready()?;
        let is_pod_on_node = || service.store.load().get(token.pod.as_str()).is_some();
        self.authenticator.verify(token, self.address.ip(), is_pod_on_node()).await?;
        // From here on, only a caller whose token is valid learns whether the pod is on this node.
        if !is_pod_on_node() {
            return Err(KubernetesStatus::unauthorized(format!(
                "the token belongs to the pod with UID {}, which is not on this node; connect to the server on its own \
                 node, or try again if the pod is new",
                token.pod
            )));
        }
        Ok(())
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
