//! Serves the Kubernetes API at TCP addresses, for clients that cannot connect to a UNIX socket.
//!
//! Everyone who can reach an address can connect. So with TLS, clients must identify themselves soon. Until a
//! rule has admitted a client, no share counts its connection, and such connections are limited; see
//! [`new_connections`].

mod address;
mod authority_key;
mod certificates;
mod client_files;
mod client_socket;
mod handshake;
mod new_connections;
mod security;
mod server_names;
mod standby_connections;
mod status;
mod tls;

pub use address::NetworkAddress;
pub use certificates::{CertificateAuthority, CertificateError};
pub use client_files::{ClientFiles, update_file};
pub use client_socket::BlockedSince;
pub use new_connections::Identified;
pub use new_connections::max_new_connections;
pub use standby_connections::StandbyConnections;
pub use status::AddressStatus;
