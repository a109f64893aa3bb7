//! How `pods-api probe` reaches the server of its own container.
//!
//! During an upgrade, two servers share the node's network, its process IDs and all listening sockets. Only
//! their mount namespaces differ. So each listens at an abstract socket that is named after this namespace,
//! and sends one line to each client: [`READY`], or why it is not ready.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};

/// The answer of a server that is ready.
pub const READY: &str = "ready";

/// The address for the mount namespace of this process.
pub fn address() -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!(
        "pods-api/probe/{}",
        std::fs::metadata("/proc/self/ns/mnt")?.ino()
    ))
}

/// Whether the other end runs as the same user. An abstract socket has no permissions.
pub fn is_same_user(stream: &UnixStream) -> bool {
    rustix::net::sockopt::socket_peercred(stream).is_ok_and(|peer| peer.uid == rustix::process::geteuid())
}
