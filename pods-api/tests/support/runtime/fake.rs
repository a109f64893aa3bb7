//! A fake container runtime. Its answers can be late, wrong or missing.

mod service;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use pods_api_proto::containerd::events::TaskExit;
use pods_api_proto::containerd::services::events::v1 as events;
use pods_api_proto::containerd::services::events::v1::events_server::EventsServer;
use pods_api_proto::runtime::v1 as cri;
use pods_api_proto::runtime::v1::runtime_service_server::RuntimeServiceServer;
use prost::Message as _;
use service::FakeRuntimeService;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Code, Status};

/// The exit time of every container, in seconds since the epoch.
const EXITED_AT: i64 = 1_700_000_100;

/// How a call fails.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Error(Code),
    Hang,
    /// Succeeds after this time.
    Late(Duration),
}

/// The content of the runtime, and how it behaves.
#[derive(Debug, Default)]
pub(crate) struct FakeState {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) sandboxes: Vec<cri::PodSandboxStatus>,
    /// Each container with the ID of its sandbox.
    pub(crate) containers: Vec<(String, cri::ContainerStatus)>,
    faults: HashMap<String, Fault>,
    /// How often each call was made.
    pub(crate) calls: BTreeMap<&'static str, u64>,
    /// How many calls have met [`Fault::Hang`].
    pub(crate) hung_calls: u64,
    pub(crate) has_native_events: bool,
    pub(crate) has_cri_events: bool,
    /// Whether CRI's event stream ends at once, without an error. CRI-O does that if its events are disabled.
    pub(crate) ends_cri_events: bool,
    next_attempts: HashMap<String, u32>,
    native_subscribers: Vec<mpsc::Sender<Result<events::Envelope, Status>>>,
    cri_subscribers: Vec<mpsc::Sender<Result<cri::ContainerEventResponse, Status>>>,
}

impl FakeState {
    /// Returns the number of earlier sandboxes or containers with this name.
    fn next_attempt(&mut self, name: &str) -> u32 {
        let next = self.next_attempts.entry(name.to_owned()).or_default();
        *next += 1;
        *next - 1
    }

    /// Makes a call fail. `call` can contain an ID, such as `ContainerStatus a0`.
    pub(crate) fn set_fault(&mut self, call: &str, fault: Fault) {
        self.faults.insert(call.to_owned(), fault);
    }

    pub(crate) fn clear_faults(&mut self) {
        self.faults.clear();
    }

    /// Adds a pod with the ready sandbox `sandbox-UID` and the running container `container`.
    pub(crate) fn add_pod(&mut self, uid: &str, container: &str) {
        self.add_sandbox(uid, &format!("sandbox-{uid}"));
        self.add_container(container);
    }

    /// Adds a ready sandbox of a pod.
    pub(crate) fn add_sandbox(&mut self, uid: &str, id: &str) -> &mut cri::PodSandboxStatus {
        let attempt = self.next_attempt(uid);
        self.sandboxes.push(cri::PodSandboxStatus {
            id: id.to_owned(),
            metadata: Some(cri::PodSandboxMetadata { uid: uid.to_owned(), attempt, ..Default::default() }),
            created_at: 1_700_000_000_000_000_000 + i64::from(attempt),
            network: Some(cri::PodSandboxNetworkStatus {
                ip: "10.1.2.3".to_owned(),
                additional_ips: Vec::new(),
            }),
            labels: labels(uid, uid),
            ..Default::default()
        });
        self.sandboxes.last_mut().unwrap()
    }

    /// Adds a running container named `a` to the sandbox added last.
    pub(crate) fn add_container(&mut self, id: &str) -> &mut cri::ContainerStatus {
        let sandbox = self.sandboxes.last().unwrap();
        let (sandbox, mut labels) = (sandbox.id.clone(), sandbox.labels.clone());
        let attempt = self.next_attempt(&format!("{}/a", labels["io.kubernetes.pod.uid"]));
        labels.insert("io.kubernetes.container.name".to_owned(), "a".to_owned());
        let created_at = 1_700_000_000_000_000_000 + i64::from(attempt) * 1_000_000_000;
        let status = cri::ContainerStatus {
            id: id.to_owned(),
            metadata: Some(cri::ContainerMetadata { name: "a".to_owned(), attempt }),
            state: cri::ContainerState::ContainerRunning as i32,
            created_at,
            started_at: created_at,
            labels,
            ..Default::default()
        };
        self.containers.push((sandbox, status));
        &mut self.containers.last_mut().unwrap().1
    }

