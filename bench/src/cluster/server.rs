//! Starts a pods-api on the node that has everything that the default one has, but at paths of its own.

use pods_api_testnode::TestNode;

use super::KUBELET_SOCKET;
use crate::cgroup::ServerCgroups;
use crate::launch::RunningServer;
use crate::setup::ExperimentSetup;

/// The argument for a server that does not use the kubelet's Pods API.
pub(super) const WITHOUT_KUBELET: &str = "--sources=apiserver,manifest,cri";
/// The name of a server that is shown an old version of Linux, so that it copies its lists.
pub(super) const COPYING: &str = "copying";

/// Starts the server with this name and additional arguments. Does not wait until it is ready.
pub(super) fn start(
    node: &TestNode,
    name: &'static str,
    arguments: &[&str],
    setup: &ExperimentSetup,
) -> anyhow::Result<RunningServer> {
    std::fs::create_dir_all(node.path(format!("/run/pods-api/{name}")))?;
    let mut command = node.command("env")?;
    command.args(if name == COPYING { &["setarch", "--uname-2.6"][..] } else { &[] }).arg(setup.pods_api()?);
    command.args(["serve", "--seccomp", "--admin=127.0.0.1:0", "--kubelet-socket", KUBELET_SOCKET]);
    command.args(["--socket", &socket(name), "--kubernetes-socket", &kubernetes_socket(name)]);
    command.args(["--state-dir", &state_directory(name)]).args(arguments);
    RunningServer::spawn(name, command, node.path(socket(name)), ServerCgroups::default())
}

pub(super) fn socket(server: &str) -> String {
    format!("/run/pods-api/{server}/pods-api.sock")
}

pub(super) fn kubernetes_socket(server: &str) -> String {
    format!("/run/pods-api/{server}/kubernetes.sock")
}

pub(super) fn state_directory(server: &str) -> String {
    format!("/var/lib/pods-api/{server}")
}
