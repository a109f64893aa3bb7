//! The sources of pods. Each one runs on a thread of its own, and sends updates to `pod/store`. Only `kernel`
//! sends what it finds to `cri`.

pub mod apiserver;
pub mod cri;
pub mod kernel;
pub mod kubelet;
mod kubelet_annotations;
pub mod manifest;
pub mod prober;
#[cfg(test)]
mod testing;

use std::sync::Arc;

use pods_api_base::util::lifecycle::AsyncThread;
use pods_api_core::pod::ArcCell;

/// A running source. Dropping this stops it.
#[derive(Debug)]
pub struct SourceHandle<R> {
    /// The newest report. Only the thread of the source writes it.
    pub status: Arc<ArcCell<R>>,
    pub thread: AsyncThread,
}
