//! The whole server with a kubelet and a runtime that send what it cannot take as it is.

use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use pods_api_proto::v1alpha1::pods_server::{Pods, PodsServer};
use pods_api_proto::v1alpha1::{
    EventType, GetPodRequest, GetPodResponse, ListPodsRequest, ListPodsResponse, WatchPodsEvent,
    WatchPodsRequest,
};
use serde_json::json;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

use super::fake::{FakeRuntime, FakeState};
use crate::harness::{Server, Setup, TIMEOUT, binary, eventually, succeed};

/// A kubelet whose pods do not change.
struct Kubelet(Vec<Bytes>);

#[tonic::async_trait]
impl Pods for Kubelet {
    type WatchPodsStream = BoxStream<WatchPodsEvent>;

    async fn watch_pods(
        &self,
        _: Request<WatchPodsRequest>,
    ) -> Result<Response<Self::WatchPodsStream>, Status> {
        let added = self.0.iter().map(|pod| (EventType::Added, pod.clone()));
        let events: Vec<_> = added
            .chain([(EventType::InitialSyncComplete, Bytes::new())])
            .map(|(kind, pod)| Ok(WatchPodsEvent { r#type: kind.into(), pod, ..WatchPodsEvent::default() }))
            .collect();
        Ok(Response::new(Box::pin(tokio_stream::iter(events).chain(tokio_stream::pending()))))
    }

    async fn list_pods(&self, _: Request<ListPodsRequest>) -> Result<Response<ListPodsResponse>, Status> {
        Ok(Response::new(ListPodsResponse { pods: self.0.clone() }))
    }

    async fn get_pod(&self, _: Request<GetPodRequest>) -> Result<Response<GetPodResponse>, Status> {
        Err(Status::unimplemented("no test calls it"))
    }
}

/// A server with its kubelet and its runtime.
struct FakeNode {
    server: Server,
    state: Arc<Mutex<FakeState>>,
    _runtime: FakeRuntime,
    _kubelet: tokio::runtime::Runtime,
}

impl FakeNode {
    fn start(directory: &Path, pods: Vec<Bytes>, prepare: impl FnOnce(&mut FakeState)) -> Self {
        let (kubelet_socket, cri_socket) = (directory.join("kubelet.sock"), directory.join("cri.sock"));
        let kubelet =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = kubelet.block_on(async { tokio::net::UnixListener::bind(&kubelet_socket).unwrap() });
        let service = tonic::transport::Server::builder().add_service(PodsServer::new(Kubelet(pods)));
        kubelet.spawn(service.serve_with_incoming(UnixListenerStream::new(listener)));
        let mut state = FakeState::default();
        state.name = "containerd".to_owned();
        prepare(&mut state);
        let state = Arc::new(Mutex::new(state));
        let runtime = FakeRuntime::start(&cri_socket, &state);
        let server = Setup::new()
            .arguments(&["--sources=upstream,cri", "--require=upstream,cri"])
            .argument(&format!("--kubelet-socket={}", kubelet_socket.display()))
            .argument(&format!("--cri-socket={}", cri_socket.display()))
            .start();
        Self { server, state, _runtime: runtime, _kubelet: kubelet }
    }

    /// READY, STATUS and RESTARTS of the only pod.
    fn row(&self) -> String {
        columns(&succeed(&mut self.server.client_command(&["get", "pods", "--no-headers"])))
    }

    fn doctor(&self) -> String {
        String::from_utf8(self.server.client_of_admin(&["doctor"]).stdout).unwrap()
    }
}

fn columns(row: &str) -> String {
    row.split_whitespace().skip(1).take(3).collect::<Vec<_>>().join(" ")
}

/// A pod that has crashed once, and whose readiness probe succeeds. Each `~` in the message of the crash
/// becomes a byte that is not UTF-8.
fn ready_pod(message: &str) -> Bytes {
    let pod = json!({
        "metadata": {"name": "app", "namespace": "default", "uid": "p"},
        "spec": {"containers": [{"name": "a", "readinessProbe": {"exec": {"command": ["true"]}}}]},
        "status": {"phase": "Running", "startTime": "2023-01-02T03:04:05Z", "containerStatuses": [{
            "name": "a", "containerID": "containerd://a1", "ready": true, "started": true, "restartCount": 1,
            "state": {"running": {}},
            "lastState": {"terminated": {"exitCode": 1, "containerID": "containerd://a0", "message": message}},
        }]},
    });
    let tree = pods_api_wire::parse_json(pod.to_string().as_bytes()).unwrap();
    let mut pod = pods_api_wire::encode_pod(&tree).unwrap().to_vec();
    let start = memchr::memmem::find(&pod, message.as_bytes()).unwrap();
    pod[start..start + message.len()].iter_mut().filter(|byte| **byte == b'~').for_each(|byte| *byte = 0xaa);
    pod.into()
}

fn run_pod(state: &mut FakeState) {
    state.add_pod("p", "a0");
    state.end_container("a0", 1, "Error");
    state.add_container("a1");
}

#[test]
fn message_that_is_cut_within_a_letter_spoils_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let node = FakeNode::start(directory.path(), vec![ready_pod("~~語 failed")], run_pod);
    assert_eq!(node.row(), "1/1 Running 1");
    let json = succeed(&mut node.server.client_command(&["get", "pods", "-o", "json"]));
    assert!(json.contains("\"\u{fffd}\u{fffd}語 failed\""), "{json}");
    let mut from_kubelet = binary();
    from_kubelet.args(["get", "pods", "--no-headers", "--socket"]).arg(directory.path().join("kubelet.sock"));
    assert_eq!(columns(&succeed(&mut from_kubelet)), "1/1 Running 1");
}

#[test]
fn pod_that_cannot_be_decoded_is_counted_and_shown() {
    let directory = tempfile::tempdir().unwrap();
    // The UID `bad`, and a number in place of the spec.
    let damaged = Bytes::from_static(b"\x0a\x05\x2a\x03bad\x10\x01");
    let node = FakeNode::start(directory.path(), vec![damaged, ready_pod("failed")], run_pod);
    assert_eq!(node.row(), "1/1 Running 1");
    eventually("doctor to name the pod", TIMEOUT, || {
        let text = node.doctor();
        let parts = ["degraded  decoding", "from the kubelet", "\"bad\"", "Pod.spec is a varint"];
        parts.iter().all(|part| text.contains(part)).then_some(())
    });
    assert!(node.server.metric("pods_api_pods_rejected_total").unwrap() >= 1.0);
}

#[test]
fn server_in_a_pod_names_the_charts_value_for_a_missing_runtime() {
    let setup = Setup::new().within(&["env", "KUBERNETES_SERVICE_HOST=127.0.0.1"]);
    let server = setup.argument("--cri-socket=/nonexistent/cri.sock").listen();
    server.wait_for_report("the chart's runtime.socket, such as /run/cri-dockerd.sock");
}

#[test]
fn runtime_without_the_kubelets_pods_changes_no_status_and_is_shown() {
    let directory = tempfile::tempdir().unwrap();
    let node = FakeNode::start(directory.path(), vec![ready_pod("failed")], |_| {});
    assert_eq!(node.row(), "1/1 Running 1");
    let text = node.doctor();
    for part in ["degraded  source/cri", "0 pods at", "cri.sock", "--cri-socket"] {
        assert!(text.contains(part), "{text}");
    }
    run_pod(&mut node.state.lock().unwrap());
    node.server.wait_for_report("source/cri ok");
    assert_eq!(node.row(), "1/1 Running 1");
}

#[test]
fn pod_whose_reads_time_out_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let node = FakeNode::start(directory.path(), vec![ready_pod("failed")], |state| {
        run_pod(state);
        state.set_fault("ContainerStatus", crate::support::runtime::fake::Fault::Hang);
    });
    node.server.wait_for_report("its reads at the runtime have timed out");
    let text = node.doctor();
    assert!(text.contains("degraded  source/cri") && text.contains("\n    default/"), "{text}");
    node.state.lock().unwrap().clear_faults();
    eventually("the recovery", 3 * TIMEOUT, || (!node.doctor().contains("have timed out")).then_some(()));
}
