//! Serves an accepted TCP connection with TLS, and limits the connections whose clients have not identified
//! themselves.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use http::Request;
use hyper::body::Incoming;
use pods_api_net::tls::Acceptor;
use pods_api_process::lock;
use pods_api_process::supervisor::isolated;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::certificates::{CertificateAuthority, CertificateError};
use super::client_socket::ClientSocket;
use super::handshake::{is_plain_http, reject_plain_http, rejects_certificate};
use super::new_connections::{Identified, NewConnections, max_new_connections};
use super::tls::TlsSession;
use crate::agents::ServeAgents;
use crate::answer::KubernetesApi;
use crate::client_stream::ClientStream as _;
use crate::connection;
use crate::server::Sockets;
use crate::tokens::Authenticator;

/// How long a client can take to identify itself. Includes the TLS handshake, and questions to the API
/// server.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(20);

/// Encrypts the traffic, and identifies callers by their tokens.
pub(super) struct TlsSecurity {
    acceptor: Acceptor,
    pub(super) authenticator: Authenticator,
    /// The certificate that clients must trust, as PEM.
    pub(super) authority: String,
    /// Created with the first connection, when the limit of open files has been raised. Only one thread locks
    /// it.
    new: Mutex<Option<NewConnections>>,
}

impl TlsSecurity {
    pub(super) fn new(
        address: IpAddr,
        authority: &CertificateAuthority,
        authenticator: Authenticator,
    ) -> Result<Arc<Self>, CertificateError> {
        Ok(Arc::new(Self {
            acceptor: authority.acceptor(address)?,
            authenticator,
            authority: authority.certificate().to_owned(),
            new: Mutex::default(),
        }))
    }

    /// Serves a connection in a task of `connections`. If too many clients have not identified themselves,
    /// closes the connection of one of them.
    pub(super) fn spawn(
        self: &Arc<Self>,
        api: &Arc<KubernetesApi>,
        agents: Option<&Arc<dyn ServeAgents>>,
        stream: TcpStream,
        client: SocketAddr,
        sockets: Sockets,
        connections: &mut JoinSet<()>,
    ) {
        let socket = ClientSocket::new(stream);
        let identified = Identified::default();
        let serve =
            self.clone().serve(api.clone(), agents.cloned(), socket, client, identified.clone(), sockets);

        let mut new = lock(&self.new);
        let create = || NewConnections::new(max_new_connections(getrlimit(Resource::Nofile).current));
        let new_connections = new.get_or_insert_with(create);
        let task = connections.spawn(isolated(serve));
        if let Some(evicted) = new_connections.add(task, client.ip(), identified) {
            api.service.refusals.report_evicted(evicted);
        }
    }

    /// Serves a connection. Closes it if the client does not identify itself in time. Reports a rejected
    /// certificate. Ignores other errors of the connection, because only the client can cause them.
    async fn serve(
        self: Arc<Self>,
        api: Arc<KubernetesApi>,
        agents: Option<Arc<dyn ServeAgents>>,
        mut socket: ClientSocket,
        client: SocketAddr,
        identified: Identified,
        sockets: Sockets,
    ) {
        let session = TlsSession::new(&api, agents.as_ref(), &self.authenticator, client, &identified);
        let over_share = session.until_over_share(socket.blocked_since());

        let serve = async {
            if is_plain_http(socket.stream()).await {
                let _ = reject_plain_http(&mut socket).await;
                return;
            }
            let departure = socket.departure();
            match self.acceptor.accept(socket).await {
                Ok(socket) => {
                    let answer = |request: Request<Incoming>| session.answer(request.map(Body::new));
                    let socket = session.current.metering(socket);
                    connection::serve_requests(socket, departure, connection::IDLE_TIMEOUT, answer, sockets)
                        .await;
                }
                Err(error) if rejects_certificate(&error) => {
                    api.service.refusals.report_rejected_certificate(client.ip());
                }
                Err(_) => {}
            }
        };
        // Completes after the timeout, unless the client has identified itself by then.
        let not_identified = async {
            sleep(IDENTIFY_TIMEOUT).await;
            if identified.get() || session.has_served_agent() {
                std::future::pending::<()>().await;
            }
        };

        // The connection closes as soon as one of these completes.
        tokio::select! {
            () = serve => {}
            () = not_identified => {}
            () = over_share => {}
            () = session.current.until_outdated(&api.service) => {}
        }
    }
}

impl std::fmt::Debug for TlsSecurity {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsSecurity").finish_non_exhaustive()
    }
}
