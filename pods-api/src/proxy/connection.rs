//! What the connection of an agent uses of its share.
//!
//! Anyone who can create a pod can give it the label. So no share counts the connection until the agent has shown a
//! right, nor while the share is used up. Such a connection is still served, but it closes after the response, or
//! earlier if the server needs room for new connections.

use std::sync::{Arc, Mutex};

use super::{AgentProxy, lock};
use crate::access::{Exhausted, Peer, Resource, Taken};
use crate::api::kubernetes::agents::{AgentSession, AnswerAgent};
use crate::api::kubernetes::answer::KubernetesApi;
use crate::api::kubernetes::network::Identified;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::tokens::ServiceAccountToken;
use crate::service::Caller;

/// The connection.
pub(super) struct AgentConnection {
    proxy: Arc<AgentProxy>,
    identified: Identified,
    /// Nobody waits for the lock, because HTTP/1.1 has one request at a time.
    counted: Mutex<CountedAs>,
}

enum CountedAs {
    Nothing,
    Connection { _taken: (Option<Taken>, Taken) },
    Stream { _taken: Taken },
}

impl AgentConnection {
    pub(super) fn new(proxy: Arc<AgentProxy>, identified: Identified) -> Self {
        Self { proxy, identified, counted: Mutex::new(CountedAs::Nothing) }
    }

    /// Counts the connection in the caller's share, unless it is counted already, or there is no room.
    pub(super) fn count(&self, caller: &Caller) {
        let mut counted = lock(&self.counted);
        if matches!(*counted, CountedAs::Nothing)
            && let Ok(of_agents) = caller
                .is_admitted_by_label()
                .then(|| caller.share.take(Resource::AgentConnections))
                .transpose()
            && let Ok(connection) = caller.share.take(Resource::Connections)
        {
            *counted = CountedAs::Connection { _taken: (of_agents, connection) };
            self.identified.set();
        }
    }

    /// Counts the connection as a forwarded stream instead, so that it leaves room for the agent's other requests.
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
        matches!(*lock(&self.counted), CountedAs::Connection { .. })
    }
}

impl AgentSession for AgentConnection {
    fn identify<'a>(
        &'a self,
        api: &'a KubernetesApi,
        token: &ServiceAccountToken<'_>,
        peer: &Peer,
    ) -> Result<Option<AnswerAgent<'a>>, KubernetesStatus> {
        let Some(address) = peer.address else { return Ok(None) };
        let Some(agent) = self.proxy.accounts.identify(token, &api.service.store.load(), address.ip())?
        else {
            return Ok(None);
        };
        let caller = api.service.labelled_caller(peer.clone());
        Ok(Some(Box::new(move |request, received_at| {
            Box::pin(
                async move { self.proxy.answer(api, (&caller, &agent), self, request, received_at).await },
            )
        })))
    }
}
