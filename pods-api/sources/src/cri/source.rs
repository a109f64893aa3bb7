//! Starts and stops the `runtime` thread, which follows the container runtime.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::pod::{ArcCell, Snapshot, Update, WatchExits};
use pods_api_process::lifecycle::AsyncThread;

use super::hints::RuntimeHints;
use super::reconcile::Reconciler;
use super::report::RuntimeStatus;
use crate::kernel::KernelView;

/// How to follow the container runtime.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The sockets to try, in order. The server follows the first runtime that runs pods. Until one does, it
    /// follows another one that answers.
    pub sockets: Vec<PathBuf>,
    /// How long to wait for the response to a call.
    pub call_timeout: Duration,
    /// Whether to subscribe to the runtime's events.
    pub follow_events: bool,
    /// The time between full lists without an event stream.
    pub list_interval: Duration,
    /// The time between full lists with an event stream, or while the kernel watches a quiet node.
    pub list_interval_with_events: Duration,
    /// The time between the first two lists with a new event stream. A runtime under load may start to send
    /// events after the first list, and then only the second one shows the changes in between.
    pub second_list: Duration,
    /// How long clients wait for the runtime's first answer, if other sources know the status of pods. `None`
    /// for no limit.
    pub max_start_delay: Option<Duration>,
    /// Gets the first process of each running container. `None` if the kernel cannot report exits.
    pub exit_watcher: Option<Arc<dyn WatchExits>>,
    /// The socket of the runtime that had the saved pods, if there are any.
    pub former_socket: Option<PathBuf>,
    /// What the other threads of a server know of the node. Without it, no relist is skipped.
    pub node: Option<NodeView>,
}

impl RuntimeConfig {
    /// The defaults for a runtime on one of these sockets.
    pub fn new(sockets: Vec<PathBuf>) -> Self {
        Self {
            sockets,
            call_timeout: Duration::from_secs(10),
            follow_events: true,
            list_interval: Duration::from_secs(1),
            list_interval_with_events: Duration::from_secs(30),
            second_list: Duration::from_secs(2),
            max_start_delay: None,
            exit_watcher: None,
            former_socket: None,
            node: None,
        }
    }
}

/// What the other threads of a server know of the node.
#[derive(Debug, Clone)]
pub struct NodeView {
    pub served: Arc<ArcCell<Snapshot>>,
    pub kernel: Arc<KernelView>,
}

/// The running `runtime` thread. Dropping this stops it.
#[derive(Debug)]
pub struct RuntimeSource {
    /// The state of the connection, and counters.
    pub status: Arc<RuntimeStatus>,
    /// The queue for hints from other threads.
    pub hints: RuntimeHints,
    _thread: AsyncThread,
}

impl RuntimeSource {
    /// Starts the `runtime` thread. It calls `sink` with every update for the store, and waits while `sink`
    /// blocks.
    ///
    /// # Errors
    /// When the thread or its tokio runtime cannot be created. Without a container runtime the thread starts
    /// and retries, and the status has the error.
    pub fn spawn(config: RuntimeConfig, sink: impl FnMut(Update) + Send + 'static) -> io::Result<Self> {
        let status = Arc::new(RuntimeStatus::default());
        let (hints, hint_queue) = RuntimeHints::new(status.clone());
        let reconciler = Reconciler::new(config, status.clone(), hint_queue, hints.clone(), sink);
        let thread = AsyncThread::spawn("runtime", || reconciler.run())?;
        Ok(Self { status, hints, _thread: thread })
    }
}
