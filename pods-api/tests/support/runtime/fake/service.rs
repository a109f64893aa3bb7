//! The gRPC services of the fake container runtime.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use pods_api_proto::containerd::services::events::v1 as events;
use pods_api_proto::containerd::services::events::v1::events_server::Events;
use pods_api_proto::runtime::v1 as cri;
use pods_api_proto::runtime::v1::runtime_service_server::RuntimeService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{FakeState, Fault};

type Answer<T> = Result<Response<T>, Status>;
type EventStream<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

#[derive(Clone)]
pub(super) struct FakeRuntimeService(pub(super) Arc<Mutex<FakeState>>);

impl FakeRuntimeService {
    /// Counts a call, and applies its fault.
    async fn enter(&self, call: &'static str, id: &str) -> Result<(), Status> {
        let fault = {
            let mut state = self.0.lock().unwrap();
            *state.calls.entry(call).or_default() += 1;
            state.faults.get(call).or_else(|| state.faults.get(&format!("{call} {id}"))).copied()
        };
        match fault {
            None => Ok(()),
            Some(Fault::Error(code)) => Err(Status::new(code, "requested by the test")),
            Some(Fault::Hang) => {
                self.0.lock().unwrap().hung_calls += 1;
                std::future::pending().await
            }
            Some(Fault::Late(delay)) => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
        }
    }
}

fn selects(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(key, value)| labels.get(key) == Some(value))
}

#[tonic::async_trait]
impl RuntimeService for FakeRuntimeService {
    type GetContainerEventsStream = EventStream<cri::ContainerEventResponse>;

    async fn version(&self, _: Request<cri::VersionRequest>) -> Answer<cri::VersionResponse> {
        self.enter("Version", "").await?;
        let state = self.0.lock().unwrap();
        Ok(Response::new(cri::VersionResponse {
            runtime_name: state.name.clone(),
            runtime_version: state.version.clone(),
            ..Default::default()
        }))
    }

    async fn list_pod_sandbox(
        &self,
        request: Request<cri::ListPodSandboxRequest>,
    ) -> Answer<cri::ListPodSandboxResponse> {
        self.enter("ListPodSandbox", "").await?;
        let filter = request.into_inner().filter.unwrap_or_default();
        let state = self.0.lock().unwrap();
        let is_wanted = |sandbox: &&cri::PodSandboxStatus| {
            (filter.id.is_empty() || filter.id == sandbox.id)
                && selects(&filter.label_selector, &sandbox.labels)
        };
        let items = state.sandboxes.iter().filter(is_wanted);
        let item = |sandbox: &cri::PodSandboxStatus| cri::PodSandbox {
            id: sandbox.id.clone(),
            metadata: sandbox.metadata.clone(),
            state: sandbox.state,
            created_at: sandbox.created_at,
            labels: sandbox.labels.clone(),
            annotations: sandbox.annotations.clone(),
            ..Default::default()
        };
        Ok(Response::new(cri::ListPodSandboxResponse { items: items.map(item).collect() }))
    }

    async fn pod_sandbox_status(
        &self,
        request: Request<cri::PodSandboxStatusRequest>,
    ) -> Answer<cri::PodSandboxStatusResponse> {
        let id = request.into_inner().pod_sandbox_id;
        self.enter("PodSandboxStatus", &id).await?;
        let state = self.0.lock().unwrap();
        let status = state.sandboxes.iter().find(|sandbox| sandbox.id == id).cloned();
        let status = status.ok_or_else(|| Status::not_found(id))?;
        Ok(Response::new(cri::PodSandboxStatusResponse { status: Some(status), ..Default::default() }))
    }

