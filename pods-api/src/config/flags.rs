//! The flags of `pods-api serve`, and their help texts.

use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::builder::TypedValueParser as _;
use clap::{ArgAction, Args};
use pods_api_cli::socket_parser;
use pods_api_core::access::{AccountName, Rule, Scope};
use pods_api_core::cgroup::path::CgroupRoot;
use pods_api_core::defaults::DEFAULT_SOCKET;
use pods_api_net::transport::{SocketGroup, TransportMode};
use pods_api_sources::kernel::EbpfMode;

use super::parse::{
    parse_cgroup_root, parse_memory_limit, parse_mode, parse_node_address, parse_port, parse_ring_size,
    parse_rule,
};

// The headings of `--help`.
const SOURCES: &str = "Sources of pods";
const ACCESS: &str = "Access";
const LIMITS: &str = "Limits";
const OPERATION: &str = "Operation";

/// The flags of `pods-api serve`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServeArgs {
    /// UNIX socket of the server. Clients in pods mount its directory, not the file
    #[arg(long, env = "PODS_API_SOCKET", default_value = DEFAULT_SOCKET, value_name = "PATH",
          value_parser = socket_parser())]
    pub(super) socket: PathBuf,
    /// Second socket, at the path where a kubelet serves the Pods API. `auto` is
    /// /var/lib/kubelet/pods-api/pods-api.sock, `off` is none; give a path if the kubelet has another root
    /// directory. While a kubelet serves this path, pods-api does not [default: auto; off if --socket is not
    /// the default]
    #[arg(long, env = "PODS_API_KUBELET_SOCKET", value_name = "PATH")]
    pub(super) kubelet_socket: Option<String>,
    /// UNIX socket of the Kubernetes API, read-only, for clients of the API server. `off` is none
    /// [default: /run/pods-api/kubernetes.sock; off if --socket is not the default]
    #[arg(long, env = "PODS_API_KUBERNETES_SOCKET", value_name = "PATH")]
    pub(super) kubernetes_socket: Option<String>,
    /// Node IP and port at which the Kubernetes API is also served over TLS, such as 10.0.0.7:10270. Callers
    /// identify themselves by their service account tokens [default: none]
    #[arg(long, env = "PODS_API_KUBERNETES_LISTEN", value_name = "ADDRESS", value_parser = parse_node_address)]
    pub(super) kubernetes_listen: Option<SocketAddr>,
    /// IPs of this node, comma-separated, as in status.hostIPs. --kubernetes-listen also listens at the one
    /// of the other IP family. If the first is IPv6, `--admin 0.0.0.0` includes IPv6 [default: none]
    #[arg(long, env = "PODS_API_NODE_IPS", value_delimiter = ',', value_name = "LIST")]
    pub(super) node_ips: Vec<IpAddr>,
    /// Directory with a CA certificate and key, tls.crt and tls.key, as in a Secret of the type
    /// kubernetes.io/tls. It signs the server's certificate for --kubernetes-listen, so that agents can trust
    /// all nodes [default: each server creates its own]
    #[arg(long, env = "PODS_API_TLS_CA", value_name = "DIR")]
    pub(super) tls_ca: Option<PathBuf>,
    /// Port on 127.0.0.1 at which the Kubernetes API is also served without TLS and tokens. The server cannot
    /// know who calls: every process on this machine, and in pods with hostNetwork, gets the permissions of
    /// `--allow unknown` [default: none]
    #[arg(long, env = "PODS_API_KUBERNETES_HTTP", value_name = "PORT", value_parser = parse_port)]
    pub(super) kubernetes_http: Option<u16>,

    /// Sources to use, comma-separated: pods come from `apiserver`, `upstream` or `kubelet` (the kubelet's
    /// own Pods API) and `manifest` (static pods), the state of their containers from `cri` [default: all
    /// that the node has]
    #[arg(long, env = "PODS_API_SOURCES", value_delimiter = ',', value_name = "LIST", help_heading = SOURCES)]
    pub(super) sources: Vec<String>,
    /// Sources that must have been read before the server answers calls, comma-separated [default: all that
    /// are in use; `upstream` only if `apiserver` is not]
    #[arg(long, env = "PODS_API_REQUIRE", value_delimiter = ',', value_name = "LIST", help_heading = SOURCES)]
    pub(super) require: Vec<String>,
    /// Kubeconfig for the API server [default: KUBECONFIG, else the service account of this pod, else the
    /// kubelet's own]
    #[arg(long, env = "PODS_API_KUBECONFIG", value_name = "PATH", help_heading = SOURCES)]
    pub(super) kubeconfig: Option<PathBuf>,
    /// Name of this node in Kubernetes [default: the one that the kubelet's credentials belong to, else the
    /// host name in lower case]
    #[arg(long, env = "PODS_API_NODE_NAME", value_name = "NAME", help_heading = SOURCES)]
    pub(super) node_name: Option<String>,
    /// Read pods and the Node as the user system:node:NAME, so that the service account needs no permission
    /// for other nodes. Needs constrained impersonation, which Kubernetes has from 1.36 on
    #[arg(long, env = "PODS_API_IMPERSONATE_NODE", help_heading = SOURCES)]
    pub(super) impersonate_node: bool,
    /// Directory of static pod manifests, or one manifest [default: staticPodPath in the kubelet's
    /// configuration, else /etc/kubernetes/manifests, or the directory of k3s or RKE2]
    #[arg(long, env = "PODS_API_MANIFESTS", value_name = "PATH", help_heading = SOURCES)]
    pub(super) manifests: Option<PathBuf>,
    /// Extensions of manifest files, comma-separated, without dots [default: all files are manifests whose
    /// names do not begin with a dot, as for the kubelet]
    #[arg(long, env = "PODS_API_MANIFEST_EXTENSIONS", value_delimiter = ',', value_name = "LIST", help_heading = SOURCES)]
    pub(super) manifest_extensions: Vec<String>,
    /// Socket of the container runtime. `auto` is the one with pods among those of containerd, CRI-O,
    /// cri-dockerd, k3s, RKE2, k0s and MicroK8s; `none` is for a machine without a container runtime
    #[arg(long, env = "PODS_API_CRI_SOCKET", default_value = "auto", value_name = "PATH", help_heading = SOURCES)]
    pub(super) cri_socket: String,
    /// Whether to subscribe to the runtime's events. With `off`, the server lists all containers every
    /// second, unless the kernel watches a quiet node
    #[arg(long, env = "PODS_API_RUNTIME_EVENTS", default_value = "auto", value_name = "MODE", help_heading = SOURCES,
          action = ArgAction::Set,
          value_parser = clap::builder::PossibleValuesParser::new(["auto", "off"]).map(|mode| mode == "auto"))]
    pub(super) runtime_events: bool,
    /// Whether to run a pod's readiness and startup probes while the kubelet's reports of it cannot arrive,
    /// as in an outage of the API server. With `off`, the server never connects to a pod, and readiness is
    /// then frozen
    #[arg(long, env = "PODS_API_OUTAGE_PROBES", default_value = "auto", value_name = "MODE", help_heading = SOURCES,
          action = ArgAction::Set,
          value_parser = clap::builder::PossibleValuesParser::new(["auto", "off"]).map(|mode| mode == "auto"))]
    pub(super) outage_probes: bool,
    /// Directory where the server saves its pods, to serve them after a restart without the API server; `off`
    /// to save none [default: /var/lib/pods-api; off if --socket is not the default]
    #[arg(long, env = "PODS_API_STATE_DIR", value_name = "PATH", help_heading = SOURCES)]
    pub(super) state_dir: Option<String>,
    /// Seconds for which a deleted pod, and the pod IP of a finished one, can still be looked up
    /// [default: 120 for the pod, and 60 for the pod IP]
    #[arg(long, env = "PODS_API_TOMBSTONE_SECONDS", value_name = "SECONDS", help_heading = SOURCES)]
    pub(super) tombstone_seconds: Option<u32>,

    /// Permissions of the sockets, octal. Clients need write permission [default: 0600, or 0660 with
    /// --socket-group]
    #[arg(long, env = "PODS_API_SOCKET_MODE", value_name = "MODE", help_heading = ACCESS, value_parser = parse_mode)]
    pub(super) socket_mode: Option<u32>,
    /// Group of the sockets, by name or number. Its members can connect; add an --allow rule for them
    #[arg(long, env = "PODS_API_SOCKET_GROUP", value_name = "GROUP", help_heading = ACCESS)]
    pub(super) socket_group: Option<SocketGroup>,
    /// Access rule. It begins with the callers: `uid=N`, `gid=N`, `namespace=NS`, `serviceaccount=NS/NAME`,
    /// `pod-uid=UID`, `unknown`, or `node-root` for root on the host, in a static pod or in a pod of the server.
    /// Then it can limit them: `,methods=list+get+watch+lookup+metadata`, `,fields=a.b+c.d`, `,namespaces=a+b`,
    /// `,profile=redacted` or `no-env`. With `,resources=namespaces+nodes`, they also get these at the
    /// Kubernetes API. Repeat the flag for more rules, or separate them by `;`. The first rule that matches a
    /// caller applies. With a rule, root needs one, too: `node-root` [default: `node-root` and the server's own
    /// user, and at the kubelet's socket path `uid=0`]
    #[arg(long, env = "PODS_API_ALLOW", value_delimiter = ';', value_name = "RULE", help_heading = ACCESS,
          value_parser = parse_rule)]
    pub(super) allow: Vec<Rule>,
    /// Directory with a file for each service account whose pods may call, in YAML or JSON, such as
    /// `serviceAccount: monitoring/agent`. Such an entry applies if no rule matches, and in place of a rule
    /// for `uid=0`. Changes of the files need no restart. Add --socket-mode 0666, so that every user can connect
    /// [default: none]
    #[arg(long, env = "PODS_API_ACCOUNTS_DIR", value_name = "DIR", help_heading = ACCESS)]
    pub(super) accounts_dir: Option<PathBuf>,
    /// Service accounts of the server's pods, separated by commas. Root in a pod with one of them matches
    /// `node-root`, as in the pod of a new server that waits for its turn [default: none]
    #[arg(long, env = "PODS_API_OWN_ACCOUNTS", value_delimiter = ',', value_name = "NS/NAME", help_heading = ACCESS)]
    pub(super) own_accounts: Vec<AccountName>,
    /// Name of the Helm chart's value that admits service accounts. The chart sets this, so that the error of
    /// a denied call can show the value
    #[arg(long, env = "PODS_API_CHART_ACCOUNTS", value_name = "VALUE", help_heading = ACCESS)]
    pub(super) chart_accounts: Option<String>,
    /// Cgroup below which the pods of this node are, such as /kubepods.slice. /proc/PID/cgroup of any
    /// container shows it. By default, a cgroup that is named like a pod's counts anywhere, if only root can
    /// have created it. Set this if the node runs in a pod of another cluster, which would else be taken for
    /// the pod of every caller, or if it is rootless, with its pods in user.slice. In a container, the server
    /// then needs the node's /sys/fs/cgroup
    #[arg(long, env = "PODS_API_CGROUP_ROOT", default_value = "/", value_name = "PATH", help_heading = ACCESS,
          value_parser = parse_cgroup_root)]
    pub(super) cgroup_root: CgroupRoot,

    /// ListPods and GetPod calls per second of each caller. Also the limit for Lookup, and for each other
    /// kind of call. The Kubernetes API allows at least 250 lists and 1000 gets [default: 100, and 2500 for
    /// Lookup]
    #[arg(long, env = "PODS_API_RATE_LIMIT_QPS", value_name = "N", help_heading = LIMITS)]
    pub(super) rate_limit_qps: Option<NonZeroU32>,
    /// ListPods and GetPod calls that a caller can make in a burst before the rate limit applies
    #[arg(long, env = "PODS_API_RATE_LIMIT_BURST", default_value = "10", value_name = "N", help_heading = LIMITS)]
    pub(super) rate_limit_burst: NonZeroU32,
    /// What the rate limit of ListPods and GetPod applies to: each caller (a pod, else a program of root,
    /// else a user), or the whole server, as in the kubelet
    #[arg(long, env = "PODS_API_RATE_LIMIT_SCOPE", default_value = "peer", value_name = "SCOPE", help_heading = LIMITS)]
    pub(super) rate_limit_scope: Scope,
    /// Events that can wait for a slow watch. With more, the watch ends with an error
    #[arg(long, env = "PODS_API_WATCH_BUFFER", default_value = "1024", value_name = "EVENTS", help_heading = LIMITS,
          value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub(super) watch_buffer: u32,
    /// Maximum number of connections of callers that an access rule allows
    #[arg(long, env = "PODS_API_MAX_CONNECTIONS", default_value = "1024", value_name = "N", help_heading = LIMITS)]
    pub(super) max_connections: NonZeroUsize,
    /// Maximum number of watches
    #[arg(long, env = "PODS_API_MAX_WATCHERS", default_value = "4096", value_name = "N", help_heading = LIMITS)]
    pub(super) max_watchers: NonZeroUsize,
    /// Memory for events that slow watches have not read. With more, the slowest watches end. Unfinished
    /// requests, unread responses and the old pods of slow lists can use the same amount again
    #[arg(long, env = "PODS_API_MAX_PINNED_BYTES", default_value = "256MiB", value_name = "SIZE", help_heading = LIMITS,
          value_parser = parse_memory_limit)]
    pub(super) max_pinned_bytes: usize,
    /// Percentage of the connections, watches and memory above that one caller can use
    #[arg(long, env = "PODS_API_CALLER_SHARE", default_value = "25", value_name = "PERCENT", help_heading = LIMITS,
          value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(super) caller_share: u8,

    /// Address of /metrics, /status, /healthz and /readyz; `off` for no listener. They need no credentials,
    /// and name the access rules and entries, moved agents, their service accounts, and pods and manifests
    /// that have problems [default: 127.0.0.1:9477; off if --socket is not the default]
    #[arg(long, env = "PODS_API_ADMIN", value_name = "ADDRESS", help_heading = OPERATION)]
    pub(super) admin: Option<String>,
    /// Messages to log, e.g. `info` or `warn,pods_api::source=debug`
    #[arg(long, env = "PODS_API_LOG", default_value = "info", value_name = "FILTER", help_heading = OPERATION)]
    pub(super) log: String,
    /// Format of the log
    #[arg(long = "log-format", env = "PODS_API_LOG_FORMAT", default_value = "text", value_name = "FORMAT", help_heading = OPERATION,
          action = ArgAction::Set,
          value_parser = clap::builder::PossibleValuesParser::new(["text", "json"]).map(|format| format == "json"))]
    pub(super) log_json: bool,
    /// eBPF programs that report exits and identify callers: `auto` uses them if the kernel allows it,
    /// `require` does not start without them
    #[arg(long, env = "PODS_API_EBPF", default_value = "auto", value_name = "MODE", help_heading = OPERATION)]
    pub(super) ebpf: EbpfMode,
    /// Memory for events of the eBPF programs
    #[arg(long, env = "PODS_API_EBPF_RING_BYTES", default_value = "512KiB", value_name = "SIZE", help_heading = OPERATION,
          value_parser = parse_ring_size)]
    pub(super) ebpf_ring_bytes: u32,
    /// Driver for client connections: `io_uring`, `epoll`, or `auto` for io_uring if the kernel allows it
    #[arg(long, env = "PODS_API_TRANSPORT", default_value = "auto", value_name = "DRIVER", help_heading = OPERATION)]
    pub(super) transport: TransportMode,
    /// After the start, refuse the system calls that the server does not need, such as ptrace and the creation
    /// of io_uring rings. The kernel logs each refusal. The filter also applies to a credential plugin
    #[arg(long, env = "PODS_API_SECCOMP", help_heading = OPERATION)]
    pub(super) seccomp: bool,
    /// Threads for client connections [default: 2, or 1 on a single core]
    #[arg(long, env = "PODS_API_WORKERS", value_name = "N", help_heading = OPERATION)]
    pub(super) workers: Option<NonZeroUsize>,
    /// Only check the flags, variables and entries, and exit
    #[arg(long, help_heading = OPERATION)]
    pub(crate) check: bool,
}
