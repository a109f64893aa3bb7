//! A TCP address and its listening socket, which can come from another server and go on to the next one.
//!
//! The server shares its TLS port with the standby, which listens at the wildcard address. The kernel prefers
//! the socket with the specific address, so the standby gets connections only while the server does not
//! listen. During an upgrade, two standbys listen at the wildcard address, and the kernel divides these
//! connections between them.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard};

use socket2::{Domain, SockRef, Socket, Type};

use pods_api_process::lock;

/// The most clients that can wait until the server accepts them, as at its UNIX sockets.
const BACKLOG: i32 = 4096;

/// A TCP address at which the server listens, or will listen.
#[derive(Debug)]
pub struct TcpPort {
    address: SocketAddr,
    is_shared: bool,
    /// Whether it also binds if another socket listens at exactly this address.
    may_join: bool,
    may_be_foreign: bool,
    /// The thread that accepts connections and the control thread lock it, each for a few system calls.
    socket: Mutex<Option<TcpListener>>,
}

impl TcpPort {
    /// Does not listen yet. With the port 0, the kernel chooses one.
    pub fn new(address: SocketAddr) -> Self {
        Self { address, is_shared: false, may_join: false, may_be_foreign: false, socket: Mutex::default() }
    }

    /// Creates a port that the server and the standby share.
    pub fn shared(address: SocketAddr) -> Self {
        Self { is_shared: true, ..Self::new(address) }
    }

    /// Creates the port of a standby for the server at `address`. Other standbys can have it, too.
    pub fn of_standby(address: SocketAddr) -> Self {
        Self { may_join: true, ..Self::shared(wildcard_of(address)) }
    }

    /// Binds even if no interface has the address, as with a node IP behind NAT.
    pub fn even_if_foreign(self) -> Self {
        Self { may_be_foreign: true, ..self }
    }

    /// Whether a standby gets the connections for this address.
    pub fn is_left_to_standby(&self) -> bool {
        self.is_shared && self.lock().is_none() && has_listener(wildcard_of(self.address)).unwrap_or(false)
    }

    /// Whether another socket listens at exactly this address, and so gets a part of the connections. The
    /// kernel allows that for a shared port, if the socket belongs to the same user and has `SO_REUSEPORT`.
    pub fn has_rival(&self) -> bool {
        self.is_shared && listeners(self.address()).is_ok_and(|listeners| listeners.len() > 1)
    }

    /// The address, with the port that the kernel has chosen.
    pub fn address(&self) -> SocketAddr {
        self.lock().as_ref().and_then(|socket| socket.local_addr().ok()).unwrap_or(self.address)
    }

    /// Listens at the address, unless it does already.
    pub fn bind(&self) -> io::Result<()> {
        let mut socket = self.lock();
        if socket.is_none() {
            *socket = Some(self.listen()?);
        }
        Ok(())
    }

    /// Creates the socket, binds it, and listens.
    fn listen(&self) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(self.address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        if self.may_be_foreign {
            // This option counts for IPv6, too.
            socket.set_freebind_v4(true)?;
        }
        if self.is_shared && self.address.is_ipv6() {
            socket.set_only_v6(true)?;
        }

        // Bind without `SO_REUSEPORT` first. With it, the kernel would also let a second server take half of
        // the connections.
        let bound = socket.bind(&self.address.into());
        if self.is_shared {
            socket.set_reuse_port(true)?;
        }
        if let Err(error) = bound {
            let may_retry = error.kind() == io::ErrorKind::AddrInUse && self.may_bind_port_in_use();
            if !may_retry {
                return Err(error);
            }
            socket.bind(&self.address.into())?;
        }

        socket.listen(BACKLOG)?;
        Ok(socket.into())
    }

    /// Whether this may bind although another socket has the port. A standby always may. A server may if it
    /// shares its port, and is sure that nothing listens at exactly its address.
    fn may_bind_port_in_use(&self) -> bool {
        self.is_shared && (self.may_join || matches!(has_listener(self.address), Ok(false)))
    }

    /// Uses the socket of another server if it has this address. Otherwise closes it, and returns its
    /// address.
    pub fn adopt(&self, socket: OwnedFd) -> Option<SocketAddr> {
        let socket = TcpListener::from(socket);
        let bound = socket.local_addr().ok()?;
        let is_right_port = self.address.port() == 0 || self.address.port() == bound.port();
        if bound.ip() != self.address.ip() || !is_right_port {
            return Some(bound);
        }
        *self.lock() = Some(socket);
        None
    }

