//! The server with a real containerd, and a watch that records its events.

mod away;
mod images;
mod kernel_exits;
mod lifecycle;
mod starts;
mod subscribers;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, GetPodRequest, WatchPodsRequest};
use prost::Message as _;

use crate::harness::{Server, Setup, TIMEOUT, eventually};
use crate::support::runtime::describe;
use crate::support::runtime::node::{self, ContainerOptions, IMAGE, Node, SandboxOptions};

const FOREVER: &[&str] = &["/bin/sh", "-c", "while :; do sleep 1000; done"];
const WAITING: &str = "Pending a:waiting(ContainerCreating) r0";

/// The server, a watch of its pods, and the containerd that it follows.
struct ContainerdFixture {
    server: Server,
    watch: Watch,
    node: Node,
}

impl ContainerdFixture {
    fn new() -> Self {
        let node = Node::start();
        let setup = Setup::new().argument("--rate-limit-qps=1000000").argument("--rate-limit-burst=1000000");
        Self::with_node(node, setup)
    }

    /// Starts the server and the watch. Waits until the server receives the events of the node's containerd.
    fn with_node(node: Node, setup: Setup) -> Self {
        let server = on_node(setup, &node).start();
        let watch = Watch::start(&server);
        eventually("the event stream", TIMEOUT, || {
            server.http("/readyz?verbose").1.contains("events: containerd").then_some(())
        });
        Self { server, watch, node }
    }

    /// Writes the manifest of a pod with this UID.
    fn write_pod(&self, uid: &str, spec: &str) {
        let text =
            format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {uid}, uid: {uid}}}\nspec: {{{spec}}}\n");
        self.server.write_manifest(&format!("{uid}.yaml"), &text);
        self.watch.wait_for(uid, |text| text.starts_with("Pending"));
    }

    /// Starts a pod with the container `a`, which runs `command`. Returns the IDs of the sandbox and the
    /// container.
    fn run_pod(&mut self, uid: &str, policy: &str, command: &[&str]) -> (String, String) {
        self.write_pod(uid, &format!("restartPolicy: {policy}, containers: [{{name: a, image: '{IMAGE}'}}]"));
        let sandbox = self.node.run_sandbox(uid, &format!("{uid}-node-1"), 0, SandboxOptions::default());
        let container = self.node.run_container(&sandbox, &ContainerOptions::new("a", command));
        (sandbox, container)
    }

    /// Calls GetPod.
    fn get_pod(&self, uid: &str) -> Result<Bytes, tonic::Status> {
        node::executor().block_on(async {
            let mut client = PodsClient::new(node::connect(&self.server.socket()).await.unwrap());
            let response = client.get_pod(GetPodRequest { pod_uid: uid.to_owned() }).await?;
            Ok(response.into_inner().pod)
        })
    }

    fn served_pod(&self, uid: &str) -> v1::Pod {
        v1::Pod::decode(self.get_pod(uid).unwrap()).unwrap()
    }

    /// The status of the served pod, or the code of the error.
    fn served_status(&self, uid: &str) -> String {
        self.get_pod(uid).map_or_else(|error| format!("{:?}", error.code()), |pod| describe(&pod))
    }

    fn has_ready_sandbox(&self, uid: &str) -> bool {
        let status = self.served_pod(uid).status.unwrap();
        let kind = "PodReadyToStartContainers";
        status.conditions.iter().any(|condition| condition.r#type() == kind && condition.status() == "True")
    }

    fn pod_ips(&self, uid: &str) -> Vec<String> {
        let status = self.served_pod(uid).status.unwrap_or_default();
        status.pod_i_ps.iter().map(|pod| pod.ip().to_owned()).collect()
    }

    /// Waits until GetPod and the watch show this status. Replaces `$a` in it with the ID that `ids` has for
    /// `a`.
    #[track_caller]
    fn wait_for(&self, uid: &str, expected: &str, ids: &[(&str, &str)]) {
        let expected = with_ids(expected, ids);
        let start = Instant::now();
        loop {
            let shown = self.served_status(uid);
            if shown == expected {
                break;
            }
            assert!(start.elapsed() < TIMEOUT, "{uid} is shown as\n{shown}\nmust become\n{expected}");
            std::thread::sleep(Duration::from_millis(5));
        }
        self.watch.wait_for(uid, |text| text == expected);
    }

    /// Checks which states the watch has shown. Consecutive states that differ only in the phase count as the
    /// last of them, because an exit changes the phase only with the next read of the runtime. Ignores the
    /// moment between the creation and the start of a restarted container.
    fn assert_events(&self, uid: &str, expected: &[&str], ids: &[(&str, &str)]) {
        let is_restarting = |text: &String| text.contains("waiting()") && text.contains(" last=");
        let mut seen = self.watch.history(uid);
        seen.retain(|text| !is_restarting(text));
        seen.reverse();
        seen.dedup_by_key(|text| text.split_once(' ').map(|(_, containers)| containers.to_owned()));
        seen.reverse();
        let expected: Vec<_> = expected.iter().map(|text| with_ids(text, ids)).collect();
        assert_eq!(seen, expected, "{uid}; in full: {:#?}", self.watch.history(uid));
    }
}

/// Makes a server use the containerd of a node, and ignore the cgroups of other nodes.
fn on_node(setup: Setup, node: &Node) -> Setup {
    setup
        .argument(&format!("--cri-socket={}", node.socket().display()))
        .argument(&format!("--cgroup-root={}", node.cgroup_root().display()))
}

fn with_ids(text: &str, ids: &[(&str, &str)]) -> String {
    ids.iter().fold(text.to_owned(), |text, (name, id)| text.replace(&format!("${name}"), id))
}

/// Records the events of each pod. Ends with the server.
#[derive(Clone)]
struct Watch(Arc<Mutex<HashMap<String, Vec<String>>>>);

impl Watch {
    fn start(server: &Server) -> Self {
        let seen = Arc::new(Mutex::new(HashMap::<String, Vec<String>>::new()));
        let (socket, into) = (server.socket(), seen.clone());
        std::thread::spawn(move || {
            node::executor().block_on(async {
                let mut client = PodsClient::new(node::connect(&socket).await.unwrap());
                let mut stream = client.watch_pods(WatchPodsRequest::default()).await.unwrap().into_inner();
                while let Ok(Some(event)) = stream.message().await {
                    let Ok(pod) = v1::Pod::decode(event.pod.clone()) else { continue };
                    let uid = pod.metadata.unwrap_or_default().uid.unwrap_or_default();
                    let text = match event.r#type() {
                        EventType::Deleted => "deleted".to_owned(),
                        _ => describe(&event.pod),
                    };
                    into.lock().unwrap().entry(uid).or_default().push(text);
                }
            });
        });
        Self(seen)
    }

    fn history(&self, uid: &str) -> Vec<String> {
        self.0.lock().unwrap().get(uid).cloned().unwrap_or_default()
    }

    #[track_caller]
    fn wait_for(&self, uid: &str, matches: impl Fn(&str) -> bool) {
        let start = Instant::now();
        while !self.history(uid).last().is_some_and(|text| matches(text)) {
            assert!(start.elapsed() < TIMEOUT, "{uid}: the watch saw {:#?}", self.history(uid));
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
