//! Creates the pipes and rings of the workers before their threads start.
//!
//! The kernel charges both to the user who creates them. So the server can create them while it still has the
//! capability to be another user than root, whose limits the container runtime uses up (`app/privileges`).

use std::sync::Arc;

use super::page_send::{CopyReason, PageSender};
use super::probe::{DisabledRing, RingError};
use super::reactor::{ReactorConfig, TransportMode};
use super::sleep::RingSleep;

/// The configuration of a reactor, and the kernel objects for it.
pub struct ReactorResources {
    pub(super) config: ReactorConfig,
    pub(super) workers: Vec<WorkerResources>,
    pub(super) copy_reason: Arc<CopyReason>,
}

pub(super) struct WorkerResources {
    pub(super) pages: PageSender,
    /// `None` with `--transport epoll`.
    pub(super) ring: Option<Result<DisabledRing, RingError>>,
}

impl ReactorResources {
    /// Never fails. A worker that lacks one of its objects uses the fallback, and reports why.
    pub fn new(config: ReactorConfig) -> Self {
        let copy_reason = Arc::<CopyReason>::default();
        let mut workers = Vec::new();
        for _ in 0..config.workers.max(1) {
            let pages = PageSender::new(copy_reason.clone());
            let ring = match config.transport {
                TransportMode::Epoll => None,
                TransportMode::Auto | TransportMode::IoUring => {
                    Some(DisabledRing::new(config.max_connections, RingSleep::preferred()))
                }
            };
            workers.push(WorkerResources { pages, ring });
        }
        Self { config, workers, copy_reason }
    }
}
