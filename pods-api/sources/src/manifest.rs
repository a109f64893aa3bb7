//! Reads static pods from their manifests, which are in a directory or in one file of this node.
//!
//! The source handles manifests like the kubelet. It publishes all pods once, and then only changes.
//!
//! The source runs on the thread `manifest`, which waits in poll(2) for inotify events and for the stop
//! signal. Other threads receive its updates and read its status.

mod claims;
mod config;
mod debounce;
mod decode;
mod defaults;
mod directory;
mod files;
mod identity;
mod location;
mod problem;
mod status;
mod validate;
mod watch;
mod worker;

pub use config::ManifestConfig;
pub use decode::decode;
pub use identity::Origin;
pub use location::{ManifestLocation, find_manifests};
pub use status::ManifestReport;

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use pods_api_core::pod::{ArcCell, NodeName, Update};
use pods_api_process::supervisor::spawn_thread;
use rustix::event::EventfdFlags;

/// The running source. Dropping it stops it.
#[derive(Debug)]
pub struct ManifestSource {
    /// The newest report. Only the thread writes it.
    pub status: Arc<ArcCell<ManifestReport>>,
    /// An eventfd. [`ManifestSource::drop`] writes to it, and the thread polls it.
    stop: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl ManifestSource {
    /// Starts the source with the default configuration. The servers with which the bench compares read their
    /// pods so.
    ///
    /// # Errors
    /// The thread or its file descriptors cannot be created.
    pub fn with_defaults(
        path: PathBuf,
        node_name: NodeName,
        sink: impl FnMut(Update) + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn(ManifestConfig::new(path, node_name), sink)
    }

    /// Starts the thread. The thread calls `sink` with the first full set, which can be empty, and then with
    /// each change.
    ///
    /// # Errors
    /// The thread or its file descriptors cannot be created. A path that is missing or cannot be read is not
    /// an error: the source retries, and reports it in the status.
    pub fn spawn(config: ManifestConfig, sink: impl FnMut(Update) + Send + 'static) -> io::Result<Self> {
        // The path is part of the UIDs, so it must be absolute, and a slash at its end must make no
        // difference.
        let path = std::path::absolute(&config.path)?.components().collect();
        let config = ManifestConfig { path, ..config };

        let report = ManifestReport {
            path: config.path.clone(),
            is_path_found: !config.must_exist,
            is_path_guessed: config.is_path_guessed,
            ..ManifestReport::default()
        };
        let status = Arc::new(ArcCell::new(report));
        let stop = Arc::new(rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);

        let worker = worker::ManifestWorker::new(config, Arc::clone(&status), watch::inotify, sink);
        let thread = spawn_thread("manifest", {
            let stop = Arc::clone(&stop);
            move || worker.run(&stop)
        })?;
        Ok(Self { status, stop, thread: Some(thread) })
    }
}

impl Drop for ManifestSource {
    fn drop(&mut self) {
        // This fails only if the counter is full. Then the thread has been woken already.
        let _ = rustix::io::write(&self.stop, &1_u64.to_ne_bytes());
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported a panic.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests;
