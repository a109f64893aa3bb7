//! The standby's sockets, at the wildcard address of each IP family that the node has.
//!
//! During an upgrade, two standbys share the port. Each marks its listening socket with an abstract UNIX socket that is
//! named after the inode, so a listener without such a mark belongs to another program.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::path::PathBuf;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::time::sleep;

use super::status::StandbyState;
use crate::app::{handover, saved_rules};
use crate::config::{Config, KubernetesTls};
use crate::net::tcp_port::{TcpPort, has_listener, listeners, wildcard_of};

/// The pause after a failed accept, for example because there are too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A server that cannot bind its port tries again within this time. A new server has saved its rules within it.
const SERVER_TIME: Duration = Duration::from_secs(2);

/// The sockets.
pub(super) struct StandbyListeners {
    /// The server's addresses, each with the standby's socket for it.
    addresses: Vec<(SocketAddr, Option<MarkedListener>)>,
    handover_socket: Option<PathBuf>,
    /// When the last earlier server that the standby has dealt with bound its socket for a handover.
    earlier_server: Option<SystemTime>,
}

struct MarkedListener {
    listener: TcpListener,
    _mark: Option<UnixDatagram>,
}

impl MarkedListener {
    fn bind(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpPort::of_standby(server).listener()?;
        // Any user can take the name first. That causes only a wrong warning.
        let mark = UnixDatagram::bind_addr(&mark_of(rustix::fs::fstat(&listener)?.st_ino)?).ok();
        Ok(Self { listener, _mark: mark })
    }
}

impl StandbyListeners {
    /// Does not listen until [`StandbyListeners::check`].
    pub(super) fn new(config: &Config, tls: &KubernetesTls) -> Self {
        let addresses =
            [tls.address].into_iter().chain(tls.other_family).map(|address| (address, None)).collect();
        Self { addresses, handover_socket: handover::socket_path(config), earlier_server: None }
    }

    /// Waits for a connection to one of the server's addresses. Closes those to other addresses of the machine.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let is_for_server =
            |local: SocketAddr| self.addresses.iter().any(|(address, _)| address.ip() == local.ip());
        loop {
            let next = poll_fn(|context| {
                let listeners = self.addresses.iter().filter_map(|(_, listener)| listener.as_ref());
                listeners
                    .map(|marked| marked.listener.poll_accept(context))
                    .find(Poll::is_ready)
                    .unwrap_or(Poll::Pending)
            });
            match next.await {
                Ok(connection) if connection.0.local_addr().is_ok_and(is_for_server) => {
                    return Ok(connection);
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    sleep(ACCEPT_RETRY_DELAY).await;
                    return Err(error);
                }
            }
        }
    }

    /// Describes a listener of another program that shares the port.
    pub(super) fn stranger(&self) -> Option<String> {
        let is_marked =
            |inode: &u64| UnixDatagram::unbound().and_then(|it| it.connect_addr(&mark_of(*inode)?)).is_ok();
        let mut addresses = self.addresses.iter().map(|(address, _)| wildcard_of(*address));
        let address =
            addresses.find(|address| listeners(*address).is_ok_and(|all| !all.iter().all(is_marked)))?;
        Some(format!(
            "another program listens at {address}, and takes connections while the server is down; unless it is a \
             standby of 0.3.0 during an upgrade, find it with `ss -ltnp`, and give it another port"
        ))
    }

    /// Binds the missing sockets, and looks for the server. Until this standby has reached the API server, it takes no
    /// connections from another one.
    pub(super) async fn check(&mut self, has_reached: bool) -> StandbyState {
        let state = self.bind(has_reached).unwrap_or_else(|error| {
            StandbyState::Unable(format!("cannot listen at port {}: {error}", self.addresses[0].0.port()))
        });
        if state == StandbyState::Serving && self.has_new_earlier_server().await {
            tracing::info!("closing the port for a moment, because the server's version cannot share it");
            self.addresses[0].1 = None;
            sleep(SERVER_TIME).await;
        }
        state
    }

    fn bind(&mut self, has_reached: bool) -> io::Result<StandbyState> {
        let mut state = StandbyState::Waiting;
        for (address, listener) in &mut self.addresses {
            let has_server = has_listener(*address)?;
            if listener.is_none() && (has_reached || !has_listener(wildcard_of(*address))?) {
                match MarkedListener::bind(*address) {
                    Err(_) if has_server && !has_listener(wildcard_of(*address))? => {
                        state = StandbyState::BesideEarlierServer;
                    }
                    bound => *listener = Some(bound?),
                }
            }
            if !has_server {
                state = StandbyState::Serving;
            }
        }
        Ok(state)
    }

    /// Whether a release up to 0.2.0 has started, which cannot bind while the standby listens. True once for each start.
    async fn has_new_earlier_server(&mut self) -> bool {
        let Some(socket) = &self.handover_socket else { return false };
        let Ok(bound_at) = socket.metadata().and_then(|socket| socket.modified()) else { return false };
        Some(bound_at) > socket.parent().and_then(saved_rules::saved_at)
            && bound_at.elapsed().is_ok_and(|age| age > SERVER_TIME)
            && self.earlier_server.replace(bound_at) != Some(bound_at)
            && UnixStream::connect(socket).await.is_ok()
    }
}

fn mark_of(inode: u64) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("pods-api/standby/{inode}"))
}
