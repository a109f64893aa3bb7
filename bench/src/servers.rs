//! The servers with which pods-api is compared. They have the same pods and the same changes.
//!
//! - `floor` does not use HTTP/2 ([`crate::floor`]).
//! - `tonic` is the generated service on tokio with epoll, as users of tonic write it.
//! - `tokio-uring` is the generated service on tokio-uring with io_uring.
//!
//! They read manifests with the code of pods-api, so a change takes the same time to reach each server.
//!
//! [`SimulatedSources`] is no comparison server: pods-api reads its pods from there.

mod floor;
mod pods;
mod service;
mod sources;
mod tonic;
mod uring;

use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use anyhow::Context as _;
use pods_api_sources::manifest::ManifestSource;

use crate::launch::NODE_NAME;
use pods::ServedPods;
pub(crate) use sources::SimulatedSources;

/// Which comparison server to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ComparisonServer {
    Floor,
    Tonic,
    TokioUring,
}

/// Options of `pods-experiments serve`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ServeOptions {
    /// Which server to run.
    #[arg(value_enum)]
    pub(crate) kind: ComparisonServer,
    /// Socket to listen on. It must not exist.
    pub(crate) socket: PathBuf,
    /// Directory with the manifests of the pods.
    pub(crate) manifests: PathBuf,
}

/// Runs a comparison server until a signal ends the process.
pub(crate) fn run(options: &ServeOptions) -> anyhow::Result<()> {
    let pods = Arc::new(ServedPods::new());
    let (updated, first_update) = mpsc::sync_channel(0);
    let served = Arc::clone(&pods);
    let _source =
        ManifestSource::with_defaults(options.manifests.clone(), NODE_NAME.into(), move |update| {
            served.apply(update);
            // Fails after the first update.
            let _ = updated.send(());
        })?;
    first_update.recv().context("reading the manifests")?;
    drop(first_update);
    let listener = std::os::unix::net::UnixListener::bind(&options.socket)
        .with_context(|| format!("binding {}", options.socket.display()))?;
    match options.kind {
        ComparisonServer::Floor => floor::run(&listener, &pods),
        ComparisonServer::Tonic => tonic::run(listener, pods),
        ComparisonServer::TokioUring => uring::run(listener, pods),
    }
}
