//! A TCP address and its listening socket, which can come from another server and go on to the next one.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The most clients that can wait until the server accepts them, as at its UNIX sockets.
const BACKLOG: i32 = 4096;

/// A TCP address at which the server listens, or will listen.
#[derive(Debug)]
pub(crate) struct TcpPort {
    address: SocketAddr,
    /// The thread that accepts connections and the control thread lock it, each for a few system calls.
    socket: Mutex<Option<TcpListener>>,
}

impl TcpPort {
    /// Does not listen yet. With the port 0, the kernel chooses one.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, socket: Mutex::default() }
    }

    /// The address, with the port that the kernel has chosen.
    pub(crate) fn address(&self) -> SocketAddr {
        self.lock().as_ref().and_then(|socket| socket.local_addr().ok()).unwrap_or(self.address)
    }

    /// Listens at the address, unless it does already.
    pub(crate) fn bind(&self) -> io::Result<()> {
        let mut socket = self.lock();
        if socket.is_none() {
            let bound = TcpListener::bind(self.address)?;
            rustix::net::listen(&bound, BACKLOG)?;
            *socket = Some(bound);
        }
        Ok(())
    }

    /// Uses the socket of another server if it has this address. Otherwise closes it, and returns its address.
    pub(crate) fn adopt(&self, socket: OwnedFd) -> Option<SocketAddr> {
        let socket = TcpListener::from(socket);
        let bound = socket.local_addr().ok()?;
        if bound.ip() != self.address.ip() || ![0, bound.port()].contains(&self.address.port()) {
            return Some(bound);
        }
        *self.lock() = Some(socket);
        None
    }

    /// A second descriptor of the listening socket, if there is one.
    pub(crate) fn socket(&self) -> Option<OwnedFd> {
        self.lock().as_ref()?.try_clone().ok().map(OwnedFd::from)
    }

    /// Binds the socket if necessary, and returns a listener for the current runtime.
    pub(crate) fn listener(&self) -> io::Result<tokio::net::TcpListener> {
        self.bind()?;
        let socket = self.lock().as_ref().ok_or(io::ErrorKind::NotConnected)?.try_clone()?;
        socket.set_nonblocking(true)?;
        tokio::net::TcpListener::from_std(socket)
    }

    /// Closes this descriptor. The socket listens for as long as there is another one, in any process.
    pub(crate) fn close(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<TcpListener>> {
        self.socket.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