    async fn list_containers(
        &self,
        request: Request<cri::ListContainersRequest>,
    ) -> Answer<cri::ListContainersResponse> {
        self.enter("ListContainers", "").await?;
        let filter = request.into_inner().filter.unwrap_or_default();
        let state = self.0.lock().unwrap();
        let is_wanted = |(_, container): &&(String, cri::ContainerStatus)| {
            (filter.id.is_empty() || filter.id == container.id)
                && selects(&filter.label_selector, &container.labels)
        };
        let containers = state.containers.iter().filter(is_wanted);
        let item = |(sandbox, container): &(String, cri::ContainerStatus)| cri::Container {
            id: container.id.clone(),
            pod_sandbox_id: sandbox.clone(),
            metadata: container.metadata.clone(),
            state: container.state,
            created_at: container.created_at,
            labels: container.labels.clone(),
            ..Default::default()
        };
        Ok(Response::new(cri::ListContainersResponse { containers: containers.map(item).collect() }))
    }

    async fn container_status(
        &self,
        request: Request<cri::ContainerStatusRequest>,
    ) -> Answer<cri::ContainerStatusResponse> {
        let id = request.into_inner().container_id;
        self.enter("ContainerStatus", &id).await?;
        let state = self.0.lock().unwrap();
        let status =
            state.containers.iter().map(|(_, status)| status).find(|status| status.id == id).cloned();
        let status = status.ok_or_else(|| Status::not_found(id))?;
        Ok(Response::new(cri::ContainerStatusResponse { status: Some(status), ..Default::default() }))
    }

    async fn get_container_events(
        &self,
        _: Request<cri::GetEventsRequest>,
    ) -> Answer<Self::GetContainerEventsStream> {
        self.enter("GetContainerEvents", "").await?;
        let mut state = self.0.lock().unwrap();
        if !state.has_cri_events {
            return Err(Status::unimplemented("no events"));
        }
        let (sender, receiver) = mpsc::channel(64);
        if !state.ends_cri_events {
            state.cri_subscribers.push(sender);
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn run_pod_sandbox(
        &self,
        _: Request<cri::RunPodSandboxRequest>,
    ) -> Answer<cri::RunPodSandboxResponse> {
        Err(read_only())
    }

    async fn stop_pod_sandbox(
        &self,
        _: Request<cri::StopPodSandboxRequest>,
    ) -> Answer<cri::StopPodSandboxResponse> {
        Err(read_only())
    }

    async fn remove_pod_sandbox(
        &self,
        _: Request<cri::RemovePodSandboxRequest>,
    ) -> Answer<cri::RemovePodSandboxResponse> {
        Err(read_only())
    }

    async fn create_container(
        &self,
        _: Request<cri::CreateContainerRequest>,
    ) -> Answer<cri::CreateContainerResponse> {
        Err(read_only())
    }

    async fn start_container(
        &self,
        _: Request<cri::StartContainerRequest>,
    ) -> Answer<cri::StartContainerResponse> {
        Err(read_only())
    }

    async fn stop_container(
        &self,
        _: Request<cri::StopContainerRequest>,
    ) -> Answer<cri::StopContainerResponse> {
        Err(read_only())
    }

    async fn remove_container(
        &self,
        _: Request<cri::RemoveContainerRequest>,
    ) -> Answer<cri::RemoveContainerResponse> {
        Err(read_only())
    }

    async fn update_container_resources(
        &self,
        _: Request<cri::UpdateContainerResourcesRequest>,
    ) -> Answer<cri::UpdateContainerResourcesResponse> {
        Err(read_only())
    }

    async fn status(&self, _: Request<cri::StatusRequest>) -> Answer<cri::StatusResponse> {
        Err(read_only())
    }

    async fn runtime_config(
        &self,
        _: Request<cri::RuntimeConfigRequest>,
    ) -> Answer<cri::RuntimeConfigResponse> {
        Err(read_only())
    }
}

/// The server only reads, so it does not need the other calls.
fn read_only() -> Status {
    Status::permission_denied("this runtime is read-only")
}

#[tonic::async_trait]
impl Events for FakeRuntimeService {
    type SubscribeStream = EventStream<events::Envelope>;

    async fn subscribe(&self, _: Request<events::SubscribeRequest>) -> Answer<Self::SubscribeStream> {
        self.enter("Subscribe", "").await?;
        let mut state = self.0.lock().unwrap();
        if !state.has_native_events {
            return Err(Status::unimplemented("no events"));
        }
        let (sender, receiver) = mpsc::channel(64);
        state.native_subscribers.push(sender);
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}
