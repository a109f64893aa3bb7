//! The paths, addresses and intervals of the server that the client commands have to know, too.

use std::time::Duration;

/// The default path of the server's own socket.
pub const DEFAULT_SOCKET: &str = "/run/pods-api/pods-api.sock";

/// The path at which a kubelet serves the Pods API. Kubernetes documents it for clients.
pub const KUBELET_SOCKET: &str = "/var/lib/kubelet/pods-api/pods-api.sock";

/// The default path of the socket of the Kubernetes API.
pub const DEFAULT_KUBERNETES_SOCKET: &str = "/run/pods-api/kubernetes.sock";

/// The default address of the admin listener.
pub const DEFAULT_ADMIN: &str = "127.0.0.1:9477";

/// The default address of the standby's admin listener.
pub const DEFAULT_STANDBY_ADMIN: &str = "127.0.0.1:9478";

/// The default directory for saved pods.
pub const DEFAULT_STATE_DIRECTORY: &str = "/var/lib/pods-api";

/// How often the server scans all manifests, in case that it missed an event.
pub const DEFAULT_RESCAN: Duration = Duration::from_secs(20);

/// How long a pod stays after its manifest became invalid.
pub const DEFAULT_RETENTION: Duration = Duration::from_secs(20);

/// The name of the kubeconfig files that the server writes, in its state directory and for agents.
pub const KUBECONFIG: &str = "kubeconfig";
