//! The server of the Kubernetes API, with the state of its socket and its TCP addresses.

use std::path::Path;
use std::sync::Arc;

use super::AppError;
use super::api_server::ApiServerAccess;
use super::node::LocalNode;
use super::own_socket::OwnSocket;
use crate::api::kubernetes::{
    CertificateAuthority, ClientFiles, KubernetesServer, NetworkAddress, PodTimeline,
};
use crate::config::{Config, KubernetesTls};
use crate::net::tcp_port::TcpPort;
use crate::proxy::AgentProxy;
use crate::service::{CheckState, ReadinessCheck, Service};
use crate::state::AUTHORITY_DIRECTORY;
use crate::util::causes::with_causes;

/// The running server. Dropping it stops the server.
#[derive(Debug)]
pub(super) struct KubernetesEndpoint {
    pub(super) server: KubernetesServer,
    /// `None` without an address for TLS.
    pub(super) agents: Option<Arc<AgentProxy>>,
    socket: OwnSocket,
    ports: Vec<Arc<TcpPort>>,
}

/// The TCP addresses, before the server starts.
#[derive(Default)]
pub(super) struct TcpAddresses {
    pub(super) all: Vec<NetworkAddress>,
    /// Serves agents at the address for TLS, if there is one.
    proxy: Option<Arc<AgentProxy>>,
}

/// Prepares the TCP addresses. Reads keys and credentials that can belong to other users, so this runs before the
/// process drops its capabilities.
pub(super) fn addresses(config: &Config, node: &LocalNode) -> Result<TcpAddresses, AppError> {
    let mut addresses = TcpAddresses::default();
    if let (Some(socket), Some(tls)) = (&config.kubernetes_socket, &config.kubernetes_tls) {
        addresses = tls_address(tls, socket, node, node.access(config)?)?;
    }
    addresses.all.extend(config.kubernetes_http.map(NetworkAddress::without_tls));
    Ok(addresses)
}

fn tls_address(
    tls: &KubernetesTls,
    socket: &Path,
    node: &LocalNode,
    access: Arc<ApiServerAccess>,
) -> Result<TcpAddresses, AppError> {
    let state = &tls.state_directory;
    let mut caveat = None;
    let authority = match &tls.authority {
        Some(directory) => CertificateAuthority::read(directory).map_err(AppError::ProvidedAuthority),
        None => {
            let directory = state.join(AUTHORITY_DIRECTORY);
            CertificateAuthority::read_or_create(&directory).or_else(|error| {
                let text = format!(
                    "the certificate authority changes with each start: {}; make {} writable, or delete it if it is \
                     damaged, and restart the server",
                    with_causes(&error),
                    directory.display()
                );
                tracing::warn!("{text}");
                caveat = Some(text);
                Ok(CertificateAuthority::temporary()?)
            })
        }
    }?
    .for_node(&node.name);
    let monitor = access.clone().monitor();
    let proxy = Arc::new(AgentProxy::new(
        monitor.clone(),
        (node.name.clone(), node.facts.subscribe()),
        state,
        authority.certificate(),
    ));
    let authenticator = access.authenticator(state)?.with_health(monitor);
    let files = ClientFiles::new(socket, state.clone()).with_caveat(caveat);
    let address =
        NetworkAddress::with_tls(tls.address, &authority, authenticator, files)?.with_agents(proxy.clone());
    let other = tls.other_family.map(|other| address.for_other_family(other));
    Ok(TcpAddresses { all: [address].into_iter().chain(other).collect(), proxy: Some(proxy) })
}

impl KubernetesEndpoint {
    pub(super) fn start(
        path: &Path,
        addresses: TcpAddresses,
        service: Arc<Service>,
        timeline: PodTimeline,
    ) -> Result<Self, AppError> {
        let socket = OwnSocket::new(path.to_owned());
        let TcpAddresses { all: addresses, proxy: agents } = addresses;
        let ports = addresses.iter().map(|address| address.port().1).collect();
        let server = KubernetesServer::spawn_waiting(path.to_owned(), addresses, service, timeline);
        Ok(Self { server: server.map_err(AppError::start("the http thread"))?, agents, socket, ports })
    }

    /// Keeps the socket at its path.
    pub(super) fn check_socket(&self) {
        self.socket.update(self.server.check_socket());
    }

    pub(super) fn status(&self) -> ReadinessCheck {
        let (mut state, mut detail) = match self.socket.problem() {
            None => (CheckState::Ok, format!("accepting connections at {}", self.socket.path.display())),
            Some(problem) => (CheckState::Failed, format!("clients cannot connect: {problem}")),
        };
        for address in self.server.addresses() {
            let summary = address.summary().unwrap_or_else(|problem| {
                state = CheckState::Failed;
                problem
            });
            detail = format!("{detail}; {summary}");
            if let Some(problem) = address.files_problem() {
                state = if state == CheckState::Ok { CheckState::Degraded } else { state };
                detail = format!("{detail}; {problem}");
            }
        }
        let rights = self.server.addresses().iter().flat_map(|address| address.missing_rights());
        let rivals = self.ports.iter().filter(|port| port.has_rival()).map(|port| {
            format!(
                "another program listens at {}, and takes a part of the connections; find it with `ss -ltnp`, and give \
                 it another port",
                port.address()
            )
        });
        for problem in rights.map(str::to_owned).chain(rivals) {
            state = if state == CheckState::Ok { CheckState::Degraded } else { state };
            detail = format!("{detail}\n    {problem}");
        }
        ReadinessCheck { name: "kubernetes".to_owned(), state, detail }
    }
}
