//! Pods from the API server.
//!
//! The source lists the pods of this node and then watches them. It gets the Node object first, because the
//! API server answers a list for an unknown node with an empty list instead of an error. While the API server
//! is unreachable, the source removes no pods. If the first list fails or is late, for any reason, it sends
//! the saved pods.
//!
//! The source runs on the thread `apiserver`. Other threads receive its updates and read its status.

mod api_pod;
mod config;
mod follow;
mod health;
mod node;
mod node_readiness;
mod own_node;
mod response;
mod sent;
mod status;

pub use config::ApiServerConfig;
pub use follow::follow;
pub use node_readiness::NodeReadinessLink;
pub use response::{read_event, read_page};
pub use status::ApiServerReport;

pub use pods_api_core::apiserver::{EventSplitter, MediaType, WatchEvent as PodEvent, read_status};

use std::io;

use kube_client::Client;
use pods_api_core::apiserver::{Connect, clock};
use pods_api_core::pod::Update;
use pods_api_process::lifecycle::AsyncThread;

use super::SourceHandle;

/// Starts the source. It calls `connect` before each attempt, and passes each update to `sink`, which may
/// block.
///
/// # Errors
/// The thread or its runtime cannot be created. An unreachable API server is not an error: the source
/// retries, and reports the problem in its status.
pub fn spawn(
    config: ApiServerConfig,
    connect: Connect<Client>,
    sink: impl FnMut(Update) + Send + 'static,
) -> io::Result<SourceHandle<ApiServerReport>> {
    let (status, source) = follow(config, connect.clone(), sink);
    let work = || async {
        tokio::select! {
            () = source => {}
            () = clock::keep_current(connect) => {}
        }
    };
    Ok(SourceHandle { status, thread: AsyncThread::spawn("apiserver", work)? })
}

#[cfg(test)]
mod tests;
