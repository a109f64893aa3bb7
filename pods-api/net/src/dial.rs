//! Connects a gRPC client to a server on a UNIX socket, and computes the delays between attempts.
//!
//! The caller connects the socket itself, so it can report why that failed. tonic's errors do not contain the
//! reason.

use std::future::ready;
use std::io::{Error, ErrorKind};
use std::time::Duration;

use backon::BackoffBuilder as _;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// An endpoint on which the caller can set options. Its authority is `localhost`, because some servers reject
/// the path of a socket as `:authority`.
pub fn endpoint() -> Endpoint {
    Endpoint::from_static("http://localhost")
}

/// Opens an HTTP/2 connection on a connected socket. Requests fail after the connection is lost: a new
/// connection could lead to another server.
///
/// # Errors
/// The server does not speak HTTP/2.
pub async fn connect(endpoint: Endpoint, stream: UnixStream) -> Result<Channel, tonic::transport::Error> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = move |_: Uri| ready(stream.take().ok_or_else(|| Error::from(ErrorKind::ConnectionReset)));
    endpoint.connect_with_connector(tower::service_fn(connector)).await
}

/// Returns the delays between attempts to connect. They double from `first` to `max`, and never end. Each one
/// is extended at random, by up to its own length, so that the nodes of a cluster do not reconnect at the
/// same time.
pub fn retry_delays(first: Duration, max: Duration) -> backon::ExponentialBackoff {
    backon::ExponentialBuilder::default()
        .with_min_delay(first)
        .with_max_delay(max)
        .with_jitter()
        .without_max_times()
        .build()
}
