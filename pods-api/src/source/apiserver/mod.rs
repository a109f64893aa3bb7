//! Pods from the API server.
//!
//! The source lists the pods of this node and then watches them. It gets the Node object first, because the API server
//! answers a list for an unknown node with an empty list instead of an error. While the API server is unreachable, the
//! source removes no pods. If the first list fails or is late, for any reason, it sends the saved pods.
//!
//! The source runs on the thread `apiserver`. Other threads receive its updates and read its status.

mod api_pod;
mod config;
pub(crate) mod credentials;
mod error;
mod event_splitter;
mod node;
mod pods;
mod protobuf;
mod reflector;
mod request;
mod response;
mod retry;
mod sent;
mod status;

pub(crate) use config::ApiServerConfig;
pub(crate) use error::ConnectError;
pub use event_splitter::EventSplitter;
pub use response::{MediaType, PodEvent, read_event, read_page, read_status};
pub(crate) use status::{ApiServerReport, RestartReason};

use std::io;
use std::sync::Arc;
use std::time::Instant;

use kube_client::Client;

use super::SourceHandle;
use crate::pod::{ArcCell, Update};
use crate::util::lifecycle::AsyncThread;

/// Starts the source.
///
/// Before each connection, the source calls `connect` to get a client with the current credentials. `connect` may
/// block. The client must not retry requests (`default_retry`), because that would hide errors. The source passes each
/// update to `sink`, which may block, too.
///
/// # Errors
/// The thread or its runtime cannot be created. An unreachable API server is not an error: the source retries, and
/// reports the problem in its status.
pub(crate) fn spawn(
    config: ApiServerConfig,
    connect: impl FnMut() -> Result<Client, ConnectError> + Send + 'static,
    sink: impl FnMut(Update) + Send + 'static,
) -> io::Result<SourceHandle<ApiServerReport>> {
    let (status, source) = follow(config, connect, sink);
    Ok(SourceHandle { status, thread: AsyncThread::spawn("apiserver", || source)? })
}

/// Returns the report of a source, and the future that runs it.
pub(crate) fn follow(
    config: ApiServerConfig,
    connect: impl FnMut() -> Result<Client, ConnectError> + Send + 'static,
    sink: impl FnMut(Update) + Send + 'static,
) -> (Arc<ArcCell<ApiServerReport>>, impl Future<Output = ()> + Send) {
    let status = Arc::new(ArcCell::new(ApiServerReport::new(Instant::now())));
    (status.clone(), reflector::Reflector::new(config, connect, sink, status).run())
}

#[cfg(test)]
mod tests;
