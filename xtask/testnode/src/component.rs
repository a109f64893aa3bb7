//! The programs of the node, and their arguments.
//!
//! The paths are those of kubeadm. Settings that differ between nodes are in configuration files, so the
//! arguments are constant.

use std::fmt;
use std::str::FromStr;

use crate::namespaces::NODE_ADDRESS;

/// A program that runs on the node as long as the node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Component {
    /// The API server's store.
    Etcd,
    /// kube-apiserver, at `https://10.0.0.1`.
    ApiServer,
    /// kube-controller-manager, which creates the pods of deployments, jobs and so on.
    ControllerManager,
    /// kube-scheduler.
    Scheduler,
    /// The container runtime. Containers continue to run while it is stopped.
    Containerd,
    /// The container runtime of a node with [`crate::Runtime::Crio`].
    Crio,
    /// The kubelet.
    Kubelet,
    /// `pods-api serve`. Needs [`crate::TestNode::install`].
    PodsApi,
}

impl Component {
    /// Every component of a node with containerd.
    pub const ALL: [Self; 7] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Containerd,
        Self::Kubelet,
        Self::PodsApi,
    ];

    /// The name of its program.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Containerd => "containerd",
            Self::Crio => "crio",
            Self::Kubelet => "kubelet",
            Self::PodsApi => "pods-api",
        }
    }

    /// Whether a process with the name of this component and these arguments is the component. pods-api is
    /// also a client, and a user can start more servers, each with its own socket.
    pub(crate) fn has_arguments(self, arguments: &[&[u8]]) -> bool {
        let has_own_socket = || arguments.iter().any(|it| *it == b"--socket" || it.starts_with(b"--socket="));
        self != Self::PodsApi || (arguments.first() == Some(&&b"serve"[..]) && !has_own_socket())
    }

    pub(crate) fn arguments(self) -> Vec<String> {
        let arguments: &[&str] = match self {
            // The data need not survive a power failure.
            Self::Etcd => &["--data-dir=/var/lib/etcd", "--unsafe-no-fsync"],
            Self::ApiServer => &[
                "--secure-port=443",
                "--etcd-servers=http://127.0.0.1:2379",
                "--authorization-mode=Node,RBAC",
                "--enable-admission-plugins=NodeRestriction",
                "--allow-privileged",
                "--service-cluster-ip-range=10.0.0.0/24",
                // The service needs no endpoints, because its address is that of the API server.
                "--endpoint-reconciler-type=none",
                "--client-ca-file=/etc/kubernetes/pki/ca.crt",
                "--tls-cert-file=/etc/kubernetes/pki/apiserver.crt",
                "--tls-private-key-file=/etc/kubernetes/pki/apiserver.key",
                "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
                "--service-account-key-file=/etc/kubernetes/pki/sa.pub",
                "--service-account-signing-key-file=/etc/kubernetes/pki/sa.key",
                "--kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt",
                "--kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key",
                "--kubelet-preferred-address-types=InternalIP",
            ],
            Self::ControllerManager => &[
                "--kubeconfig=/etc/kubernetes/controller-manager.conf",
                "--leader-elect=false",
                "--use-service-account-credentials",
                "--root-ca-file=/etc/kubernetes/pki/ca.crt",
                "--service-account-private-key-file=/etc/kubernetes/pki/sa.key",
                // Otherwise it would create the default directory on the machine.
                "--flex-volume-plugin-dir=/var/lib/kubelet/volume-plugins",
            ],
            Self::Scheduler => &["--kubeconfig=/etc/kubernetes/scheduler.conf", "--leader-elect=false"],
            Self::Containerd | Self::Crio => &[],
            Self::Kubelet => {
                &["--kubeconfig=/etc/kubernetes/kubelet.conf", "--config=/var/lib/kubelet/config.yaml"]
            }
            Self::PodsApi => &["serve", "--seccomp"],
        };
        let mut arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        match self {
            Self::ApiServer => arguments.push(format!("--advertise-address={NODE_ADDRESS}")),
            Self::Kubelet => arguments.push(format!("--node-ip={NODE_ADDRESS}")),
            _ => {}
        }
        arguments
    }

    /// A command that succeeds on the node when the component is ready. `None` if it is ready when it runs.
    pub(crate) fn probe(self) -> Option<&'static [&'static str]> {
        match self {
            Self::Etcd => Some(&["/bin/busybox", "wget", "-qO/dev/null", "http://127.0.0.1:2379/health"]),
            Self::Kubelet => {
                Some(&["/bin/busybox", "wget", "-qO/dev/null", "http://127.0.0.1:10248/healthz"])
            }
            Self::ApiServer => Some(&["kubectl", "get", "--raw=/readyz"]),
            Self::Containerd => Some(&["ctr", "version"]),
            Self::Crio => Some(&["crictl", "version"]),
            // Without --socket, the kubelet could answer.
            Self::PodsApi => Some(&["pods-api", "get", "pods", "--socket=/run/pods-api/pods-api.sock"]),
            Self::ControllerManager | Self::Scheduler => None,
        }
    }
}

impl fmt::Display for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Component {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|component| component.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("the components are {names}")
        })
    }
}
