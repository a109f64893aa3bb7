//! A real API server with simulated nodes: Node objects with running pods, but without kubelets.
//!
//! The controllers, the scheduler and the kubelet of the [`TestNode`] are stopped. They would evict these
//! pods, and their requests would add to the load.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd as _;

use anyhow::Context as _;
use pods_api_testnode::{Component, TestNode};
use pods_api_wire::testing::plausible_json;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::load::{API_SERVER, ApiConnection, ClientKind, TlsEndpoint};
use crate::setup::ExperimentSetup;

const OBJECTS: &str = include_str!("objects.yaml");
/// The pods of a node that belong to pods-api and the agents.
pub(super) const DAEMON_PODS: u16 = 4;
/// The nodes that are created at the same time.
const CONCURRENT_NODES: usize = 4;

/// The API server and its nodes. Dropping it removes everything.
pub(super) struct ControlPlane {
    pub(super) endpoint: TlsEndpoint,
    /// The process of the API server.
    pub(super) pid: u32,
    pub(super) nodes: Vec<FleetNode>,
    administrator_token: String,
    _test_node: TestNode,
}

/// A simulated node.
pub(super) struct FleetNode {
    pub(super) name: String,
    /// A loopback address of its own.
    pub(super) address: IpAddr,
    /// Its pods as `NAMESPACE/NAME`, except those of pods-api and the agents.
    pub(super) pods: Vec<String>,
    pub(super) tokens: PodTokens,
}

/// Tokens that the API server has bound to pods of one node.
pub(super) struct PodTokens {
    pub(super) pods_api: String,
    pub(super) fluentd: String,
    pub(super) vector: String,
    pub(super) collector: String,
}

impl ControlPlane {
    /// Starts the API server, and creates nodes with this number of pods each. The calling thread and its
    /// later child processes stay in the network namespace of the API server.
    pub(super) async fn start(nodes: u16, pods: u16, setup: &ExperimentSetup) -> anyhow::Result<Self> {
        setup.step("starting the API server")?;
        let mut test_node = TestNode::start()?;
        for component in [Component::Kubelet, Component::Scheduler, Component::ControllerManager] {
            test_node.stop_component(component);
        }
        let objects = tempfile::NamedTempFile::with_prefix("pods-bench-")?;
        std::fs::write(&objects, OBJECTS)?;
        test_node.kubectl(&["create", "--filename", &objects.path().to_string_lossy()])?;
        let token =
            test_node.kubectl(&["create", "token", "bench", "--namespace=agents", "--duration=24h"])?;

        let pid = test_node.pid(Component::ApiServer).context("the API server does not run")?;
        let pid = pid.as_raw_nonzero().get().unsigned_abs();
        let network = File::open(format!("/proc/{pid}/ns/net"))?;
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .context("entering the network of the API server")?;
        let mut control_plane = Self {
            endpoint: TlsEndpoint::new(API_SERVER, test_node.path("/etc/kubernetes/pki/ca.crt"))?,
            pid,
            nodes: Vec::new(),
            administrator_token: token.trim().to_owned(),
            _test_node: test_node,
        };

        setup.step(&format!("creating {} pods", u32::from(nodes) * u32::from(pods)))?;
        for numbers in (0..nodes).collect::<Vec<_>>().chunks(CONCURRENT_NODES) {
            setup.check_for_signal()?;
            let mut creating = JoinSet::new();
            for number in numbers {
                creating.spawn(create_node(control_plane.administrator().await?, *number, pods));
            }
            for node in creating.join_all().await {
                control_plane.nodes.push(node?);
            }
        }
        Ok(control_plane)
    }

    /// Opens a connection with all rights.
    pub(super) async fn administrator(&self) -> anyhow::Result<ApiConnection> {
        self.endpoint.connect(ClientKind::Json, &self.administrator_token).await
    }

    /// Makes the API server collect its garbage. A collection costs more than the watches of several seconds,
    /// so each measurement must begin equally far from the next one.
    pub(super) async fn collect_garbage(&self) -> anyhow::Result<()> {
        self.administrator().await?.get("/debug/pprof/heap?gc=1").await?;
        Ok(())
    }
}

async fn create_node(mut api: ApiConnection, number: u16, pods: u16) -> anyhow::Result<FleetNode> {
    let name = format!("simulated-{number}");
    let address =
        IpAddr::from(Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + u32::from(number)));
    let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
    api.create("/api/v1/nodes", &json!({"metadata": {"name": name}, "status": status})).await?;

    let mut seeds = u64::from(number) * u64::from(pods)..;
    let mut next_pod = || running_pod(seeds.next().expect("the range has no end"), &name, address);
    let tokens = PodTokens {
        pods_api: create_daemon(&mut api, next_pod(), "pods-api").await?,
        fluentd: create_daemon(&mut api, next_pod(), "fluentd").await?,
        vector: create_daemon(&mut api, next_pod(), "vector").await?,
        collector: create_daemon(&mut api, next_pod(), "collector").await?,
    };
    let mut names = Vec::new();
    for _ in DAEMON_PODS..pods {
        names.push(create_pod(&mut api, &next_pod()).await?);
    }
    Ok(FleetNode { name, address, pods: names, tokens })
}

fn running_pod(seed: u64, node: &str, address: IpAddr) -> Value {
    let mut pod = plausible_json(seed, 1);
    let metadata = pod["metadata"].as_object_mut().expect("a pod has metadata");
    metadata.retain(|name, _| !["uid", "resourceVersion", "creationTimestamp"].contains(&name.as_str()));
    pod["spec"]["nodeName"] = node.into();
    pod["status"]["message"] = super::changes::message(0).into();
    pod["status"]["hostIP"] = json!(address);
    pod["status"]["hostIPs"] = json!([{"ip": address}]);
    pod
}

/// Creates a pod, and sets its status as a kubelet does. Returns `NAMESPACE/NAME`.
async fn create_pod(api: &mut ApiConnection, pod: &Value) -> anyhow::Result<String> {
    let [namespace, name] =
        ["namespace", "name"].map(|key| pod["metadata"][key].as_str().unwrap_or_default());
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    api.create(&pods, pod).await?;
    let status = format!("{pods}/{name}/status");
    api.patch(&status, &json!({"status": pod["status"]})).await?;
    Ok(format!("{namespace}/{name}"))
}

/// Creates the pod of an agent or of pods-api, and returns its token.
async fn create_daemon(api: &mut ApiConnection, mut pod: Value, account: &str) -> anyhow::Result<String> {
    pod["metadata"]["namespace"] = "agents".into();
    if account != "pods-api" {
        pod["metadata"]["labels"]["pods-api/view"] = "node".into();
    }
    pod["spec"]["serviceAccountName"] = account.into();
    pod["spec"]["serviceAccount"] = account.into();
    create_pod(api, &pod).await?;
    let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod["metadata"]["name"]});
    let request = json!({"spec": {"expirationSeconds": 3607, "boundObjectRef": bound}});
    let path = format!("/api/v1/namespaces/agents/serviceaccounts/{account}/token");
    let answer = api.create(&path, &request).await?;
    Ok(answer["status"]["token"].as_str().context("the API server sent no token")?.to_owned())
}
