//! Errors of invalid flags.

use std::path::PathBuf;

use pods_api_core::defaults::{
    DEFAULT_KUBERNETES_SOCKET, DEFAULT_SOCKET, DEFAULT_STATE_DIRECTORY, KUBELET_SOCKET,
};

/// Why the configuration is invalid. Each message names the flag, the value and a valid example.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// `--check` has found this many invalid entries.
    #[error("--accounts-dir: invalid entries: {0}; the server would start, but deny their agents")]
    InvalidEntries(usize),
    #[error("--socket {0}: not the path of a file in a directory; give one like {DEFAULT_SOCKET}")]
    Socket(PathBuf),
    #[error("--kubelet-socket {0}: give auto, off, or an absolute path like {KUBELET_SOCKET}")]
    KubeletSocket(PathBuf),
    #[error("--kubernetes-socket {0}: give off, or a path of its own like {DEFAULT_KUBERNETES_SOCKET}")]
    KubernetesSocket(PathBuf),
    /// The Kubernetes API is served at TCP addresses only in addition to its socket.
    #[error(
        "{flag}: the Kubernetes API has no socket; add --kubernetes-socket with a path like \
         {DEFAULT_KUBERNETES_SOCKET}{}", if *.needs_state_directory { ", and --state-dir with a directory" } else { "" }
    )]
    KubernetesAddress { flag: &'static str, needs_state_directory: bool },
    #[error(
        "--kubernetes-listen: the server needs a directory for its certificate authority; add --state-dir with a \
         directory that no other server uses, like {DEFAULT_STATE_DIRECTORY}-2"
    )]
    NoStateDirectory,
    #[error(
        "--tls-ca {0}: the Kubernetes API is not served over TLS; add --kubernetes-listen with an address of this \
         node, like 10.0.0.7:10270"
    )]
    TlsAuthority(PathBuf),
    #[error(
        "--admin {0}: not an address and port; give one like 127.0.0.1:9477, 0.0.0.0:9477 for all addresses, or none"
    )]
    Admin(String),
    #[error(
        "--cri-socket {0:?}: not a UNIX socket; give one like /run/containerd/containerd.sock, or auto, or none"
    )]
    CriSocket(String),
    #[error("{flag} {name}: not one of the available sources: {available}")]
    Source { flag: &'static str, name: String, available: String },
    #[error(
        "--sources cri: the runtime provides only the state of containers; add apiserver, upstream or manifest"
    )]
    OnlyRuntime,
    #[error("--socket-group: its members cannot connect with --socket-mode {0:04o}; use --socket-mode 0660")]
    GroupMode(u32),
    #[error(
        "--socket-group: the server needs the capability CHOWN; in a container, add it to the securityContext"
    )]
    GroupCapability,
    #[error("--log {filter}: {reason}; give one like info or warn,pods_api::source=debug")]
    Log { filter: String, reason: String },
}
