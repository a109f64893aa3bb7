//! A server whose watches the test answers.

use pods_api_client::{Options, Pod};
use pods_api_proto::podsapi::v1::metadata_server::{Metadata, MetadataServer};
use pods_api_proto::podsapi::v1::{MetadataEvent, WatchMetadataRequest};
use pods_api_proto::v1alpha1::pods_server::{Pods, PodsServer};
use pods_api_proto::v1alpha1::{self as api, EventType, WatchPodsEvent};
use prost::Message as _;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;
type Events = ReceiverStream<Result<WatchPodsEvent, Status>>;
type Unanswered = (Request<api::WatchPodsRequest>, oneshot::Sender<Answer<Events>>);
/// The request of a watch of the metadata, and the sender of its events.
pub(crate) type MetadataCall = (Request<WatchMetadataRequest>, mpsc::Sender<Result<MetadataEvent, Status>>);

pub(crate) struct FakeServer {
    pub(crate) directory: TempDir,
    pub(crate) is_kubelet: bool,
    pub(crate) metadata_calls: mpsc::Receiver<MetadataCall>,
    calls: mpsc::Receiver<Unanswered>,
}

/// Dropping it ends the watch.
pub(crate) struct FakeCall {
    pub(crate) mask: Option<String>,
    pub(crate) with_deleted: bool,
    pub(crate) events: mpsc::Sender<Result<WatchPodsEvent, Status>>,
}

struct Service(mpsc::Sender<Unanswered>);

struct MetadataService(mpsc::Sender<MetadataCall>);

impl FakeServer {
    pub(crate) fn start() -> Self {
        let (directory, (sender, calls)) = (tempfile::tempdir().unwrap(), mpsc::channel(1));
        let incoming = UnixListenerStream::new(UnixListener::bind(directory.path().join("socket")).unwrap());
        let server = tonic::transport::Server::builder().add_service(PodsServer::new(Service(sender)));
        let (sender, metadata_calls) = mpsc::channel(1);
        let server = server.add_service(MetadataServer::new(MetadataService(sender)));
        tokio::spawn(server.serve_with_incoming(incoming));
        Self { directory, is_kubelet: false, metadata_calls, calls }
    }

    pub(crate) fn options(&self) -> Options {
        Options::default().socket(self.directory.path().join("socket"))
    }

    pub(crate) async fn reject(&mut self, status: Status) {
        self.calls.recv().await.unwrap().1.send(Err(status)).unwrap();
    }

    pub(crate) async fn accept(&mut self, resume: &str) -> FakeCall {
        let (request, answer) = self.calls.recv().await.unwrap();
        let metadata = |name| request.metadata().get(name).map(|value| value.to_str().unwrap().to_owned());
        assert_eq!(metadata("x-pods-api-resume").unwrap(), resume);
        let (events, receiver) = mpsc::channel(64);
        let mut response = Response::new(ReceiverStream::new(receiver));
        if !self.is_kubelet {
            response.metadata_mut().insert("x-pods-api-revision", 1.into());
        }
        answer.send(Ok(response)).unwrap();
        FakeCall {
            mask: metadata("x-kubernetes-fieldmask"),
            with_deleted: request.get_ref().with_deleted,
            events,
        }
    }
}

impl FakeCall {
    pub(crate) async fn send(&self, kind: EventType, pod: &Pod, revision: u64) {
        let event = WatchPodsEvent {
            r#type: kind.into(),
            pod: pod.encode_to_vec().into(),
            revision,
            deleted_ms_ago: 0,
        };
        // The cache can have ended the call.
        let _ = self.events.send(Ok(event)).await;
    }

    pub(crate) async fn sync(&self, pods: &[Pod], revision: u64) {
        for pod in pods {
            self.send(EventType::Added, pod, 0).await;
        }
        self.send(EventType::InitialSyncComplete, &Pod::default(), revision).await;
    }
}

#[tonic::async_trait]
impl Pods for Service {
    type WatchPodsStream = Events;

    async fn watch_pods(&self, request: Request<api::WatchPodsRequest>) -> Answer<Events> {
        let (sender, answer) = oneshot::channel();
        self.0.send((request, sender)).await.unwrap();
        answer.await.unwrap()
    }

    async fn list_pods(&self, _: Request<api::ListPodsRequest>) -> Answer<api::ListPodsResponse> {
        Err(Status::unimplemented("a cache only watches"))
    }

    async fn get_pod(&self, _: Request<api::GetPodRequest>) -> Answer<api::GetPodResponse> {
        Err(Status::unimplemented("a cache only watches"))
    }
}

#[tonic::async_trait]
impl Metadata for MetadataService {
    type WatchStream = ReceiverStream<Result<MetadataEvent, Status>>;

    async fn watch(&self, request: Request<WatchMetadataRequest>) -> Answer<Self::WatchStream> {
        let (events, receiver) = mpsc::channel(64);
        self.0.send((request, events)).await.unwrap();
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}
