//! The connection of an agent, and what it uses of the agent's share.
//!
//! Anyone who can create a pod can give it the label. So no share counts the connection until the agent has
//! shown a permission, nor while the share is used up. Such a connection is still served, but it closes after
//! the response, or earlier if the server needs room for new connections.

use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::BoxFuture;
use pods_api_core::access::{Exhausted, Peer, Resource, Taken};
use pods_api_core::service::Caller;

use super::transport::DedicatedConnection;
use super::unread::UnreadAnswer;
use super::{AgentProxy, lock};
use pods_api_kubernetes::agents::{AgentSession, AnswerAgent, ServeAgents as _};
use pods_api_kubernetes::answer::KubernetesApi;
use pods_api_kubernetes::network::{BlockedSince, Identified};
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::tokens::ServiceAccountToken;

/// The connection.
pub(super) struct AgentConnection {
    proxy: Arc<AgentProxy>,
    identified: Identified,
    /// Nobody waits for the lock, because HTTP/1.1 has one request at a time.
    counted: Mutex<CountedAs>,
    pub(super) dedicated: DedicatedConnection,
    pub(super) unread: UnreadAnswer,
    /// The first agent that has used the connection, for the log.
    peer: OnceLock<Peer>,
}

/// How far the current request of a connection has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestStage {
    Received,
    /// Its response begins.
    Answered,
}

enum CountedAs {
    Nothing,
    Connection { _taken: (Option<Taken>, Taken) },
    Stream { _taken: Taken },
}

impl AgentConnection {
    pub(super) fn new(proxy: Arc<AgentProxy>, identified: Identified) -> Self {
        Self {
            proxy,
            identified,
            counted: Mutex::new(CountedAs::Nothing),
            dedicated: DedicatedConnection::default(),
            unread: UnreadAnswer::default(),
            peer: OnceLock::new(),
        }
    }

    /// Counts the connection in the caller's share of connections, unless it is counted already. Does nothing
    /// if the share has no room, so that the connection closes after the response.
    pub(super) fn count(&self, caller: &Caller, stage: RequestStage) {
        let mut counted = lock(&self.counted);
        let needs_counting = match *counted {
            CountedAs::Nothing => true,
            // The connection counts as a forwarded stream, such as a watch, while that response lasts. If a
            // new request has arrived, the stream has ended.
            CountedAs::Stream { .. } => stage == RequestStage::Received,
            CountedAs::Connection { .. } => false,
        };
        if !needs_counting {
            return;
        }

        // Agents without an access rule have a second, lower limit, which leaves room for callers with a
        // rule.
        let mut of_agents = None;
        if caller.is_admitted_by_label() {
            let Ok(taken) = caller.share.take(Resource::AgentConnections) else { return };
            of_agents = Some(taken);
        }
        let Ok(connection) = caller.share.take(Resource::Connections) else { return };
        *counted = CountedAs::Connection { _taken: (of_agents, connection) };
        // The server no longer closes this connection to make room for new ones.
        self.identified.set();
    }

    /// Counts the connection as a forwarded stream instead, so that it leaves room for the agent's other
    /// requests.
    pub(super) fn count_as_stream(&self, caller: &Caller) -> Result<(), Exhausted> {
        let mut counted = lock(&self.counted);
        if !matches!(*counted, CountedAs::Stream { .. }) {
            *counted = CountedAs::Stream { _taken: caller.share.take(Resource::ForwardedStreams)? };
            self.identified.set();
        }
        Ok(())
    }

    /// Whether the client can send another request.
    pub(super) fn stays_open(&self) -> bool {
        !matches!(*lock(&self.counted), CountedAs::Nothing)
    }
}

impl AgentSession for AgentConnection {
    /// Returns the function that answers a request with this verified token. `None` if the sender is no
    /// agent, or has no IP address.
    ///
    /// # Errors
    /// The pod has the label of agents, but with an unknown value.
    fn identify<'a>(
        &'a self,
        api: &'a KubernetesApi,
        token: &ServiceAccountToken<'_>,
        peer: &Peer,
    ) -> Result<Option<AnswerAgent<'a>>, KubernetesStatus> {
        let Some(address) = peer.address else { return Ok(None) };
        // The standby knows only the pods that have called it.
        let has_all_pods = !self.proxy.is_standby();
        let agent =
            self.proxy.accounts.identify(token, &api.service.store.load(), has_all_pods, address.ip())?;
        let Some(agent) = agent else { return Ok(None) };

        self.peer.get_or_init(|| peer.clone());
        let caller = api.service.labelled_caller(peer.clone());
        Ok(Some(Box::new(move |request, received_at| {
            Box::pin(async move { self.proxy.answer(api, &caller, &agent, self, request, received_at).await })
        })))
    }

    fn until_over_share<'a>(
        &'a self,
        api: &'a KubernetesApi,
        blocked_since: BlockedSince,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let limit = self.unread.until_over_share(blocked_since).await;
            if let Some(peer) = self.peer.get() {
                api.service.log_if_exhausted(&api.service.caller(peer.clone()), limit.into());
            }
        })
    }
}
