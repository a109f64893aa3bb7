//! The server of the Kubernetes API, with the state of its socket and its TCP addresses.

use std::path::Path;
use std::sync::Arc;

use pods_api_core::service::{CheckState, ReadinessCheck, Service};
use pods_api_core::state::AUTHORITY_DIRECTORY;
use pods_api_kubernetes::{CertificateAuthority, ClientFiles, KubernetesServer, NetworkAddress, PodTimeline};
use pods_api_net::tcp_port::TcpPort;
use pods_api_process::causes::with_causes;
use pods_api_proxy::AgentProxy;

use super::AppError;
use super::api_server::ApiServerAccess;
use super::node::LocalNode;
use super::own_socket::OwnSocket;
use crate::config::{Config, KubernetesTls};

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
    pub(super) proxy: Option<Arc<AgentProxy>>,
}

/// Prepares the TCP addresses. Reads keys and credentials that can belong to other users, so this runs before
/// the process drops its capabilities.
pub(super) fn addresses(config: &Config, node: &LocalNode) -> Result<TcpAddresses, AppError> {
    let mut addresses = TcpAddresses::default();
    if let Some(socket) = &config.kubernetes_socket
        && let Some(tls) = &config.kubernetes_tls
    {
        addresses = tls_addresses(tls, socket, node, node.access(config)?)?;
    }
    if let Some(address) = config.kubernetes_http {
        addresses.all.push(NetworkAddress::without_tls(address));
    }
    Ok(addresses)
}

/// Prepares the address for TLS in each IP family, with the check of tokens and the proxy for agents.
fn tls_addresses(
    tls: &KubernetesTls,
    socket: &Path,
    node: &LocalNode,
    access: Arc<ApiServerAccess>,
) -> Result<TcpAddresses, AppError> {
    let state = &tls.state_directory;
    let (authority, caveat) = certificate_authority(tls)?;
    let authority = authority.for_node(&node.name);

    let monitor = access.clone().monitor();
    let cluster = (node.name.clone(), node.facts.subscribe());
    let proxy = Arc::new(AgentProxy::new(
        monitor.clone(),
        cluster,
        node.objects.clone(),
        state,
        authority.certificate(),
    ));
    let authenticator = access.authenticator(state)?.with_health(monitor);
    let files = ClientFiles::new(socket, state.clone()).with_caveat(caveat);

    let address =
        NetworkAddress::with_tls(tls.address, &authority, authenticator, files)?.with_agents(proxy.clone());
    let all = match tls.other_family {
        Some(other_family) => {
            let other = address.for_other_family(other_family);
            vec![address, other]
        }
        None => vec![address],
    };
    Ok(TcpAddresses { all, proxy: Some(proxy) })
}

/// Returns the user's certificate authority, or else that of the state directory. If the latter can neither
/// be read nor created, returns a temporary one, together with a warning for the user.
fn certificate_authority(tls: &KubernetesTls) -> Result<(CertificateAuthority, Option<String>), AppError> {
    if let Some(directory) = &tls.authority {
        let provided = CertificateAuthority::read(directory).map_err(AppError::ProvidedAuthority)?;
        return Ok((provided, None));
    }

    let directory = tls.state_directory.join(AUTHORITY_DIRECTORY);
    let error = match CertificateAuthority::read_or_create(&directory) {
        Ok(saved) => return Ok((saved, None)),
        Err(error) => error,
    };
    let caveat = format!(
        "the certificate authority changes with each start: {}; make {} writable, or delete it if it is \
         damaged, and restart the server",
        with_causes(&error),
        directory.display()
    );
    tracing::warn!("{caveat}");
    Ok((CertificateAuthority::temporary()?, Some(caveat)))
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

    /// Returns the check `kubernetes`. It fails if the socket or a TCP address does not work, and is degraded
    /// by any other problem.
    pub(super) fn status(&self) -> ReadinessCheck {
        let mut has_failed = false;
        let mut has_problem = false;
        let mut detail = match self.socket.problem() {
            None => format!("accepting connections at {}", self.socket.path.display()),
            Some(problem) => {
                has_failed = true;
                format!("clients cannot connect: {problem}")
            }
        };

        for address in self.server.addresses() {
            match address.summary() {
                Ok(summary) => detail += &format!("; {summary}"),
                Err(problem) => {
                    has_failed = true;
                    detail += &format!("; {problem}");
                }
            }
            if let Some(problem) = address.files_problem() {
                has_problem = true;
                detail += &format!("; {problem}");
            }
        }
        for problem in self.missing_rights_and_rivals() {
            has_problem = true;
            detail += &format!("\n    {problem}");
        }

        let state = if has_failed {
            CheckState::Failed
        } else if has_problem {
            CheckState::Degraded
        } else {
            CheckState::Ok
        };
        ReadinessCheck { name: "kubernetes".to_owned(), state, detail }
    }

    /// Describes each right that an address lacks, and each port at which another program listens, too.
    fn missing_rights_and_rivals(&self) -> Vec<String> {
        let rights = self.server.addresses().iter().flat_map(|address| address.missing_rights());
        let mut problems: Vec<_> = rights.map(str::to_owned).collect();
        for port in self.ports.iter().filter(|port| port.has_rival()) {
            problems.push(format!(
                "another program listens at {}, and takes a part of the connections; find it with `ss -ltnp`, and give \
                 it another port",
                port.address()
            ));
        }
        problems
    }
}
