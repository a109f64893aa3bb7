//! What the TLS listener needs from the proxy, which serves the pods that have the label `pods-api/view`.
//!
//! The listener verifies the token of each request, and then offers the request to the proxy. The proxy is in
//! a higher layer, so `app` passes it in as a trait object.

use std::sync::Arc;

use axum::body::Body;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use pods_api_core::access::Peer;
use pods_api_core::pod::{ClusterFacts, NodeName};
use tokio::sync::watch;
use tokio::time::Instant;

use super::answer::KubernetesApi;
use super::network::{BlockedSince, Identified};
use super::status::KubernetesStatus;
use super::tokens::ServiceAccountToken;

/// Answers one request of a known agent. The second argument is when the request has arrived.
pub type AnswerAgent<'a> =
    Box<dyn FnOnce(Request<Body>, Instant) -> BoxFuture<'a, Response<Body>> + Send + 'a>;

/// Serves the agents of this node.
pub trait ServeAgents: std::fmt::Debug + Send + Sync {
    /// What the source knows about the cluster.
    fn facts(&self) -> watch::Receiver<ClusterFacts>;

    fn node_name(&self) -> &NodeName;

    /// Whether this process is the standby, whose store has only the pods of its callers.
    fn is_standby(&self) -> bool;

    /// Whether agents are better served by a standby, although this server is ready.
    fn prefers_standby(&self) -> bool;

    /// In the standby, puts the pod of a verified token into the store.
    ///
    /// # Errors
    /// The pod is not on this node, or the API server does not answer.
    fn find_pod<'a>(
        &'a self,
        token: &'a ServiceAccountToken<'_>,
    ) -> BoxFuture<'a, Result<(), KubernetesStatus>>;

    /// Reads what an earlier process has saved, and returns the work in the background. When `stop`
    /// completes, that work ends all watches and saves a last time. The listener calls this before it accepts
    /// a connection.
    fn start(
        self: Arc<Self>,
        api: Arc<KubernetesApi>,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()>;

    /// Creates the state of a client's connection.
    fn open(self: Arc<Self>, identified: Identified) -> Box<dyn AgentSession>;
}

/// The proxy's state of a client's connection. It is dropped when the connection closes.
pub trait AgentSession: Send + Sync {
    /// Finds the agent that has sent a verified token. Returns `None` if the token's pod is no agent.
    ///
    /// # Errors
    /// The label of the pod has an unknown value.
    fn identify<'a>(
        &'a self,
        api: &'a KubernetesApi,
        token: &ServiceAccountToken<'_>,
        peer: &Peer,
    ) -> Result<Option<AnswerAgent<'a>>, KubernetesStatus>;

    /// Completes when the connection must close, because its caller has too many bytes of unread answers.
    fn until_over_share<'a>(
        &'a self,
        api: &'a KubernetesApi,
        blocked_since: BlockedSince,
    ) -> BoxFuture<'a, ()>;
}

/// The standby's answer to a request that an access rule decides.
pub fn needs_server() -> KubernetesStatus {
    KubernetesStatus::unavailable(
        "the pods-api server of this node is down, and its standby cannot apply access rules; try again later",
    )
}
