//! Accepts the connections of one TCP address.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::Request;
use hyper::body::Incoming;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use super::certificates::{CertificateAuthority, CertificateError};
use super::client_files::ClientFiles;
use super::client_socket::ClientSocket;
use super::handshake::{is_plain_http, reject_plain_http, rejects_certificate};
use super::new_connections::{Identified, NewConnections, max_new_connections};
use super::status::AddressStatus;
use super::tls::TlsSession;
use crate::access::Peer;
use crate::api::kubernetes::agents::ServeAgents;
use crate::api::kubernetes::answer::KubernetesApi;
use crate::api::kubernetes::connection;
use crate::api::kubernetes::server::{
    ACCEPT_RETRY_DELAY, AcceptGuard, Sockets, started, stopped, watches_end,
};
use crate::api::kubernetes::tokens::Authenticator;
use crate::net::tcp_port::TcpPort;

/// How long a client can take to identify itself. Includes the TLS handshake, and questions to the API server.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause after the address could not be bound.
const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// A TCP address at which the Kubernetes API is served.
#[derive(Debug)]
pub struct NetworkAddress {
    port: Arc<TcpPort>,
    /// `None` if callers are anonymous, and the traffic is not encrypted.
    tls: Option<Arc<TlsSecurity>>,
    status: Arc<AddressStatus>,
    /// `None` if the label of a pod has no effect here.
    agents: Option<Arc<dyn ServeAgents>>,
}

/// Encrypts the traffic, and identifies callers by their tokens.
struct TlsSecurity {
    acceptor: TlsAcceptor,
    authenticator: Authenticator,
    /// The certificate that clients must trust, as PEM.
    authority: String,
    files: ClientFiles,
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
        let tls = TlsSecurity {
            acceptor: TlsAcceptor::from(authority.server_config(address.ip())?),
            authenticator,
            authority: authority.certificate().to_owned(),
            files,
        };
        let status = Arc::new(AddressStatus::new(format!("https://{address}"), missing_rights));
        Ok(Self { port: Arc::new(TcpPort::new(address)), tls: Some(Arc::new(tls)), status, agents: None })
    }

    /// Also serves pods that have the label `pods-api/view`. Only for an address with TLS.
    pub(crate) fn with_agents(self, agents: Arc<dyn ServeAgents>) -> Self {
        Self { agents: Some(agents), ..self }
    }

    /// Serves every process of this machine at a port, without encryption. Access rules for unknown callers apply.
    #[must_use]
    pub fn without_tls(port: u16) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let status = Arc::new(AddressStatus::new(format!("http://{address}"), Arc::default()));
        Self { port: Arc::new(TcpPort::new(address)), tls: None, status, agents: None }
    }

    /// The listening socket, and a name for it that is the same in every version of the server.
    pub(crate) fn port(&self) -> (&'static str, Arc<TcpPort>) {
        (if self.tls.is_some() { "https" } else { "http" }, self.port.clone())
    }

    /// Whether clients can connect.
    pub(in crate::api::kubernetes) fn status(&self) -> &Arc<AddressStatus> {
        &self.status
    }

    /// Accepts connections until the server stops, and then waits for their end.
    pub(in crate::api::kubernetes) async fn serve(
        self,
        api: Arc<KubernetesApi>,
        sockets: Sockets,
        guard: AcceptGuard,
    ) {
        let mut connections = JoinSet::new();
        tokio::select! {
            () = stopped(sockets.clone()) => {}
            () = self.accept(&api, &sockets, &mut connections) => {}
            () = self.keep_authenticator_current() => {}
        }
        self.port.close();
        drop(guard);
        while connections.join_next().await.is_some() {}
    }

    /// Reads the keys of tokens, and checks the server's rights, from time to time. Never returns.
    async fn keep_authenticator_current(&self) {
        match &self.tls {
            Some(tls) => {
                tokio::join!(tls.authenticator.keep_keys_current(), tls.authenticator.keep_rights_current());
            }
            None => std::future::pending().await,
        }
    }

    /// Serves each connection in a task. Never returns.
    async fn accept(&self, api: &Arc<KubernetesApi>, sockets: &Sockets, connections: &mut JoinSet<()>) {
        started(sockets.clone()).await;
        // Until now, the state directory has belonged to the server that this one replaces.
        if let Some(tls) = &self.tls {
            tls.authenticator.restore();
        }
        if let Some(agents) = self.agents.clone() {
            connections.spawn(agents.start(api.clone(), Box::pin(watches_end(sockets.clone()))));
        }
        let listener = self.bind().await;
        let mut new = NewConnections::new(max_new_connections(getrlimit(Resource::Nofile).current));
        loop {
            let (socket, client) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a TCP connection of the Kubernetes API");
                    sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            let socket = ClientSocket::new(socket);
            match &self.tls {
                Some(tls) => {
                    let identified = Identified::default();
                    let serve = tls.clone().serve(
                        (api.clone(), self.agents.clone()),
                        socket,
                        client,
                        identified.clone(),
                        sockets.clone(),
                    );
                    if let Some(evicted) = new.add(connections.spawn(serve), client.ip(), identified) {
                        api.service.refusals.report_evicted(evicted);
                    }
                }
                None => {
                    let caller =
                        Arc::new(api.service.caller(Peer { address: Some(client), ..Peer::anonymous() }));
                    connections.spawn(connection::serve(api.clone(), socket, caller, sockets.clone()));
                }
            }
            while connections.try_join_next().is_some() {}
            // Let the new task answer a request that has already arrived, before the next connection is accepted.
            tokio::task::yield_now().await;
        }
    }

    /// Listens at the address. Retries while another process has the port, or the node does not have the address yet.
    async fn bind(&self) -> TcpListener {
        loop {
            match self.try_bind() {
                Ok(listener) => {
                    self.status.set_problem(None);
                    return listener;
                }
                Err(error) => self.status.set_problem(Some(error.to_string())),
            }
            sleep(BIND_INTERVAL).await;
        }
    }

    fn try_bind(&self) -> io::Result<TcpListener> {
        let listener = self.port.listener()?;
        if let Some(tls) = &self.tls {
            let (address, token) = (listener.local_addr()?, tls.authenticator.host_token());
            self.status.files.write_until_done(&tls.files, address, &tls.authority, token);
        }
        Ok(listener)
    }
}

