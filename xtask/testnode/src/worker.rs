//! A second node in the cluster of a [`TestNode`], with its own namespaces, containerd and kubelet.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use crate::configuration::POD_SUBNET;
use crate::error::succeed;
use crate::namespaces::{self, NODE_ADDRESS};
use crate::{Component, NodeError, Options, TestNode, credentials, programs};

/// The name of the second node.
pub const WORKER_NAME: &str = "node-2";

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const SUBNET: &str = "10.246.0.0/16";

impl TestNode {
    /// Starts a second node, and waits until it can run pods. A cluster can have one. It is in a container if
    /// the first one is.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_worker(&self) -> Result<Self, NodeError> {
        let options =
            Options { is_in_container: namespaces::is_in_container(self.slot), ..Options::default() };
        let containerd = programs::containerd_directory(programs::CONTAINERD_SUITE);
        let mut worker = Self::start_containerd_with(Some(&containerd), options)?;
        worker.name = WORKER_NAME;
        worker.new_address = Some(ADDRESS);
        let network = worker.path("/etc/cni/net.d/10-pods.conflist");
        fs::read_to_string(&network)
            .and_then(|text| fs::write(&network, text.replace(POD_SUBNET, SUBNET)))
            .map_err(NodeError::at("changing", &network))?;
        let keeper =
            |slot| namespaces::find(slot).map(|pid| pid.as_raw_nonzero()).ok_or(NodeError::NotRunning);
        let link = format!(
            "link add worker0 netns {} type veth peer name eth0 netns {}",
            keeper(self.slot)?,
            keeper(worker.slot)?
        );
        succeed(Command::new("ip").args(link.split(' ')))?;
        let there = format!(
            "ip link delete node0; ip link set eth0 up; ip address add {ADDRESS}/24 dev eth0
             ip route add default via {NODE_ADDRESS}"
        );
        self.route_to_worker()?;
        succeed(worker.command("sh")?.args(["-ec", &there]))?;
        credentials::create_for_worker(&self.slot.state(), &worker.slot.state())?;
        worker.launch(Component::Kubelet)?;
        let is_ready = ["kubectl", "wait", "--for=condition=Ready", "node", WORKER_NAME];
        worker.wait_for(Component::Kubelet, "join the cluster", &is_ready)?;
        Ok(worker)
    }

    /// Prepares for a virtual machine as the second node, with the address 192.0.2.2 and the pods
    /// 10.246.0.0/16. Creates the tap device `worker0`, and writes the machine's credentials below
    /// `directory/root`.
    ///
    /// # Errors
    ///
    /// A command fails, or a file cannot be written.
    pub fn invite_machine(&self, directory: &Path) -> Result<(), NodeError> {
        succeed(self.command("ip")?.args(["tuntap", "add", "worker0", "mode", "tap"]))?;
        self.route_to_worker()?;
        for path in
            ["/etc/kubernetes", "/var/lib/kubelet"].map(|path| namespaces::outside(directory, path.as_ref()))
        {
            fs::create_dir_all(&path).map_err(NodeError::at("creating", &path))?;
        }
        credentials::create_for_worker(&self.slot.state(), directory)
    }

    fn route_to_worker(&self) -> Result<(), NodeError> {
        let script = format!(
            "ip link set worker0 up
             ip route add {ADDRESS} dev worker0 src {NODE_ADDRESS}; ip route add {SUBNET} via {ADDRESS}"
        );
        succeed(self.command("sh")?.args(["-ec", &script]))?;
        Ok(())
    }
}
