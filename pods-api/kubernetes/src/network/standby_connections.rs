//! Serves the connections that the standby accepts while the server is down. Runs on the standby's main
//! thread.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::security::TlsSecurity;
use super::{CertificateAuthority, CertificateError};
use crate::agents::ServeAgents;
use crate::answer::KubernetesApi;
use crate::server::{Listening, watches_end};
use crate::tokens::Authenticator;

/// The connections. Dropping this closes them.
pub struct StandbyConnections {
    tls: Arc<TlsSecurity>,
    api: Arc<KubernetesApi>,
    agents: Arc<dyn ServeAgents>,
    /// Each task has a receiver.
    listening: watch::Sender<Listening>,
    tasks: JoinSet<()>,
}

impl StandbyConnections {
    pub fn start(
        (address, authority): (IpAddr, &CertificateAuthority),
        authenticator: Authenticator,
        api: Arc<KubernetesApi>,
        agents: Arc<dyn ServeAgents>,
    ) -> Result<Self, CertificateError> {
        let tls = TlsSecurity::new(address, authority, authenticator)?;
        let (listening, sockets) = watch::channel(Listening::default());
        let tasks = JoinSet::from_iter([agents.clone().start(api.clone(), Box::pin(watches_end(sockets)))]);
        Ok(Self { tls, api, agents, listening, tasks })
    }

    pub fn serve(&mut self, connection: (TcpStream, SocketAddr)) {
        let (stream, client) = connection;
        let sockets = self.listening.subscribe();
        self.tls.spawn(&self.api, Some(&self.agents), stream, client, sockets, &mut self.tasks);
        while self.tasks.try_join_next().is_some() {}
    }

    /// Closes each connection after its next response. After `delay`, also closes the idle ones and ends the
    /// watches. Returns when the other streams, such as logs, have ended by themselves.
    pub async fn finish(mut self, delay: Duration) {
        self.listening.send_modify(|listening| listening.is_ending = true);
        tokio::time::sleep(delay).await;
        self.listening.send_modify(|listening| listening.is_stopped = true);
        while self.tasks.join_next().await.is_some() {}
    }
}
