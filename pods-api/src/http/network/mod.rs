//! Serves the Kubernetes API at TCP addresses, for clients that cannot connect to a UNIX socket.
//!
//! Everyone who can reach an address can connect. So with TLS, clients must identify themselves soon. Until then, no
//! caller's share counts the connection, and there can only be a few such connections; see [`new_connections`].

mod address;
mod authority_key;
mod certificates;
mod client_files;
mod handshake;
mod new_connections;
mod status;
mod tls;

pub use address::NetworkAddress;
pub use certificates::{CertificateAuthority, CertificateError};
pub use client_files::ClientFiles;
pub use status::AddressStatus;
