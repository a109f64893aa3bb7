//! Accepts the connections of one TCP address.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use pods_api_core::access::Peer;
use pods_api_net::tcp_port::TcpPort;
use pods_api_process::supervisor::{isolated, supervised};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::certificates::{CertificateAuthority, CertificateError};
use super::client_files::ClientFiles;
use super::client_socket::ClientSocket;
use super::security::TlsSecurity;
use super::status::AddressStatus;
use crate::agents::ServeAgents;
use crate::answer::KubernetesApi;
use crate::connection;
use crate::server::{ACCEPT_RETRY_DELAY, AcceptGuard, Sockets, started, stopped, watches_end};
use crate::tokens::Authenticator;

/// The pause after the address could not be bound.
const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// How often a server that is not ready checks whether it should listen in place of the standby.
const STANDBY_INTERVAL: Duration = Duration::from_millis(250);

/// A TCP address at which the Kubernetes API is served.
#[derive(Debug)]
pub struct NetworkAddress {
    port: Arc<TcpPort>,
    /// `None` if callers are anonymous, and the traffic is not encrypted.
    tls: Option<Arc<TlsSecurity>>,
    /// Only the first address with TLS has them. That address also does the work in the background.
    files: Option<ClientFiles>,
    status: Arc<AddressStatus>,
    /// `None` if the label of a pod has no effect here.
    agents: Option<Arc<dyn ServeAgents>>,
}

impl NetworkAddress {
    /// Serves clients that have a token, with a certificate of `authority` for this address.
    ///
    /// # Errors
    /// The authority cannot sign such a certificate.
    pub fn with_tls(
        address: SocketAddr,
        authority: &CertificateAuthority,
        authenticator: Authenticator,
        files: ClientFiles,
    ) -> Result<Self, CertificateError> {
        let missing_rights = authenticator.missing_rights();
        let tls = Some(TlsSecurity::new(address.ip(), authority, authenticator)?);
        let status = Arc::new(AddressStatus::new(format!("https://{address}"), missing_rights));
        Ok(Self { port: Arc::new(TcpPort::shared(address)), tls, files: Some(files), status, agents: None })
    }

    /// Serves the same at the node's address of the other IP family, where a Service can send clients.
    pub fn for_other_family(&self, address: SocketAddr) -> Self {
        Self {
            port: Arc::new(TcpPort::shared(address).even_if_foreign()),
            tls: self.tls.clone(),
            files: None,
            status: Arc::new(AddressStatus::new(format!("https://{address}"), Arc::default())),
            agents: self.agents.clone(),
        }
    }

    /// Also serves pods that have the label `pods-api/view`. Only for an address with TLS.
    pub fn with_agents(self, agents: Arc<dyn ServeAgents>) -> Self {
        Self { agents: Some(agents), ..self }
    }

