//! Converts flags into the configuration.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_core::access::{Policy, RateConfig, ResourceLimits, Subject};
use pods_api_core::defaults::{
    DEFAULT_ADMIN, DEFAULT_KUBERNETES_SOCKET, DEFAULT_SOCKET, DEFAULT_STATE_DIRECTORY, KUBELET_SOCKET,
};
use pods_api_core::pod::SourceId;
use pods_api_sources::cri::default_sockets;
use pods_api_sources::kernel::EbpfConfig;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::{Config, ConfigError, KubernetesTls, ServeArgs, with_family_of_node};

/// The most threads for client connections without `--workers`.
const MAX_DEFAULT_WORKERS: NonZeroUsize = NonZeroUsize::new(2).expect("not zero");

impl ServeArgs {
    /// Checks everything that can be checked without the system.
    pub(crate) fn validate(self) -> Result<Config, ConfigError> {
        if self.socket.file_name().is_none() {
            return Err(ConfigError::Socket(self.socket));
        }
        let socket_mode = self.socket_mode.unwrap_or(if self.socket_group.is_some() { 0o660 } else { 0o600 });
        if self.socket_group.is_some() && socket_mode & 0o020 == 0 {
            return Err(ConfigError::GroupMode(socket_mode));
        }
        check_log_filter(&self.log)?;
        let cri = cri_sockets(&self.cri_socket)?;
        let mut available = BTreeSet::from(SourceId::ALL);
        if cri.is_none() {
            available.remove(&SourceId::Cri);
        }
        let sources = named_sources("--sources", &self.sources, &available)?.unwrap_or(available);
        if sources == BTreeSet::from([SourceId::Cri]) {
            return Err(ConfigError::OnlyRuntime);
        }
        let require = named_sources("--require", &self.require, &sources)?;
        let names_api_server =
            self.sources.iter().chain(&self.require).any(|name| name == SourceId::ApiServer.as_str());

        let socket = absolute(self.socket);
        let admin = optional(self.admin.as_deref(), DEFAULT_ADMIN, &socket)
            .map(|address| address.parse().map_err(|_| ConfigError::Admin(address.to_owned())))
            .transpose()?
            .map(|address| with_family_of_node(address, &self.node_ips));
        let kubelet_path = kubelet_path(self.kubelet_socket.as_deref(), &socket)?;
        let kubelet_rule = kubelet_rule(kubelet_path.as_deref(), &socket);
        let kubelet_socket = kubelet_path.filter(|path| *path != socket);
        let state_directory = optional(self.state_dir.as_deref(), DEFAULT_STATE_DIRECTORY, &socket)
            .map(|path| absolute(path.into()));
        let kubernetes_socket = kubernetes_socket(self.kubernetes_socket.as_deref(), &socket)?;
        let is_listening = self.kubernetes_listen.is_some();
        if kubernetes_socket.is_none() && (is_listening || self.kubernetes_http.is_some()) {
            return Err(ConfigError::KubernetesAddress {
                flag: if is_listening { "--kubernetes-listen" } else { "--kubernetes-http" },
                needs_state_directory: is_listening && state_directory.is_none(),
            });
        }
        let kubernetes_tls = match (self.kubernetes_listen, self.tls_ca.map(absolute)) {
            (Some(address), authority) => {
                let state_directory = state_directory.clone().ok_or(ConfigError::NoStateDirectory)?;
                let other =
                    self.node_ips.iter().find(|ip| ip.is_ipv4() != address.is_ipv4() && !ip.is_unspecified());
                let other_family = other.map(|ip| (*ip, address.port()).into());
                Some(KubernetesTls { address, other_family, authority, state_directory })
            }
            (None, Some(authority)) => return Err(ConfigError::TlsAuthority(authority)),
            (None, None) => None,
        };
        let cores = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        Ok(Config {
            state_directory,
            upstream: sources
                .contains(&SourceId::Upstream)
                .then(|| kubelet_socket.clone().unwrap_or_else(|| KUBELET_SOCKET.into())),
            kubelet_socket,
            kubernetes_socket,
            kubernetes_tls,
            kubernetes_http: self.kubernetes_http,
            socket,
            socket_mode,
            socket_group: self.socket_group,
            manifests: self.manifests.map(absolute),
            manifest_extensions: self.manifest_extensions,
            node_name: self.node_name,
            cri: cri.filter(|_| sources.contains(&SourceId::Cri)),
            sources,
            names_api_server,
            kubeconfig: self.kubeconfig.map(absolute),
            impersonates_node: self.impersonate_node,
            runtime_events: self.runtime_events,
            outage_probes: self.outage_probes,
            require,
            tombstone_ttl: Duration::from_secs(self.tombstone_seconds.unwrap_or(120).into()),
            released_ttl: Duration::from_secs(self.tombstone_seconds.unwrap_or(60).into()),
            cgroup_root: self.cgroup_root.clone(),
            admin,
            is_default_rate: self.rate_limit_qps.is_none(),
            rates: RateConfig {
                scope: self.rate_limit_scope,
                per_second: self.rate_limit_qps.unwrap_or(RateConfig::default().per_second),
                burst: self.rate_limit_burst,
            },
            policy: match self.allow {
                rules if rules.is_empty() => {
                    Policy::with_default_rules(kubelet_rule, rustix::process::geteuid().as_raw())
                }
                rules => Policy::new(rules),
            }
            .with_entry_directory(self.accounts_dir.map(absolute))
            .with_own_accounts(self.own_accounts)
            .set_by_chart(self.chart_accounts),
            watch_buffer: self.watch_buffer as usize,
            limits: ResourceLimits {
                connections: self.max_connections.get(),
                watches: self.max_watchers.get(),
                bytes: self.max_pinned_bytes,
                share_percent: self.caller_share,
            },
            ebpf: EbpfConfig {
                mode: self.ebpf,
                ring_bytes: self.ebpf_ring_bytes,
                is_pinned: true,
                cgroup_root: self.cgroup_root,
            },
            transport: self.transport,
            has_seccomp_filter: self.seccomp,
            workers: self.workers.unwrap_or(cores.min(MAX_DEFAULT_WORKERS)),
            log: self.log,
            log_json: self.log_json,
        })
    }
}

