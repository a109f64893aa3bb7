//! The connections on which the requests of agents reach the API server.
//!
//! Watches are many, long and quiet, so they need pings. They and the access reviews share the HTTP/2
//! connections of their agent ([`AgentPool`]). Followed logs need pings, too, and have a second pool with
//! smaller windows.
//!
//! Every other request uses an HTTP/1.1 connection that belongs to the client's connection
//! ([`DedicatedConnection`]). So TCP is the flow control, no GOAWAY fails a write, and the load balancer
//! chooses again when the client reconnects.

mod http1;
mod http2;
mod pool;
mod shared_stream;

use std::error::Error;
use std::sync::Arc;

pub(super) use http1::{DedicatedConnection, SmallWindow};
pub(super) use pool::{AgentPool, LogPool};

use pods_api_process::causes::with_causes;

/// Why a request has no response.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub(super) struct SendError {
    pub(super) reason: String,
    /// Whether the API server has certainly not acted on the request.
    pub(super) is_unprocessed: bool,
}

/// Counts the bytes of a response that have arrived and wait for the client. It is an extension of each
/// response.
#[derive(Clone)]
pub(super) struct Backlog(pub(super) Arc<dyn Fn() -> usize + Send + Sync>);

impl SendError {
    pub(super) fn unsent(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_unprocessed: true }
    }

    fn of_connect(error: &(dyn Error + 'static)) -> Self {
        Self::unsent(with_causes(error))
    }

    fn invalid_path() -> Self {
        Self::unsent("the path is invalid")
    }
}
