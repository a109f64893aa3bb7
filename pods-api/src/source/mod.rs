//! The sources of pods. Each one runs on a thread of its own, and sends updates to `pod/store`. Only `kernel`
//! sends what it finds to `cri`.

pub mod apiserver;
pub mod cri;
pub mod kernel;
pub(crate) mod kubelet;
mod kubelet_annotations;
pub mod manifest;
pub(crate) mod prober;
#[cfg(test)]
mod testing;

use std::sync::Arc;

use crate::pod::ArcCell;
use crate::util::lifecycle::AsyncThread;

/// A running source. Dropping this stops it.
#[derive(Debug)]
pub(crate) struct SourceHandle<R> {
    /// The newest report. Only the thread of the source writes it.
    pub(crate) status: Arc<ArcCell<R>>,
    pub(crate) thread: AsyncThread,
}