    /// Serves every process of this machine at a port, without encryption. Access rules for unknown callers
    /// apply.
    #[must_use]
    pub fn without_tls(port: u16) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let status = Arc::new(AddressStatus::new(format!("http://{address}"), Arc::default()));
        Self { port: Arc::new(TcpPort::new(address)), tls: None, files: None, status, agents: None }
    }

    /// The listening socket, and a name for it that is the same in every version of the server.
    pub fn port(&self) -> (&'static str, Arc<TcpPort>) {
        let name = match (&self.tls, &self.files) {
            (Some(_), Some(_)) => "https",
            (Some(_), None) => "https-other-family",
            (None, _) => "http",
        };
        (name, self.port.clone())
    }

    /// Returns `None` unless this is the first address with TLS, which does the work in the background.
    fn tls_if_first(&self) -> Option<&TlsSecurity> {
        if self.files.is_some() { self.tls.as_deref() } else { None }
    }

    /// Whether clients can connect.
    pub(crate) fn status(&self) -> &Arc<AddressStatus> {
        &self.status
    }

    /// Accepts connections until the server stops, and then waits for their end.
    pub(crate) async fn serve(self, api: Arc<KubernetesApi>, sockets: Sockets, guard: AcceptGuard) {
        let mut connections = JoinSet::new();
        tokio::select! {
            () = stopped(sockets.clone()) => {}
            () = supervised("TCP listener", self.accept(&api, &sockets, &mut connections)) => {}
            () = self.keep_authenticator_current() => {}
        }
        self.port.close();
        drop(guard);
        while connections.join_next().await.is_some() {}
    }

    /// Reads the keys of tokens, and checks the server's rights, from time to time. Never returns.
    async fn keep_authenticator_current(&self) {
        let Some(tls) = self.tls_if_first() else { return std::future::pending().await };
        let tokens = &tls.authenticator;
        let follow_cluster = self
            .agents
            .as_ref()
            .map(|agents| supervised("cluster of tokens", tokens.follow_cluster(agents.facts())));
        tokio::join!(
            supervised("token keys", tokens.keep_keys_current()),
            supervised("permission to review tokens", tokens.keep_rights_current()),
            OptionFuture::from(follow_cluster)
        );
    }

    /// Waits until the server may listen, binds the address, and serves each connection in a task. Never
    /// returns.
    async fn accept(&self, api: &Arc<KubernetesApi>, sockets: &Sockets, connections: &mut JoinSet<()>) {
        started(sockets.clone()).await;
        // Until now, the state directory has belonged to the server that this one replaces.
        if let Some(tls) = self.tls_if_first() {
            tls.authenticator.restore();
            if let Some(agents) = self.agents.clone() {
                connections.spawn(agents.start(api.clone(), Box::pin(watches_end(sockets.clone()))));
            }
        }

        while self.must_leave_to_standby(api) {
            self.status.leave_to_standby();
            sleep(STANDBY_INTERVAL).await;
        }
        let listener = self.bind().await;

        loop {
            let (socket, client) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a TCP connection of the Kubernetes API");
                    sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            self.spawn_connection(api, socket, client, sockets.clone(), connections);
            // Free the tasks that have ended.
            while connections.try_join_next().is_some() {}
            // Let the new task answer a request that has already arrived, before the next connection is
            // accepted.
            tokio::task::yield_now().await;
        }
    }

    /// Whether the standby has the port, and should keep it for now. A server that never becomes ready must
    /// not take the agents from the standby.
    fn must_leave_to_standby(&self, api: &KubernetesApi) -> bool {
        if !self.port.is_left_to_standby() {
            return false;
        }
        let is_ready = api.service.require_ready().is_ok();
        !is_ready || self.agents.as_ref().is_some_and(|agents| agents.prefers_standby())
    }

    /// Serves an accepted connection in a task of `connections`. Without TLS, its caller is anonymous.
    fn spawn_connection(
        &self,
        api: &Arc<KubernetesApi>,
        socket: TcpStream,
        client: SocketAddr,
        sockets: Sockets,
        connections: &mut JoinSet<()>,
    ) {
        match &self.tls {
            Some(tls) => tls.spawn(api, self.agents.as_ref(), socket, client, sockets, connections),
            None => {
                let peer = Peer { address: Some(client), ..Peer::anonymous() };
                let caller = Arc::new(api.service.caller(peer));
                let serve = connection::serve(api.clone(), ClientSocket::new(socket), caller, sockets);
                connections.spawn(isolated(serve));
            }
        }
    }

    /// Listens at the address. Retries while another process has the port, or the node does not have the
    /// address yet.
    async fn bind(&self) -> TcpListener {
        loop {
            match self.try_bind().await {
                Ok(listener) => {
                    self.status.set_problem(None);
                    return listener;
                }
                Err(error) => self.status.set_problem(Some(error.to_string())),
            }
            sleep(BIND_INTERVAL).await;
        }
    }

    async fn try_bind(&self) -> io::Result<TcpListener> {
        let listener = self.port.listener()?;
        if let Some(tls) = &self.tls
            && let Some(files) = &self.files
        {
            let address = listener.local_addr()?;
            let token = tls.authenticator.host_token();
            self.status.files.write_until_done(files, address, &tls.authority, token).await;
        }
        Ok(listener)
    }
}