/// Checks the log filter. The parser takes a mistyped level for the name of a target, which then logs
/// nothing.
fn check_log_filter(filter: &str) -> Result<(), ConfigError> {
    let is_level = |part: &&str| part.contains('=') || part.parse::<LevelFilter>().is_ok();
    let reason = match filter.parse::<Targets>() {
        Err(error) => error.to_string(),
        Ok(_) => match filter.split(',').map(str::trim).find(|part| !is_level(part)) {
            Some(part) => format!("{part:?} is not a level"),
            None => return Ok(()),
        },
    };
    Err(ConfigError::Log { filter: filter.to_owned(), reason })
}

/// Makes a path independent of the working directory, because the UIDs of static pods contain their path.
fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// Returns the path or address in a flag, or `default` without the flag. `None` if the flag is `off` or
/// `none`.
///
/// Without the flag, only a server with the default socket uses `default`. A server with another socket is
/// probably a trial beside the one that serves the node, and they cannot share the path or address.
fn optional<'a>(flag: Option<&'a str>, default: &'a str, socket: &Path) -> Option<&'a str> {
    match flag {
        Some("off" | "none") => None,
        None if socket != Path::new(DEFAULT_SOCKET) => None,
        value => Some(value.unwrap_or(default)),
    }
}

/// Returns the path at which the server stands in for the kubelet.
fn kubelet_path(flag: Option<&str>, socket: &Path) -> Result<Option<PathBuf>, ConfigError> {
    let flag = flag.map(|path| if path == "auto" { KUBELET_SOCKET } else { path });
    match optional(flag, KUBELET_SOCKET, socket).map(PathBuf::from) {
        Some(path) if !path.is_absolute() || path.file_name().is_none() => {
            Err(ConfigError::KubeletSocket(path))
        }
        path => Ok(path),
    }
}

/// Returns the subject of the default rule that admits root at the kubelet's path, as the kubelet does.
fn kubelet_rule(kubelet_path: Option<&Path>, socket: &Path) -> Option<Subject> {
    if socket == Path::new(KUBELET_SOCKET) || kubelet_path == Some(socket) {
        return Some(Subject::Uid(0));
    }
    kubelet_path.map(|_| Subject::RootAtKubeletPath)
}

fn kubernetes_socket(flag: Option<&str>, socket: &Path) -> Result<Option<PathBuf>, ConfigError> {
    match optional(flag, DEFAULT_KUBERNETES_SOCKET, socket).map(|path| absolute(path.into())) {
        Some(path) if path.file_name().is_none() || path == socket => {
            Err(ConfigError::KubernetesSocket(path))
        }
        path => Ok(path),
    }
}

/// Returns the sockets on which to look for a container runtime. Accepts a path, or an endpoint like
/// `unix:///run/...`.
fn cri_sockets(text: &str) -> Result<Option<Vec<PathBuf>>, ConfigError> {
    let path = match text {
        "none" | "off" => return Ok(None),
        "auto" => return Ok(Some(default_sockets())),
        text => text.strip_prefix("unix://").unwrap_or(text),
    };
    if path.is_empty() || path.contains("://") {
        return Err(ConfigError::CriSocket(text.to_owned()));
    }
    Ok(Some(vec![absolute(path.into())]))
}

/// Returns the sources that a flag names. `None` if the flag is missing.
fn named_sources(
    flag: &'static str,
    names: &[String],
    available: &BTreeSet<SourceId>,
) -> Result<Option<BTreeSet<SourceId>>, ConfigError> {
    let find = |name: &String| {
        let usual = if name == "kubelet" { SourceId::Upstream.as_str() } else { name };
        available.iter().copied().find(|source| source.as_str() == usual).ok_or_else(|| ConfigError::Source {
            flag,
            name: name.clone(),
            available: available.iter().map(|source| source.as_str()).collect::<Vec<_>>().join(", "),
        })
    };
    let sources: BTreeSet<_> = names.iter().map(find).collect::<Result<_, _>>()?;
    Ok((!sources.is_empty()).then_some(sources))
}
