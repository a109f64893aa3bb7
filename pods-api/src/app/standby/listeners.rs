//! The standby's sockets, at the wildcard address of each IP family that the node has.
//!
//! During an upgrade, two standbys share the port. Each marks its listening socket with an abstract UNIX
//! socket that is named after the inode, so a listener without such a mark belongs to another program.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::task::{Context, Poll};
use std::time::Duration;

use pods_api_net::tcp_port::{TcpPort, has_listener, listeners, wildcard_of};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::status::StandbyState;
use crate::config::KubernetesTls;

/// The pause after a failed accept, for example because there are too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The sockets.
pub(super) struct StandbyListeners {
    /// The server's addresses, each with the standby's socket for it.
    addresses: Vec<(SocketAddr, Option<MarkedListener>)>,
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
    pub(super) fn new(tls: &KubernetesTls) -> Self {
        let addresses =
            [tls.address].into_iter().chain(tls.other_family).map(|address| (address, None)).collect();
        Self { addresses }
    }

    /// Waits for a connection to one of the server's addresses. Closes those to other addresses of the
    /// machine.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            match poll_fn(|context| self.poll_accept(context)).await {
                Ok((stream, peer)) if self.is_for_server(&stream) => return Ok((stream, peer)),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    sleep(ACCEPT_RETRY_DELAY).await;
                    return Err(error);
                }
            }
        }
    }

    /// Accepts from the first socket that has a connection.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        for (_, listener) in &self.addresses {
            if let Some(marked) = listener
                && let Poll::Ready(accepted) = marked.listener.poll_accept(context)
            {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    }

    fn is_for_server(&self, stream: &TcpStream) -> bool {
        let Ok(local) = stream.local_addr() else { return false };
        self.addresses.iter().any(|(address, _)| address.ip() == local.ip())
    }

    /// Describes a listener of another program that shares the port.
    pub(super) fn stranger(&self) -> Option<String> {
        let mut wildcards = self.addresses.iter().map(|(address, _)| wildcard_of(*address));
        let address = wildcards.find(|wildcard| has_unmarked_listener(*wildcard))?;
        Some(format!(
            "another program listens at {address}, and takes connections while the server is down; find it with \
             `ss -ltnp`, and give it another port"
        ))
    }

    /// Binds the missing sockets, and looks for the server. Until this standby has reached the API server, it
    /// takes no connections from another one.
    pub(super) fn check(&mut self, has_reached: bool) -> StandbyState {
        self.bind(has_reached).unwrap_or_else(|error| {
            StandbyState::Unable(format!("cannot listen at port {}: {error}", self.addresses[0].0.port()))
        })
    }

    /// Binds the missing sockets. Returns `Serving` if the server does not listen at one of its addresses.
    /// `has_reached` is whether this standby has ever reached the API server.
    fn bind(&mut self, has_reached: bool) -> io::Result<StandbyState> {
        let mut state = StandbyState::Waiting;
        for (address, listener) in &mut self.addresses {
            let wildcard = wildcard_of(*address);
            if !has_listener(*address)? {
                state = StandbyState::Serving;
            }
            if listener.is_some() {
                continue;
            }
            // Take no connections from another standby before this one is known to work.
            if !has_reached && has_listener(wildcard)? {
                continue;
            }

            *listener = Some(MarkedListener::bind(*address)?);
        }
        Ok(state)
    }
}

/// Whether a socket that no standby has marked listens at `address`.
fn has_unmarked_listener(address: SocketAddr) -> bool {
    let Ok(inodes) = listeners(address) else { return false };
    inodes.iter().any(|inode| connect_to_mark(*inode).is_err())
}

fn connect_to_mark(inode: u64) -> io::Result<()> {
    UnixDatagram::unbound()?.connect_addr(&mark_of(inode)?)
}

fn mark_of(inode: u64) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("pods-api/standby/{inode}"))
}
