//! Reads the server's stream of containers, which has their processes and namespaces.

use std::collections::HashMap;

use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::containers_client::ContainersClient;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{Container, WatchContainersRequest, WhoAmIRequest};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::connect::quick_call;
use super::error::ClientError;

/// Returns the containers and sandboxes whose first process runs. `None` if the server lacks the stream.
pub(super) async fn running_containers(channel: &Channel) -> Result<Option<Vec<Container>>, ClientError> {
    quick_call(async || match read_until_synced(channel).await {
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(Response::new(None)),
        containers => containers.map(|containers| Response::new(Some(containers))),
    })
    .await
}

async fn read_until_synced(channel: &Channel) -> Result<Vec<Container>, Status> {
    let mut events =
        ContainersClient::new(channel.clone()).watch(WatchContainersRequest::default()).await?.into_inner();
    let mut containers = Vec::new();
    while let Some(event) = events.message().await?.filter(|event| event.r#type() != Type::Synced) {
        containers.extend(event.container.filter(|container| container.pid != 0));
    }
    Ok(containers)
}

/// Maps container IDs to the PIDs of their first processes. Empty if the caller cannot get them, or if it is in another PID
/// namespace than the server: `kill` and `nsenter` would then reach other processes.
pub(super) async fn first_processes(channel: &Channel) -> HashMap<String, i32> {
    let caller = quick_call(async || NodeClient::new(channel.clone()).who_am_i(WhoAmIRequest {}).await).await;
    if !caller.is_ok_and(|caller| caller.pid.cast_unsigned() == std::process::id()) {
        return HashMap::new();
    }
    let containers = running_containers(channel).await.ok().flatten().unwrap_or_default();
    containers.into_iter().map(|container| (container.id, container.pid)).collect()
}
