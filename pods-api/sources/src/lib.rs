//! The sources of pods-api: the API server, the kubelet, the manifests, the container runtime, probes and the
//! kernel. Each one runs on a thread of its own, and sends updates to the store in `pods-api-core`. Only
//! `kernel` sends what it finds to `cri`.
//!
//! The build script compiles the eBPF programs, which `kernel` embeds.
//!
//! It must not know which clients read the pods, or through which API.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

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

use pods_api_core::pod::ArcCell;
use pods_api_process::lifecycle::AsyncThread;

/// A running source. Dropping this stops it.
#[derive(Debug)]
pub struct SourceHandle<R> {
    /// The newest report. Only the thread of the source writes it.
    pub status: Arc<ArcCell<R>>,
    pub thread: AsyncThread,
}
