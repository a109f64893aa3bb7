//! Watches the containers of a server with tonic.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context as _;
use pods_api_proto::podsapi::v1::WatchContainersRequest;
use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::containers_client::ContainersClient;
use pods_bench::load::Target;
use tonic::transport::Endpoint;

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// When a watch ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchUntil {
    Synced,
    ServerEnds,
}

/// Opens a watch in a thread of its own. Returns the number of containers that have a process at its sync.
pub(crate) fn watch_containers(server: &Target, until: WatchUntil) -> anyhow::Result<usize> {
    let endpoint = Endpoint::from_shared(format!("unix://{}", server.socket.display()))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (results, result) = mpsc::channel();
    std::thread::spawn(move || {
        let ended = runtime.block_on(async {
            let mut client = ContainersClient::new(endpoint.connect().await?);
            let mut events = client.watch(WatchContainersRequest::default()).await?.into_inner();
            let mut running = 0;
            while let Some(event) = events.message().await?.filter(|event| event.r#type() != Type::Synced) {
                running += usize::from(event.container.is_some_and(|container| container.pid != 0));
            }
            let _ = results.send(Ok(running));
            while until == WatchUntil::ServerEnds && events.message().await?.is_some() {}
            anyhow::Ok(running)
        });
        let _ = results.send(ended);
    });
    result.recv_timeout(SYNC_TIMEOUT)?.context("watching the containers")
}
