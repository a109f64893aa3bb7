//! Lists the places where credentials for the API server can be.

use std::ffi::OsString;
use std::fmt::Display;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use super::CredentialsError;
use super::configuration::ConfigurationFiles;
use super::proxy::ProxyVariables;

/// The paths of the kubelet's kubeconfig in each distribution, in the order of preference.
///
/// Two paths must come after others: OpenShift's `/etc/kubernetes/kubelet.conf` is not a kubeconfig, and
/// k0s's `/var/lib/k0s/kubelet.conf` has an outdated address if each node has a load balancer.
const KUBELET_KUBECONFIGS: [(&str, &str); 10] = [
    ("/var/lib/kubelet/kubeconfig", "EKS, GKE, AKS, OpenShift, kOps"),
    ("/var/lib/kubelet/kubeconfig-real", "Gardener"),
    ("/etc/kubernetes/kubelet.conf", "kubeadm, kind, minikube, Kubespray, Canonical Kubernetes"),
    ("/etc/kubernetes/kubeconfig-kubelet", "Talos"),
    ("/etc/kubernetes/kubelet/kubeconfig", "Bottlerocket"),
    ("/var/lib/rancher/k3s/agent/kubelet.kubeconfig", "k3s"),
    ("/var/lib/rancher/rke2/agent/kubelet.kubeconfig", "RKE2"),
    ("/run/k0s/nllb/kubeconfig.yaml", "k0s"),
    ("/var/lib/k0s/kubelet.conf", "k0s"),
    ("/var/snap/microk8s/current/credentials/kubelet.config", "MicroK8s"),
];

/// Where Kubernetes mounts the service account of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The settings that specify where credentials can be.
#[derive(Debug, Clone)]
pub struct Discovery {
    /// `--kubeconfig`.
    pub kubeconfig: Option<PathBuf>,
    /// The environment variable `KUBECONFIG`: one or more paths with `:` between them.
    pub kubeconfig_variable: Option<OsString>,
    /// `KUBERNETES_SERVICE_HOST` and `KUBERNETES_SERVICE_PORT`, which Kubernetes sets in each container.
    pub service: Option<(String, String)>,
    /// The environment variables that name a proxy.
    pub proxies: ProxyVariables,
    /// The root directory. Tests use another one than `/`.
    pub root: PathBuf,
}

/// Credentials that may exist.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    /// Where the credentials are, for messages.
    pub(super) origin: String,
    pub(super) is_named_by_user: bool,
    pub(super) files: ConfigurationFiles,
}

impl Candidate {
    pub(super) fn unusable(&self, reason: &dyn Display) -> CredentialsError {
        CredentialsError::Unusable { origin: self.origin.clone(), reason: reason.to_string() }
    }
}

impl Discovery {
    /// Uses the environment of this process.
    pub fn new(kubeconfig: Option<PathBuf>) -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self {
            kubeconfig,
            kubeconfig_variable: std::env::var_os("KUBECONFIG"),
            service: variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT")),
            proxies: ProxyVariables::from_environment(),
            root: "/".into(),
        }
    }

    /// Returns all candidates in the order of preference.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        if let Some(path) = &self.kubeconfig {
            candidates.push(Candidate {
                origin: format!("--kubeconfig {}", path.display()),
                is_named_by_user: true,
                files: ConfigurationFiles::Kubeconfig(vec![path.clone()]),
            });
        }

        if let Some(text) = &self.kubeconfig_variable {
            let paths: Vec<_> =
                std::env::split_paths(text).filter(|path| !path.as_os_str().is_empty()).collect();
            if !paths.is_empty() {
                candidates.push(Candidate {
                    origin: format!("KUBECONFIG={}", text.display()),
                    is_named_by_user: true,
                    files: ConfigurationFiles::Kubeconfig(paths),
                });
            }
        }

        if let Some((host, port)) = &self.service {
            candidates.push(Candidate {
                origin: "the service account of this pod".into(),
                is_named_by_user: false,
                files: ConfigurationFiles::ServiceAccount {
                    server: server_url(host, port),
                    directory: self.path(SERVICE_ACCOUNT),
                },
            });
        }

        for (path, distributions) in KUBELET_KUBECONFIGS {
            let path = self.path(path);
            // If the process may not access a path, the path is a candidate, and reading it fails with the
            // reason.
            let is_missing = matches!(path.try_exists(), Ok(false));
            if !is_missing {
                candidates.push(Candidate {
                    origin: format!("the kubelet's {} ({distributions})", path.display()),
                    is_named_by_user: false,
                    files: ConfigurationFiles::Kubeconfig(vec![path]),
                });
            }
        }
        candidates
    }

    /// Describes where credentials were searched, after all candidates were rejected.
    pub(super) fn searched(&self, rejected: &[CredentialsError]) -> String {
        let mut text = String::new();
        for error in rejected {
            text += &format!("{error}; ");
        }
        if self.service.is_none() {
            text += "this process is not in a pod (KUBERNETES_SERVICE_HOST is not set), and there is ";
        }
        text + "no kubeconfig of a kubelet in the known places"
    }

    fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(Path::new(absolute).strip_prefix("/").expect("the paths above are absolute"))
    }
}

/// Returns the URL of the API server. The environment variable has no brackets around an IPv6 address.
fn server_url(host: &str, port: &str) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("https://[{address}]:{port}"),
        Err(_) => format!("https://{host}:{port}"),
    }
}
