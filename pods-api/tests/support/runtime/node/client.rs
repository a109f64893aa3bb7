//! A gRPC client for tests that are not async.

use std::future::ready;
use std::io::{Error, ErrorKind};
use std::path::Path;

use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// Connects to a socket. A lost connection is not opened again.
pub(crate) async fn connect(socket: &Path) -> Result<Channel, Box<dyn std::error::Error>> {
    let mut stream = Some(TokioIo::new(UnixStream::connect(socket).await?));
    let connector = move |_: Uri| ready(stream.take().ok_or_else(|| Error::from(ErrorKind::ConnectionReset)));
    let endpoint = Endpoint::from_static("http://localhost");
    Ok(endpoint.connect_with_connector(tower::service_fn(connector)).await?)
}

/// Creates a runtime for the calls of one test.
pub(crate) fn executor() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}
