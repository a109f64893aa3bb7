//! The caller of a connection's last request. Its rule or entry counts the connection and the sent bytes, and
//! the connection closes when its entry changes.
//!
//! Over TLS, each request has a token, so the caller can change. HTTP/1.1 has one request at a time, so only
//! the last caller can have an open response. Only the task of the connection uses this.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use pods_api_core::access::{MeteredConnection, Peer};
use pods_api_core::service::{Caller, Service};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::InspectWriter;

/// The caller. There is none before the first request with a valid token.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentCaller(Arc<ArcSwapOption<(Arc<Caller>, MeteredConnection)>>);

impl CurrentCaller {
    /// Sets the caller. Call this again when the policy may have decided about it for the first time.
    pub(super) fn set(&self, service: &Service, caller: Arc<Caller>) {
        let metered = service.meter_connection(&caller);
        self.0.store(Some(Arc::new((caller, metered))));
    }

    /// Makes `peer` the current caller, unless it is already, and returns it.
    pub(super) fn switch_to(&self, service: &Service, peer: &Peer) -> Arc<Caller> {
        if let Some((caller, _)) = self.0.load().as_deref()
            && caller.peer == *peer
        {
            return caller.clone();
        }
        let caller = Arc::new(service.caller(peer.clone()));
        self.set(service, caller.clone());
        caller
    }

    /// Returns a socket that counts what is written to it.
    pub(super) fn metering<S: AsyncRead + AsyncWrite + Send + 'static>(
        &self,
        socket: S,
    ) -> impl AsyncRead + AsyncWrite + Send + 'static + use<S> {
        let current = self.0.clone();
        InspectWriter::new(socket, move |bytes: &[u8]| {
            if let Some((_, metered)) = current.load().as_deref() {
                metered.count_sent(bytes.len());
            }
        })
    }

    /// Completes when the entry of the caller has changed.
    pub(super) async fn until_outdated(&self, service: &Service) {
        let mut changes = service.policy.entries().subscribe();
        // The entries may have changed between the decision and the subscription.
        while !self.0.load().as_deref().is_some_and(|(caller, _)| service.check_outdated(caller)) {
            // The service has the sender, so this does not fail.
            let _ = changes.changed().await;
        }
    }
}