impl TlsSecurity {
    /// Serves a connection. Closes it if the client does not identify itself in time. Reports a rejected
    /// certificate. Ignores other errors of the connection, because only the client can cause them.
    async fn serve(
        self: Arc<Self>,
        (api, agents): (Arc<KubernetesApi>, Option<Arc<dyn ServeAgents>>),
        mut socket: ClientSocket,
        client: SocketAddr,
        identified: Identified,
        sockets: Sockets,
    ) {
        let session = TlsSession::new(&api, agents.as_ref(), &self.authenticator, client, &identified);
        let over_share = session.until_over_share(socket.blocked_since());
        let serve = async {
            if is_plain_http(&socket.stream).await {
                let _ = reject_plain_http(&mut socket.stream).await;
                return;
            }
            match self.acceptor.accept(socket).await {
                Ok(socket) => {
                    let answer = |request: Request<Incoming>| session.answer(request.map(Body::new));
                    connection::serve_requests(socket, connection::IDLE_TIMEOUT, answer, sockets).await;
                }
                Err(error) if rejects_certificate(&error) => {
                    api.service.refusals.report_rejected_certificate(client.ip());
                }
                Err(_) => {}
            }
        };
        let not_identified = async {
            sleep(IDENTIFY_TIMEOUT).await;
            if identified.get() || session.has_served_agent() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = serve => {}
            () = not_identified => {}
            () = over_share => {}
        }
    }
}

impl std::fmt::Debug for TlsSecurity {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsSecurity").field("files", &self.files).finish_non_exhaustive()
    }
}
