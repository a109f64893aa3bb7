//! The sockets of container runtimes, and the connection to one of them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;

use super::Channel;
use super::CriError;

/// The sockets of Kubernetes distributions come first, because a containerd at the usual path may belong to
/// Docker.
const DEFAULT_SOCKETS: [&str; 7] = [
    // k3s and RKE2
    "/run/k3s/containerd/containerd.sock",
    // k3s with `--docker`
    "/run/k3s/cri-dockerd/cri-dockerd.sock",
    "/run/k0s/containerd.sock",
    // MicroK8s
    "/var/snap/microk8s/common/run/containerd.sock",
    "/run/cri-dockerd.sock",
    "/run/containerd/containerd.sock",
    "/run/crio/crio.sock",
];

/// Returns the sockets of known runtimes, in the order in which they are tried.
pub fn default_sockets() -> Vec<PathBuf> {
    DEFAULT_SOCKETS.map(PathBuf::from).into()
}

/// Connects to a socket and completes the HTTP/2 handshake.
pub(super) async fn open_channel(socket: &Path, timeout: Duration) -> Result<Channel, CriError> {
    let stream = UnixStream::connect(socket)
        .await
        .map_err(|error| CriError::from_connect(socket.to_owned(), error))?;
    match tokio::time::timeout(timeout, Channel::open(stream)).await {
        Ok(channel) => {
            channel.map_err(|error| CriError::NoCri { socket: socket.to_owned(), reason: error.to_string() })
        }
        Err(_) => Err(CriError::Timeout { call: "the HTTP/2 handshake", timeout }),
    }
}
