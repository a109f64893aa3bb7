//! gRPC over HTTP/2: reads requests, lets [`crate::service`] answer them, and frames the answers.
//!
//! The module decides nothing about access, selection or pods.

mod calls;
mod connection;
mod counters;
mod deadlines;
mod head;
mod limits;
mod list_call;
mod lookup;
mod message;
mod node;
mod node_watches;
mod options;
mod pods;
mod request;
mod response;
mod server;
mod status;
mod stream_map;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod timeout;
mod tower;
mod watches;

pub use connection::GrpcConnection;
pub use counters::{Api, Method, RequestCounters};
pub use server::GrpcServer;
