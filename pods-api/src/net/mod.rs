//! Connections of clients: `transport` sends and receives bytes, and `http2` turns them into requests.

pub mod http2;
pub(crate) mod pages;
pub(crate) mod tcp_port;
pub mod transport;
