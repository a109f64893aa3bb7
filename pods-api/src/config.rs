//! The configuration of `pods-api serve`, from flags and environment variables.
//!
//! Every flag can also be set by the variable `PODS_API_<FLAG>`. [`ServeArgs::validate`] rejects flags that
//! are invalid or contradict each other before the server touches the system, and names the fix. The result
//! has the configuration types of the other modules.

mod environment;
mod error;
mod flags;
mod parse;
mod standby;
#[cfg(test)]
mod tests;
mod validate;

pub(crate) use environment::unknown_variables;
pub(crate) use error::ConfigError;
pub(crate) use flags::ServeArgs;
pub(crate) use standby::StandbyArgs;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_core::access::{Peer, Policy, RateConfig, ResourceLimits, Rule, Subject};
use pods_api_core::cgroup::path::CgroupRoot;
use pods_api_core::pod::{Snapshot, SourceId};
use pods_api_net::transport::{ListenerConfig, SocketGroup, TransportMode};
use pods_api_sources::kernel::EbpfConfig;

/// The validated configuration of the server. All paths are absolute.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// The server's own socket.
    pub socket: PathBuf,
    /// The second socket, at the kubelet's path. `None` for no second socket.
    pub kubelet_socket: Option<PathBuf>,
    /// The socket of the Kubernetes API. `None` if it is not served.
    pub kubernetes_socket: Option<PathBuf>,
    /// Where the Kubernetes API is served over TLS. `None` if it is not.
    pub kubernetes_tls: Option<KubernetesTls>,
    /// The loopback port at which the Kubernetes API is served without TLS. `None` if it is not.
    pub kubernetes_http: Option<u16>,
    /// The permission bits of all sockets.
    pub socket_mode: u32,
    /// The group of all sockets.
    pub socket_group: Option<SocketGroup>,
    /// The directory of static pod manifests, or one manifest. `None` to search for it.
    pub manifests: Option<PathBuf>,
    /// The extensions of manifests. If empty, all files are manifests.
    pub manifest_extensions: Vec<String>,
    /// The node's name as given. The server normalizes it.
    pub node_name: Option<String>,
    /// The sources to use, if the node has them.
    pub sources: BTreeSet<SourceId>,
    /// Whether the user named the API server as a source. The server then does not start without credentials
    /// for it.
    pub names_api_server: bool,
    /// The socket of the kubelet's own Pods API. `None` if this source is not used.
    pub upstream: Option<PathBuf>,
    /// The kubeconfig for the API server. `None` to search for credentials.
    pub kubeconfig: Option<PathBuf>,
    /// Whether to read pods and the Node as the node.
    pub impersonates_node: bool,
    /// The directory for saved pods. `None` to save none.
    pub state_directory: Option<PathBuf>,
    /// The sockets on which to look for a container runtime. `None` if this source is not used.
    pub cri: Option<Vec<PathBuf>>,
    /// Whether to subscribe to the events of the container runtime.
    pub runtime_events: bool,
    /// Whether to run the readiness and startup probes of pods in an outage.
    pub outage_probes: bool,
    /// The sources that must have been read before the server answers calls. `None` for all that are in use.
    pub require: Option<BTreeSet<SourceId>>,
    /// How long a deleted pod can still be looked up.
    pub tombstone_ttl: Duration,
    /// How long a released pod IP and a removed cgroup can still be looked up. Another pod can get either.
    pub released_ttl: Duration,
    /// The cgroup below which the pods of this node are.
    pub cgroup_root: CgroupRoot,
    /// The address of the admin listener. `None` for no listener.
    pub admin: Option<SocketAddr>,
    pub rates: RateConfig,
    /// Whether the operator has not set a rate.
    pub is_default_rate: bool,
    pub policy: Policy,
    /// The number of events that can wait for a slow watch.
    pub watch_buffer: usize,
    /// The limits of what all callers use together.
    pub limits: ResourceLimits,
    pub ebpf: EbpfConfig,
    /// The driver for client connections.
    pub transport: TransportMode,
    /// Whether the server installs its own seccomp filter.
    pub has_seccomp_filter: bool,
    /// The number of threads for client connections.
    pub workers: NonZeroUsize,
    /// The filter for log messages, in the syntax of `tracing_subscriber`.
    pub log: String,
    /// Whether the log is in JSON.
    pub log_json: bool,
}

/// The configuration of the Kubernetes API over TLS.
#[derive(Debug, Clone)]
pub(crate) struct KubernetesTls {
    /// The address of this node and the port.
    pub address: SocketAddr,
    /// The same for the other IP family, on a dual-stack node.
    pub other_family: Option<SocketAddr>,
    /// The directory of the certificate authority that the user provides. `None` if the server creates its
    /// own.
    pub authority: Option<PathBuf>,
    /// The directory for the server's own certificate authority, for the server's token, and for the keys of
    /// the cluster.
    pub state_directory: PathBuf,
}

impl Config {
    /// Describes flags that are valid, but probably do not do what the user wants.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let mut remarks = self.policy.remarks();
        let decision = self.policy.decide(&Peer::anonymous(), &Snapshot::default());
        let admits_anonymous = decision.is_ok_and(|decision| decision.grant.is_some());
        if self.kubernetes_http.is_some() && !admits_anonymous {
            remarks.push(
                "--kubernetes-http allows nobody, because its callers are anonymous; add a rule like \
                 --allow unknown,profile=redacted, before rules about pods"
                    .to_owned(),
            );
        }
        let admits_others = |rule: &&Rule| match rule.subject {
            Subject::Uid(uid) => uid != 0 && uid != rustix::process::geteuid().as_raw(),
            Subject::Gid(gid) => gid != 0 && gid != rustix::process::getegid().as_raw(),
            _ => false,
        };
        if self.is_socket_private()
            && let Some(rule) = self.policy.rules().iter().find(admits_others)
        {
            remarks.push(format!(
                "--allow {:?} matches users who cannot connect; add --socket-group, or --socket-mode 0666",
                rule.grant.rule
            ));
        }
        let is_about_server = |rule: &Rule| {
            rule.subject.is_root() || rule.subject == Subject::Uid(rustix::process::geteuid().as_raw())
        };
        let admits_only_server =
            self.policy.entry_directory().is_none() && self.policy.rules().iter().all(is_about_server);
        if self.socket_group.is_some() && admits_only_server {
            remarks.push(
                "no rule matches the members of --socket-group; add the rule gid=NUMBER,profile=redacted before the \
                 rule for root"
                    .to_owned(),
            );
        }
        remarks
    }

    /// Whether only the server's user and root can connect to the sockets.
    pub(crate) fn is_socket_private(&self) -> bool {
        self.socket_mode & 0o022 == 0
    }

    /// The configuration of a socket at `path`.
    pub(crate) fn listener(&self, path: &Path) -> ListenerConfig {
        ListenerConfig { path: path.to_owned(), mode: self.socket_mode, group: self.socket_group.clone() }
    }
}

/// Prometheus scrapes the first address of a node. `[::]` includes IPv4, but fails on nodes without IPv6.
fn with_family_of_node(mut address: SocketAddr, node_ips: &[IpAddr]) -> SocketAddr {
    if address.ip().is_unspecified() && node_ips.first().is_some_and(IpAddr::is_ipv6) {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    address
}
