//! The comparison server `tonic`: the generated service on tokio with epoll.
//!
//! It uses one thread, because servers are compared on one CPU. More threads would only add to its cost.

use std::os::unix::net::UnixListener;
use std::sync::Arc;

use anyhow::Context as _;
use pods_api_proto::v1alpha1::pods_server::PodsServer;
use tokio_stream::wrappers::UnixListenerStream;

use super::ServedPods;
use super::service::PodsService;

pub(super) fn run(listener: UnixListener, pods: Arc<ServedPods>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(listener, pods))
}

pub(super) async fn serve(listener: UnixListener, pods: Arc<ServedPods>) -> anyhow::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    tonic::transport::Server::builder()
        .add_service(PodsServer::new(PodsService(pods)))
        .serve_with_incoming(UnixListenerStream::new(listener))
        .await
        .context("serving")
}
