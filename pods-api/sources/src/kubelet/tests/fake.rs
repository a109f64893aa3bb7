//! A kubelet for tests. It serves `v1alpha1.Pods` on a UNIX socket like a real one, and fails when a test
//! requests it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use pods_api_proto::podsapi::v1::node_server::{Node, NodeServer};
use pods_api_proto::podsapi::v1::{
    LookupRequest, LookupResponse, StatusRequest, StatusResponse, WatchersRequest, WatchersResponse,
    WhoAmIRequest, WhoAmIResponse,
};
use pods_api_proto::v1alpha1::pods_server::{Pods, PodsServer};
use pods_api_proto::v1alpha1::{
    EventType, GetPodRequest, GetPodResponse, ListPodsRequest, ListPodsResponse, WatchPodsEvent,
    WatchPodsRequest,
};
use pods_api_wire::{encode_pod, parse_json};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::{UnboundedReceiverStream, UnixListenerStream};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

type Event = Result<WatchPodsEvent, Status>;

/// The state and behavior of the kubelet.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The listed pods, encoded, by UID.
    pub(super) pods: BTreeMap<String, Bytes>,
    pub(super) is_initializing: bool,
    /// The number of next lists that exceed the rate limit.
    pub(super) rejected_lists: u32,
    /// The number of `ListPods` calls.
    pub(super) lists: u32,
    watches: Vec<mpsc::UnboundedSender<Event>>,
}

impl State {
    /// Adds a pod to the list and sends it to the open watches.
    pub(super) fn report(&mut self, kind: EventType, pod: &Value) {
        self.pods.insert(uid_of(pod), encoded(pod));
        self.send(kind, pod);
    }

    /// Sends an event to the open watches.
    pub(super) fn send(&mut self, kind: EventType, pod: &Value) {
        let event = WatchPodsEvent { r#type: kind.into(), pod: encoded(pod), ..WatchPodsEvent::default() };
        self.watches.retain(|watch| watch.send(Ok(event.clone())).is_ok());
    }

    /// Ends the open watches.
    pub(super) fn end_watches(&mut self, status: &Status) {
        self.watches.drain(..).for_each(|watch| drop(watch.send(Err(status.clone()))));
    }
}

#[derive(Debug, Clone)]
struct KubeletService {
    state: Arc<Mutex<State>>,
    /// See [`FakeKubelet::hold_lists`].
    holds_lists: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Pods for KubeletService {
    type WatchPodsStream = UnboundedReceiverStream<Event>;

    async fn watch_pods(
        &self,
        _: Request<WatchPodsRequest>,
    ) -> Result<Response<Self::WatchPodsStream>, Status> {
        let mut state = self.state.lock().unwrap();
        check_ready(&state)?;
        let (events, stream) = mpsc::unbounded_channel();
        let added = |pod: &Bytes| WatchPodsEvent {
            r#type: EventType::Added.into(),
            pod: pod.clone(),
            ..WatchPodsEvent::default()
        };
        let end = WatchPodsEvent {
            r#type: EventType::InitialSyncComplete.into(),
            pod: Bytes::new(),
            ..WatchPodsEvent::default()
        };
        for event in state.pods.values().map(added).chain([end]) {
            events.send(Ok(event)).unwrap();
        }
        state.watches.push(events);
        Ok(Response::new(UnboundedReceiverStream::new(stream)))
    }

    async fn list_pods(&self, _: Request<ListPodsRequest>) -> Result<Response<ListPodsResponse>, Status> {
        let response = {
            let mut state = self.state.lock().unwrap();
            check_ready(&state)?;
            state.lists += 1;
            if state.rejected_lists > 0 {
                state.rejected_lists -= 1;
                return Err(Status::resource_exhausted("rejected by rate limit"));
            }
            ListPodsResponse { pods: state.pods.values().cloned().collect() }
        };
        let _ = self.holds_lists.clone().wait_for(|is_held| !is_held).await;
        Ok(Response::new(response))
    }

    async fn get_pod(&self, request: Request<GetPodRequest>) -> Result<Response<GetPodResponse>, Status> {
        let pod = self.state.lock().unwrap().pods.get(&request.get_ref().pod_uid).cloned();
        Ok(Response::new(GetPodResponse { pod: pod.ok_or_else(|| Status::not_found("no such pod"))? }))
    }
}

fn check_ready(state: &State) -> Result<(), Status> {
    if state.is_initializing { Err(Status::failed_precondition("Kubelet is initializing")) } else { Ok(()) }
}

/// The service that only pods-api implements. This one rejects all callers.
struct PodsApiNode;

#[tonic::async_trait]
impl Node for PodsApiNode {
    async fn lookup(&self, _: Request<LookupRequest>) -> Result<Response<LookupResponse>, Status> {
        Err(Status::permission_denied("no rule admits this caller"))
    }

