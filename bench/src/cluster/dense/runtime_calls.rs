//! Measures what pods-api adds to containerd at rest, as the number of its calls times the cost of each.
//! containerd's own work varies by more than that, so the difference between two periods would be noise.

use std::time::{Duration, Instant};

use pods_api_proto::runtime::v1::runtime_service_client::RuntimeServiceClient;
use pods_api_proto::runtime::v1::{
    ContainerStatusRequest, ListContainersRequest, ListPodSandboxRequest, PodSandboxStatusRequest,
};
use pods_api_testnode::{Component, TestNode};
use pods_bench::measure::Usage;
use tonic::transport::Endpoint;

use crate::cluster::pid;
use crate::launch::RunningServer;

const LISTS: u32 = 50;

/// The lists of all pods, and the reads of one pod, that a server has made.
pub(super) struct RuntimeCalls {
    at: Instant,
    counts: [f64; 2],
}

impl RuntimeCalls {
    pub(super) fn of(server: &RunningServer) -> anyhow::Result<Self> {
        let count = |call| server.metric(&format!("pods_api_runtime_{call}_total"));
        Ok(Self { at: Instant::now(), counts: [count("lists")?, count("reads")?] })
    }

    /// The share of a CPU that the calls since an earlier reading take, at these costs.
    pub(super) fn share_since(&self, earlier: &Self, costs: [Duration; 2]) -> f64 {
        let time = |call: usize| costs[call].mul_f64(self.counts[call] - earlier.counts[call]);
        (time(0) + time(1)).div_duration_f64(self.at - earlier.at)
    }
}

/// Makes the server's calls many times. Returns containerd's CPU time for a list, and for a read. Both
/// include its other work meanwhile, so they are upper limits.
pub(super) fn costs(node: &TestNode) -> anyhow::Result<[Duration; 2]> {
    let containerd = pid(node, Component::Containerd)?;
    let socket = format!("unix://{}", node.path("/run/containerd/containerd.sock").display());
    let since = |before| anyhow::Ok(Duration::from_nanos(Usage::of(containerd)?.since(&before).cpu_nanos));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let channel = Endpoint::from_shared(socket)?.timeout(Duration::from_secs(60)).connect().await?;
        let mut client = RuntimeServiceClient::new(channel).max_decoding_message_size(usize::MAX);
        let before = Usage::of(containerd)?;
        let mut containers = Vec::new();
        for _ in 0..LISTS {
            client.list_pod_sandbox(ListPodSandboxRequest::default()).await?;
            containers =
                client.list_containers(ListContainersRequest::default()).await?.into_inner().containers;
        }
        let list = since(before)? / LISTS;
        let before = Usage::of(containerd)?;
        // Each pod has one container.
        for container in &containers {
            let container_id = container.id.clone();
            let pod_sandbox_id = container.pod_sandbox_id.clone();
            client.container_status(ContainerStatusRequest { container_id, verbose: false }).await?;
            client.pod_sandbox_status(PodSandboxStatusRequest { pod_sandbox_id, verbose: false }).await?;
        }
        Ok([list, since(before)? / containers.len().max(1) as u32])
    })
}