    /// A second descriptor of the listening socket, if there is one.
    pub fn socket(&self) -> Option<OwnedFd> {
        self.lock().as_ref()?.try_clone().ok().map(OwnedFd::from)
    }

    /// Binds the socket if necessary, and returns a listener for the current runtime.
    pub fn listener(&self) -> io::Result<tokio::net::TcpListener> {
        self.bind()?;
        let socket = self.lock().as_ref().ok_or(io::ErrorKind::NotConnected)?.try_clone()?;
        socket.set_nonblocking(true)?;
        tokio::net::TcpListener::from_std(socket)
    }

    /// Closes this descriptor. The socket listens for as long as there is another one, in any process.
    pub fn close(&self) {
        *self.lock() = None;
    }

    /// Stops listening, for all descriptors in all processes. Never waits for another thread.
    pub fn shut_down(&self) {
        if let Ok(Some(socket)) = self.socket.try_lock().as_deref() {
            let _ = SockRef::from(socket).shutdown(Shutdown::Both);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<TcpListener>> {
        lock(&self.socket)
    }
}

/// The same port at all addresses of the same family.
pub fn wildcard_of(address: SocketAddr) -> SocketAddr {
    let all: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(all, address.port())
}

/// Whether a socket in this network namespace listens at exactly this address.
pub fn has_listener(address: SocketAddr) -> io::Result<bool> {
    Ok(!listeners(address)?.is_empty())
}

/// Returns the inode numbers of the sockets in this network namespace that listen at exactly this address.
pub fn listeners(address: SocketAddr) -> io::Result<Vec<u64>> {
    const LISTEN: &str = "0A";
    let table = if address.is_ipv4() { "/proc/thread-self/net/tcp" } else { "/proc/thread-self/net/tcp6" };
    let wanted = address_in_table(address);

    let mut inodes = Vec::new();
    // Listening sockets come first. With small reads, the kernel does not go through all connections of the
    // node.
    for line in BufReader::with_capacity(128, File::open(table)?).lines().skip(1) {
        let line = line?;
        let columns: Vec<_> = line.split_whitespace().take(10).collect();
        // The fourth column is the state, and the tenth is the inode number.
        let [_, local_address, _, LISTEN, ref later @ ..] = columns[..] else { break };
        if local_address == wanted
            && let Some(last_column) = later.last()
            && let Ok(inode) = last_column.parse::<u64>()
        {
            inodes.push(inode);
        }
    }

    // The table can repeat a socket if it changes between two reads.
    inodes.sort_unstable();
    inodes.dedup();
    Ok(inodes)
}

/// Formats an address as the kernel's tables of sockets do: in hexadecimal, the IP address as 32-bit words in
/// the byte order of this machine, and then the port.
fn address_in_table(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (words, _) = octets.as_chunks();
    let ip: String = words.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect();
    format!("{ip}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_shared_by_one_server_and_its_standbys() {
        for loopback in ["127.0.0.1:0", "[::1]:0"] {
            let unshared = TcpListener::bind(loopback).unwrap();
            let address = unshared.local_addr().unwrap();
            let [server, second] = [address; 2].map(TcpPort::shared);
            let [standby, next_standby] = [address; 2].map(TcpPort::of_standby);
            assert!(standby.bind().is_err() && has_listener(address).unwrap());
            drop(unshared);
            let former = TcpPort::shared(address);
            former.bind().unwrap();
            assert_eq!(server.adopt(former.socket().unwrap()), None);
            drop(former);
            standby.bind().unwrap();
            assert_eq!(second.bind().unwrap_err().kind(), io::ErrorKind::AddrInUse);
            next_standby.bind().unwrap();
            assert_eq!(listeners(wildcard_of(address)).unwrap().len(), 2);

            assert!(!server.has_rival());
            let rival = TcpPort { may_join: true, ..TcpPort::shared(address) };
            rival.bind().unwrap();
            assert!(server.has_rival());
            drop(rival);

            server.shut_down();
            assert!(!has_listener(address).unwrap() && second.is_left_to_standby());
            second.bind().unwrap();
            assert!(!second.is_left_to_standby());
        }
    }
}
