//! Pods from the kubelet's own Pods API, which exists since Kubernetes 1.36.
//!
//! The status that the kubelet reports appears here first, with probe results and waiting reasons.
//!
//! The kubelet's watch does not show which pods exist: it sends `DELETED` for finished pods that it still
//! lists, and nothing when those leave the list. So the source calls `GetPod` after such an event. It calls
//! `ListPods` after a start or a hint, and then at intervals of up to 30 s. These lists stop while the API
//! server confirms that nothing changes.
//!
//! pods-api serves the documented path itself while no kubelet does, so the source checks that the server at
//! the socket is a kubelet. It detects a kubelet that starts later. While the kubelet is stopped, the source
//! removes no pods.
//!
//! The source runs on the thread `upstream`. Other threads receive its updates, read its status and send it
//! hints.

mod config;
mod connect;
mod doubts;
mod error;
mod list_schedule;
mod list_splitter;
mod pod;
mod sent;
mod status;
mod watch;
mod watcher;

pub use config::UpstreamConfig;
pub use status::{UpstreamLink, UpstreamReport};

use std::io;
use std::sync::Arc;
use std::time::Instant;

use pods_api_core::pod::{ArcCell, Update};
use pods_api_process::lifecycle::AsyncThread;
use tokio::sync::Notify;

use super::SourceHandle;

/// Notifies the source of changes that the kubelet's watch does not report.
#[derive(Debug, Clone, Default)]
pub struct UpstreamHints(Arc<Notify>);

impl UpstreamHints {
    /// Makes the source list the pods soon, for example because a manifest changed.
    pub fn list_soon(&self) {
        self.0.notify_one();
    }
}

/// Starts the source. It passes each update to `sink`, which may block.
///
/// # Errors
/// The thread or its runtime cannot be created. A missing kubelet is not an error: the source retries.
pub fn spawn(
    config: UpstreamConfig,
    hints: UpstreamHints,
    sink: impl FnMut(Update) + Send + 'static,
) -> io::Result<SourceHandle<UpstreamReport>> {
    let status = Arc::new(ArcCell::new(UpstreamReport::new(Instant::now())));
    let watcher = watcher::KubeletWatcher::new(config, hints.0, sink, Arc::clone(&status));
    let thread = AsyncThread::spawn("upstream", || watcher.run())?;
    Ok(SourceHandle { status, thread })
}

#[cfg(test)]
mod tests;
