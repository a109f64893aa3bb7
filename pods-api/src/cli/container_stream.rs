//! Reads the server's stream of containers, which has their processes and namespaces.

use std::collections::HashMap;

use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::containers_client::ContainersClient;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{Container, WatchContainersRequest, WhoAmIRequest};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::connect::quick_call;
use super::error::ClientError;
use super::processes::visible_containers;

/// Returns the containers and sandboxes whose first process runs. They come from `/proc` if the server lacks the stream, or
/// if the caller's access rule refuses it.
pub(super) async fn running_containers(channel: &Channel) -> Result<Vec<Container>, ClientError> {
    quick_call(async || match read_until_synced(channel).await {
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
            Ok(Response::new(visible_containers()))
        }
        containers => containers.map(Response::new),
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

/// Maps container IDs to the PIDs of their first processes. These are of the caller's PID namespace, as `kill` and `nsenter`
/// need them.
pub(super) async fn first_processes(channel: &Channel) -> HashMap<String, i32> {
    let caller = quick_call(async || NodeClient::new(channel.clone()).who_am_i(WhoAmIRequest {}).await).await;
    let containers = if caller.is_ok_and(|caller| caller.pid.cast_unsigned() == std::process::id()) {
        running_containers(channel).await.unwrap_or_else(|_| visible_containers())
    } else {
        visible_containers()
    };
    containers.into_iter().map(|container| (container.id, container.pid)).collect()
}