    async fn who_am_i(&self, _: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        Err(Status::permission_denied("no rule admits this caller"))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Err(Status::permission_denied("no rule admits this caller"))
    }

    async fn watchers(&self, _: Request<WatchersRequest>) -> Result<Response<WatchersResponse>, Status> {
        Err(Status::permission_denied("no rule admits this caller"))
    }
}

/// A kubelet that can be stopped and restarted. It keeps its state.
#[derive(Debug)]
pub(super) struct FakeKubelet {
    pub(super) socket: PathBuf,
    state: Arc<Mutex<State>>,
    holds_lists: watch::Sender<bool>,
    runtime: Option<tokio::runtime::Runtime>,
}

impl FakeKubelet {
    /// Creates a kubelet that is not running.
    pub(super) fn new(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            state: Arc::default(),
            holds_lists: watch::Sender::new(false),
            runtime: None,
        }
    }

    pub(super) fn start(&mut self) {
        self.serve(Routes::new(PodsServer::new(self.service())));
    }

    /// Serves the same pods as another pods-api.
    pub(super) fn start_as_pods_api(&mut self) {
        self.serve(Routes::new(PodsServer::new(self.service())).add_service(NodeServer::new(PodsApiNode)));
    }

    /// Stops the kubelet. This breaks its connections, but leaves the socket.
    pub(super) fn stop(&mut self) {
        self.state().watches.clear();
        self.runtime.take().expect("it runs").shutdown_background();
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Sets whether `ListPods` delays its response. The response contains the pods from the start of the
    /// call.
    pub(super) fn hold_lists(&self, is_held: bool) {
        self.holds_lists.send_replace(is_held);
    }

    fn service(&self) -> KubeletService {
        KubeletService { state: self.state.clone(), holds_lists: self.holds_lists.subscribe() }
    }

    /// Listens at another path and then renames the socket, like a real kubelet.
    fn serve(&mut self, routes: Routes) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let temporary = self.socket.with_extension("new");
        let listener = {
            let _entered = runtime.enter();
            tokio::net::UnixListener::bind(&temporary).unwrap()
        };
        std::fs::rename(temporary, &self.socket).unwrap();
        let server = tonic::transport::Server::builder().add_routes(routes);
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        self.runtime = Some(runtime);
    }
}

impl Drop for FakeKubelet {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns a pod of the API server in the form of the kubelet.
pub(super) fn pod(uid: &str, phase: &str) -> Value {
    json!({
        "metadata": {"name": format!("pod-{uid}"), "namespace": "shop", "uid": uid, "resourceVersion": "7",
            "creationTimestamp": "2026-01-02T03:04:05Z", "managedFields": [{"manager": "x"}],
            "annotations": {"kubernetes.io/config.source": "api", "kubernetes.io/config.seen": "later"}},
        "status": {"phase": phase},
    })
}

/// Returns a static pod.
pub(super) fn static_pod(uid: &str, seen: &str) -> Value {
    let mut pod = pod(uid, "Running");
    pod["metadata"]["annotations"] =
        json!({"kubernetes.io/config.source": "file", "kubernetes.io/config.seen": seen});
    pod
}

fn uid_of(pod: &Value) -> String {
    pod["metadata"]["uid"].as_str().unwrap().to_owned()
}

pub(super) fn encoded(pod: &Value) -> Bytes {
    encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap()
}
