//! A second node in the cluster of a [`TestNode`], with its own namespaces, containerd and kubelet.

use std::fs;
use std::net::Ipv4Addr;

use crate::configuration::POD_SUBNET;
use crate::error::succeed;
use crate::namespaces::{self, NODE_ADDRESS};
use crate::{Component, NodeError, TestNode, credentials, programs};

/// The name of the second node.
pub const WORKER_NAME: &str = "node-2";

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const SUBNET: &str = "10.246.0.0/16";

impl TestNode {
    /// Starts a second node, and waits until it can run pods. A cluster can have one.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_worker(&self) -> Result<Self, NodeError> {
        let mut worker =
            Self::start_containerd(Some(&programs::containerd_directory(programs::CONTAINERD_SUITE)))?;
        (worker.name, worker.new_address) = (WORKER_NAME, Some(ADDRESS));
        let network = worker.path("/etc/cni/net.d/10-pods.conflist");
        fs::read_to_string(&network)
            .and_then(|text| fs::write(&network, text.replace(POD_SUBNET, SUBNET)))
            .map_err(NodeError::at("changing", &network))?;
        let keeper = namespaces::find(worker.slot).ok_or(NodeError::NotRunning)?.as_raw_nonzero();
        let here = format!(
            "ip link add worker0 type veth peer name eth0 netns {keeper}; ip link set worker0 up
             ip route add {ADDRESS} dev worker0 src {NODE_ADDRESS}; ip route add {SUBNET} via {ADDRESS}"
        );
        let there = format!(
            "ip link delete node0; ip link set eth0 up; ip address add {ADDRESS}/24 dev eth0
             ip route add default via {NODE_ADDRESS}"
        );
        succeed(self.command("sh")?.args(["-ec", &here]))?;
        succeed(worker.command("sh")?.args(["-ec", &there]))?;
        credentials::create_for_worker(&self.slot.state(), &worker.slot.state())?;
        worker.launch(Component::Kubelet)?;
        let is_ready = ["kubectl", "wait", "--for=condition=Ready", "node", WORKER_NAME];
        worker.wait_for(Component::Kubelet, "join the cluster", &is_ready)?;
        Ok(worker)
    }
}
