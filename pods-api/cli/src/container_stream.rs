//! Reads the server's stream of containers, which has their processes, cgroups and namespaces.

use std::collections::HashMap;
use std::time::Duration;

use pods_api_core::access::{Grant, Operation};
use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::containers_client::ContainersClient;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{Container, ContainerEvent, WatchContainersRequest, WhoAmIRequest};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

use super::connect::quick_call;
use super::error::ClientError;
use super::processes::visible_containers;

/// How long the stream may lag behind the status of a pod.
const LAG: Duration = Duration::from_millis(200);

/// Containers and sandboxes by their IDs.
type ById = HashMap<String, Container>;

/// Follows the containers of the node on one stream, which it opens when it is first needed.
pub(super) struct ContainerFeed {
    channel: Channel,
    may_watch: bool,
    /// A task applies the events. `None` if the server lacks the stream.
    streamed: OnceCell<Option<watch::Receiver<ById>>>,
    /// Whether the caller is in the server's PID namespace.
    shares_pids: OnceCell<bool>,
}

impl ContainerFeed {
    pub(super) fn new(channel: &Channel, grant: &Grant) -> Self {
        let may_watch = grant.allows(Operation::Watch) && grant.require_container_ids().is_ok();
        Self { channel: channel.clone(), may_watch, streamed: OnceCell::new(), shares_pids: OnceCell::new() }
    }

    /// Returns the containers and sandboxes whose first process runs. Without the stream, they come from
    /// `/proc`.
    pub(super) async fn running(&self) -> Result<Vec<Container>, ClientError> {
        let Some(streamed) = self.stream().await? else { return Ok(visible_containers()) };
        Ok(streamed.borrow().values().filter(|container| container.pid != 0).cloned().collect())
    }

    /// Returns those of the containers that it finds. Their PIDs are of the caller's PID namespace, as `kill`
    /// and `nsenter` need them, or 0.
    pub(super) async fn find(&self, ids: &[&str]) -> ById {
        let by_id = |container: Container| (container.id.clone(), container);
        let visible = || visible_containers().into_iter().map(by_id).collect::<ById>();
        let Ok(Some(mut streamed)) = self.stream().await else { return visible() };
        let has_all =
            |all: &ById| ids.iter().all(|id| all.get(*id).is_some_and(|container| container.pid != 0));
        let _ = timeout(LAG, streamed.wait_for(has_all)).await;
        let mut found: ById =
            ids.iter().filter_map(|id| streamed.borrow().get(*id).cloned()).map(by_id).collect();
        let shares_pids = self.shares_pids.get_or_init(async || {
            let caller =
                quick_call(async || NodeClient::new(self.channel.clone()).who_am_i(WhoAmIRequest {}).await);
            caller.await.is_ok_and(|caller| caller.pid.cast_unsigned() == std::process::id())
        });
        if !*shares_pids.await {
            let visible = visible();
            for container in found.values_mut() {
                container.pid = visible.get(&container.id).map_or(0, |own| own.pid);
            }
        }
        found
    }

    /// Returns `None` if the caller may not watch, or if the stream does not exist or has ended.
    async fn stream(&self) -> Result<Option<watch::Receiver<ById>>, ClientError> {
        if !self.may_watch {
            return Ok(None);
        }
        let open = async || match follow(&self.channel).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            streamed => streamed.map(Some).map(Response::new),
        };
        let streamed = self.streamed.get_or_try_init(|| quick_call(open)).await?;
        Ok(streamed.clone().filter(|streamed| streamed.has_changed().is_ok()))
    }
}

async fn follow(channel: &Channel) -> Result<watch::Receiver<ById>, Status> {
    let mut events =
        ContainersClient::new(channel.clone()).watch(WatchContainersRequest::default()).await?.into_inner();
    let (sender, receiver) = watch::channel(ById::new());
    while apply_next(&mut events, &sender).await?.is_some_and(|kind| kind != Type::Synced) {}
    tokio::spawn(async move { while let Ok(Some(_)) = apply_next(&mut events, &sender).await {} });
    Ok(receiver)
}

async fn apply_next(
    events: &mut Streaming<ContainerEvent>,
    containers: &watch::Sender<ById>,
) -> Result<Option<Type>, Status> {
    let Some(event) = events.message().await? else { return Ok(None) };
    let kind = event.r#type();
    containers.send_modify(|all| {
        let Some(container) = event.container else { return };
        if kind == Type::Removed {
            all.remove(&container.id);
        } else {
            all.insert(container.id.clone(), container);
        }
    });
    Ok(Some(kind))
}