    pub(crate) fn container_mut(&mut self, id: &str) -> &mut cri::ContainerStatus {
        self.containers.iter_mut().map(|(_, status)| status).find(|status| status.id == id).unwrap()
    }

    pub(crate) fn end_container(&mut self, id: &str, code: i32, reason: &str) {
        let container = self.container_mut(id);
        container.state = cri::ContainerState::ContainerExited as i32;
        container.finished_at = EXITED_AT * 1_000_000_000;
        container.exit_code = code;
        container.reason = reason.to_owned();
    }

    pub(crate) fn remove_pod(&mut self, uid: &str) {
        self.sandboxes.retain(|sandbox| sandbox.labels["io.kubernetes.pod.uid"] != uid);
        self.containers.retain(|(_, container)| container.labels["io.kubernetes.pod.uid"] != uid);
    }

    /// Sends containerd's event for the exit of the process `id` in a container.
    pub(crate) fn send_exit(&mut self, container: &str, id: &str, code: u32) {
        let exit = TaskExit {
            container_id: container.to_owned(),
            id: id.to_owned(),
            exit_status: code,
            exited_at: Some(prost_types::Timestamp { seconds: EXITED_AT, nanos: 0 }),
            ..Default::default()
        };
        self.send_native("/tasks/exit", "containerd.events.TaskExit", exit.encode_to_vec());
    }

    /// Sends containerd's event for a changed container.
    pub(crate) fn send_update(&mut self, container: &str) {
        // The encoded event: tag and length of field 1, and the ID.
        let id = [&[0x0a, u8::try_from(container.len()).unwrap()], container.as_bytes()].concat();
        self.send_native("/containers/update", "containerd.events.ContainerUpdate", id);
    }

    fn send_native(&mut self, topic: &str, name: &str, value: Vec<u8>) {
        let envelope = events::Envelope {
            namespace: "k8s.io".to_owned(),
            topic: topic.to_owned(),
            event: Some(prost_types::Any { type_url: name.to_owned(), value }),
            ..Default::default()
        };
        self.native_subscribers.retain(|subscriber| subscriber.try_send(Ok(envelope.clone())).is_ok());
    }

    /// Sends CRI's event for a stopped container.
    pub(crate) fn send_stopped(&mut self, container: &str) {
        let event = cri::ContainerEventResponse {
            container_id: container.to_owned(),
            container_event_type: cri::ContainerEventType::ContainerStoppedEvent as i32,
            ..Default::default()
        };
        self.cri_subscribers.retain(|subscriber| subscriber.try_send(Ok(event.clone())).is_ok());
    }

    pub(crate) fn has_native_subscriber(&self) -> bool {
        self.native_subscribers.iter().any(|subscriber| !subscriber.is_closed())
    }

    pub(crate) fn has_cri_subscriber(&self) -> bool {
        self.cri_subscribers.iter().any(|subscriber| !subscriber.is_closed())
    }
}

fn labels(uid: &str, name: &str) -> BTreeMap<String, String> {
    [("uid", uid), ("name", name), ("namespace", "default")]
        .map(|(key, value)| (format!("io.kubernetes.pod.{key}"), value.to_owned()))
        .into()
}

/// The running server. Dropping it breaks all connections, like a crash. The state stays.
pub(crate) struct FakeRuntime {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    socket: PathBuf,
}

impl FakeRuntime {
    /// Serves `state` on a socket.
    pub(crate) fn start(socket: &Path, state: &Arc<Mutex<FakeState>>) -> Self {
        let _ = std::fs::remove_file(socket);
        let (stop, stopped) = oneshot::channel();
        let service = FakeRuntimeService(state.clone());
        let listener = std::os::unix::net::UnixListener::bind(socket).unwrap();
        listener.set_nonblocking(true).unwrap();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let incoming = UnixListenerStream::new(tokio::net::UnixListener::from_std(listener).unwrap());
                // Larger than any test needs, so that only the limit of the client counts.
                let max_bytes = 64 << 20;
                let server = tonic::transport::Server::builder()
                    .add_service(
                        RuntimeServiceServer::new(service.clone()).max_encoding_message_size(max_bytes),
                    )
                    .add_service(EventsServer::new(service))
                    .serve_with_incoming(incoming);
                tokio::select! {
                    served = server => served.unwrap(),
                    _ = stopped => {}
                }
            });
            runtime.shutdown_background();
        });
        Self { stop: Some(stop), thread: Some(thread), socket: socket.to_owned() }
    }
}

impl Drop for FakeRuntime {
    fn drop(&mut self) {
        drop(self.stop.take());
        self.thread.take().unwrap().join().unwrap();
        let _ = std::fs::remove_file(&self.socket);
    }
}
