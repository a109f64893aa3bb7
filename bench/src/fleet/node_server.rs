//! The pods-api of a simulated node. The API server is its only source.

use std::net::SocketAddr;

use tempfile::TempDir;

use super::control_plane::{DAEMON_PODS, FleetNode};
use crate::cgroup::ServerCgroups;
use crate::launch::{self, RunningServer};
use crate::load::TlsEndpoint;
use crate::report::PODS_API;
use crate::setup::ExperimentSetup;

const PORT: u16 = 10270;

/// A running pods-api with the default limits. Dropping it ends the process and removes its files.
pub(super) struct NodeServer {
    pub(super) endpoint: TlsEndpoint,
    _process: RunningServer,
    _directory: TempDir,
}

impl NodeServer {
    /// Starts the server, and waits until agents can read the pods of the node.
    pub(super) fn start(
        api_server: &TlsEndpoint,
        node: &FleetNode,
        setup: &ExperimentSetup,
    ) -> anyhow::Result<Self> {
        setup.check_for_signal()?;
        let directory = TempDir::with_prefix(format!("pods-bench-{}-", std::process::id()))?;
        let [socket, kubernetes_socket, kubeconfig, state] =
            ["pods.sock", "kubernetes.sock", "kubeconfig", "state"].map(|name| directory.path().join(name));
        api_server.write_kubeconfig(&kubeconfig, &node.tokens.pods_api)?;
        let address = SocketAddr::new(node.address, PORT);

        let mut command = launch::command(setup.pods_api()?, None);
        command.args(["serve", "--sources=apiserver", "--cri-socket=none", "--ebpf=off"]);
        command.args(["--node-name", &node.name, "--kubernetes-listen", &address.to_string()]);
        command.arg("--socket").arg(&socket).arg("--kubernetes-socket").arg(kubernetes_socket);
        command.arg("--kubeconfig").arg(kubeconfig).arg("--state-dir").arg(&state);
        let mut process = RunningServer::spawn(PODS_API, command, socket, ServerCgroups::default())?;
        process.wait_for_pods(node.pods.len() + usize::from(DAEMON_PODS))?;
        let endpoint = process.wait_until(|_| {
            std::net::TcpStream::connect(address)?;
            TlsEndpoint::new(address, state.join("serviceaccount/ca.crt"))
        })?;
        Ok(Self { endpoint, _process: process, _directory: directory })
    }
}
