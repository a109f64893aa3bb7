//! Connections of clients: `transport` sends and receives bytes, and `http2` turns them into requests.

pub mod http2;
pub mod pages;
pub mod tcp_port;
pub mod transport;
