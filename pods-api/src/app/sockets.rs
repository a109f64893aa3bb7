//! The listening sockets on their way from one server to the next.
//!
//! Each has a name. That of a UNIX socket identifies its file, so the next server uses the socket exactly if
//! one of its own paths leads there. That of a TCP socket says what it is for.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use pods_api_core::access::lacks_peer_pidfd;
use pods_api_net::tcp_port::TcpPort;
use pods_api_net::transport::{BindError, Listener};

use super::pipeline::Pipeline;
use super::{AppError, admin};
use crate::config::Config;

/// Listening sockets by their names.
pub(super) type NamedSockets = BTreeMap<String, OwnedFd>;

/// The UNIX sockets of a server.
#[derive(Debug)]
pub(super) struct Listeners {
    pub(super) main: Listener,
    pub(super) kubernetes: Option<Listener>,
    /// Only if it is inherited. Otherwise, `kubelet_socket` decides when to bind it.
    pub(super) kubelet: Option<Listener>,
}

/// The TCP addresses of a server.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) admin: Option<admin::Port>,
    /// Those of the Kubernetes API, with their names.
    pub(super) kubernetes: Vec<(&'static str, Arc<TcpPort>)>,
}

const ADMIN: &str = "admin";

impl Listeners {
    /// Uses the inherited sockets that are at the configured paths, and binds the others.
    pub(super) fn open(config: &Config, inherited: &mut NamedSockets) -> Result<Self, BindError> {
        let mut adopt = |path: &Path| Listener::adopt(config.listener(path), |name| inherited.remove(name));
        let mut adopt_or_bind = |path: &Path| match adopt(path)? {
            Some(listener) => Ok(listener),
            None => Listener::bind(config.listener(path)),
        };

        let main = adopt_or_bind(&config.socket)?;
        let kubernetes = match &config.kubernetes_socket {
            Some(path) => Some(adopt_or_bind(path)?),
            None => None,
        };
        let kubelet = match &config.kubelet_socket {
            // The server works without this one, and `kubelet_socket` reports a problem with its path.
            Some(path) => adopt(path).unwrap_or(None),
            None => None,
        };
        Ok(Self { main, kubernetes, kubelet })
    }

    /// Closes the waiting connections if rules are about pods and nothing can prove who has opened them.
    /// Without such a proof, the server trusts a process ID if the process is older than the server. That is
    /// right only for connections that are younger than the server, and an inherited socket can have older
    /// ones.
    pub(super) fn without_unknown_clients(self, config: &Config, pipeline: &Pipeline) -> Self {
        let has_ebpf = pipeline.kernel.view.processes.is_some();
        if config.policy.is_about_pods() && !has_ebpf && lacks_peer_pidfd() {
            for listener in self.all() {
                listener.reject_waiting_clients();
            }
        }
        self
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Listener> {
        [Some(&self.main), self.kubernetes.as_ref(), self.kubelet.as_ref()].into_iter().flatten()
    }

    /// The names of the sockets that are at the configured paths now.
    pub(super) fn names(config: &Config) -> Vec<String> {
        let paths = [Some(&config.socket), config.kubernetes_socket.as_ref(), config.kubelet_socket.as_ref()];
        paths.into_iter().flatten().filter_map(|path| Listener::name_at(path)).collect()
    }
}

impl Ports {
    /// Uses the inherited sockets that have the configured addresses. Closes the others, and returns their
    /// ports.
    pub(super) fn adopt(&self, inherited: &mut NamedSockets) -> Vec<u16> {
        let mut unused = Vec::new();
        for (name, port) in self.all() {
            let Some(socket) = inherited.remove(name) else { continue };
            if let Some(other_address) = port.adopt(socket) {
                unused.push(other_address.port());
            }
        }
        unused
    }

    /// Listens at the addresses of the Kubernetes API, unless it does already. It is no error if a port is in
    /// use that is one of `unused`, because the other server is about to close it.
    pub(super) fn bind_kubernetes(&self, unused: &[u16]) -> Result<(), String> {
        for (_, port) in &self.kubernetes {
            let Err(error) = port.bind() else { continue };
            let is_free_soon =
                error.kind() == io::ErrorKind::AddrInUse && unused.contains(&port.address().port());
            if !is_free_soon {
                return Err(format!("cannot listen at {}: {error}", port.address()));
            }
        }
        Ok(())
    }

    /// Listens at the address of the admin listener, unless it does already.
    pub(super) fn bind_admin(&self) -> Result<(), AppError> {
        match &self.admin {
            Some(port) => port.bind(),
            None => Ok(()),
        }
    }

    /// Second descriptors of the sockets that listen.
    pub(super) fn sockets(&self) -> impl Iterator<Item = (String, OwnedFd)> {
        self.all().filter_map(|(name, port)| Some((name.to_owned(), port.socket()?)))
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, &TcpPort)> {
        let admin = self.admin.iter().map(|port| (ADMIN, &*port.0));
        admin.chain(self.kubernetes.iter().map(|(name, port)| (*name, &**port)))
    }
}
