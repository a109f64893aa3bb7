//! Decides which probes this server runs for a pod, and where it may send them.
//!
//! A container has one probe at a time: its startup probe until that has succeeded, and then its readiness
//! probe. A probe goes only to a container that the runtime shows as running, at an address of its sandbox or
//! of the node.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, SystemTime};

use pods_api_proto::k8s::io::apimachinery::pkg::util::intstr::IntOrString;

use super::facts::PodFacts;
use super::view::{Container, RunState, SandboxNetwork};
use super::{StatusInputs, entry, v1};
use crate::pod::{BaseOrigin, ContainerId};

/// The probes of one pod.
#[derive(Debug, Default)]
pub struct ProbePlan {
    /// The probes to run, each with whether the served status shows it as passed.
    pub(crate) probes: Vec<(ContainerProbe, bool)>,
    /// How many running containers depend on a probe or a hook that this server cannot run.
    pub(crate) unsupported: usize,
    /// Whether a connected source has a report of the kubelet that agrees with the served readiness.
    pub(crate) is_confirmed: bool,
}

/// One probe of one container.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerProbe {
    pub container: ContainerId,
    pub kind: ProbeKind,
    pub action: ProbeAction,
    pub address: SocketAddr,
    /// Whether the spec names `localhost`, which is also `::1`.
    pub is_localhost: bool,
    /// The node IP, if the pod has `hostNetwork`. It can come from a saved status, so the prober checks that
    /// the node still has it.
    pub node_ip: Option<IpAddr>,
    pub started_at: SystemTime,
    pub initial_delay: Duration,
    pub period: Duration,
    pub timeout: Duration,
    pub success_threshold: u32,
    pub failure_threshold: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeKind {
    Startup,
    Readiness,
}

/// What a probe sends.
#[derive(Debug, Clone, PartialEq)]
pub enum ProbeAction {
    Tcp,
    Http { path: String, headers: Vec<v1::HttpHeader>, has_tls: bool, is_http2: bool },
    Grpc { service: String, has_tls: bool },
}

/// Plans the probes that this server runs for a pod while the kubelet's reports cannot arrive: at most one
/// for each container.
///
/// `status` is the status that will be served, and `report` is the kubelet's last status, unedited. The plan
/// also says whether that report confirms the served readiness, in which case the caller may end the probes.
pub(super) fn plan(
    inputs: &StatusInputs<'_>,
    report: Option<&v1::PodStatus>,
    status: &v1::PodStatus,
) -> ProbePlan {
    let facts = PodFacts::new(inputs.pod);
    // A report confirms the readiness if its source is connected, and it agrees on every container.
    let is_source_connected = inputs.origin != BaseOrigin::LastKnown;
    let mut plan = ProbePlan { is_confirmed: is_source_connected, ..ProbePlan::default() };

    // The init containers are included because sidecars can have probes and hooks.
    for spec in facts.spec.init_containers.iter().chain(&facts.spec.containers) {
        let Some(served) = entry::find(Some(status), spec.name()) else { continue };
        let reported = entry::find(report, spec.name());
        if !reported.is_some_and(|reported| has_same_readiness(reported, served)) {
            plan.is_confirmed = false;
        }

        // Skip a container whose readiness depends on no probe now.
        let Some(kind) = next_probe_kind(spec, served) else { continue };
        let probe = spec_probe(spec, kind, &facts)
            .and_then(|probe| RunningContainer::find(inputs, &facts, spec, status)?.probe(kind, probe));
        match probe {
            Some(probe) => {
                // The probe's result starts from what clients see. A startup probe is planned only while it
                // has not passed.
                let is_shown_passed = kind == ProbeKind::Readiness && served.ready();
                plan.probes.push((probe, is_shown_passed));
            }
            // The container depends on something that this server cannot run, such as an exec probe or a
            // hook.
            None => plan.unsupported += 1,
        }
    }
    plan
}

fn has_same_readiness(one: &v1::ContainerStatus, other: &v1::ContainerStatus) -> bool {
    one.container_id() == other.container_id()
        && one.started() == other.started()
        && one.ready() == other.ready()
}

/// The kind of probe on which the readiness of a container depends now. `None` if it depends on none.
fn next_probe_kind(spec: &v1::Container, served: &v1::ContainerStatus) -> Option<ProbeKind> {
    if !entry::is_running(served) {
        None
    } else if !served.started() {
        Some(ProbeKind::Startup)
    } else if spec.readiness_probe.is_some() {
        Some(ProbeKind::Readiness)
    } else {
        None
    }
}

/// The probe of this kind in the spec. `None` if there is none, or the kubelet may not be running it.
fn spec_probe<'a>(spec: &'a v1::Container, kind: ProbeKind, facts: &PodFacts<'_>) -> Option<&'a v1::Probe> {
    let has_hook = spec.lifecycle.as_ref().is_some_and(|it| it.post_start.is_some());
    match kind {
        ProbeKind::Readiness => spec.readiness_probe.as_ref(),
        // The kubelet runs a startup probe only after the hook, and not in a terminating pod.
        ProbeKind::Startup if has_hook || facts.is_deleted => None,
        ProbeKind::Startup => spec.startup_probe.as_ref(),
    }
}

/// What the handler of a probe sends, and where.
struct ProbeRequest<'a> {
    action: ProbeAction,
    /// Empty for the pod IP.
    host: &'a str,
    port: i32,
}

/// A container that runs in the ready sandbox of its pod.
struct RunningContainer<'a> {
    spec: &'a v1::Container,
    container: &'a Container,
    /// The pod IPs, with `status.podIP` first.
    ips: Vec<IpAddr>,
    is_host_network: bool,
}

impl<'a> RunningContainer<'a> {
    /// Finds the runtime's container that `status` shows for `spec`, and the IPs at which it may be probed.
    /// Returns `None` unless it runs in the pod's ready sandbox.
    fn find(
        inputs: &StatusInputs<'a>,
        facts: &PodFacts<'_>,
        spec: &'a v1::Container,
        status: &v1::PodStatus,
    ) -> Option<Self> {
        let sandbox = inputs.runtime.active_sandbox()?;
        let served = entry::find(Some(status), spec.name())?;
        let container = inputs.runtime.named(spec.name()).find(|container| {
            entry::is_about(served, container)
                && container.state == RunState::Running
                && container.sandbox == sandbox.id
        })?;

        // Probes may go only to the pod's own IPs. So an IP of the status counts only if the sandbox has it,
        // too. A pod on the node's network has the node's IPs, which are not checked here. If the runtime
        // says that the sandbox has a network of its own, that overrides the spec.
        let is_host_network = facts.spec.host_network() && sandbox.network != Some(SandboxNetwork::Pod);
        let served_ips = status.pod_i_ps.iter().filter_map(|pod| pod.ip().parse().ok());
        let ips = served_ips.filter(|ip| is_host_network || sandbox.ips.contains(ip)).collect();
        Some(Self { spec, container, ips, is_host_network })
    }

    /// Turns a probe of the spec into one that this server can run, with the defaults of Kubernetes.
    ///
    /// Returns `None` if it cannot run the probe: an exec probe, a protocol of a later Kubernetes, an invalid
    /// port, a host other than the pod itself, or a container without a pod IP or a start time.
    fn probe(&self, kind: ProbeKind, probe: &v1::Probe) -> Option<ContainerProbe> {
        let ProbeRequest { action, host, port } = self.request(probe.handler.as_ref()?)?;
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;

        // Find the IP to connect to. Host names other than `localhost` are not resolved.
        let pod_ip = *self.ips.first()?;
        let is_localhost = host.eq_ignore_ascii_case("localhost");
        let ip = match host {
            "" => pod_ip,
            _ if is_localhost => Ipv4Addr::LOCALHOST.into(),
            _ => host.parse::<IpAddr>().ok()?,
        };
        // This server connects from the node's network, so a loopback IP reaches only a pod on that network.
        let is_own_address = self.ips.contains(&ip) || (self.is_host_network && ip.is_loopback());
        if !is_own_address {
            return None;
        }
        // For such a pod, the prober checks that the node still has this IP. A loopback IP would prove
        // nothing, so the pod IP takes its place.
        let node_ip = if ip.is_loopback() { pod_ip } else { ip };

        // A field that is not set is 0, and gets its default.
        let positive_or = |value: i32, default| if value > 0 { value.unsigned_abs() } else { default };
        let seconds_or = |value, default| Duration::from_secs(positive_or(value, default).into());
        Some(ContainerProbe {
            container: self.container.id.clone(),
            kind,
            action,
            address: SocketAddr::new(ip, port),
            is_localhost,
            node_ip: self.is_host_network.then_some(node_ip),
            started_at: self.container.started_at?.to_system(),
            initial_delay: seconds_or(probe.initial_delay_seconds(), 0),
            period: seconds_or(probe.period_seconds(), 10),
            timeout: seconds_or(probe.timeout_seconds(), 1),
            success_threshold: positive_or(probe.success_threshold(), 1),
            failure_threshold: positive_or(probe.failure_threshold(), 3),
        })
    }

    /// Returns what the handler of a probe sends, and to which host and port. Returns `None` for an exec
    /// probe, a port name that the container lacks, and an unknown protocol.
    fn request<'h>(&self, handler: &'h v1::ProbeHandler) -> Option<ProbeRequest<'h>> {
        if let Some(get) = &handler.http_get {
            // `is_second` is false for the first value and for an empty field, and `None` for an unknown
            // value.
            let action = ProbeAction::Http {
                path: get.path().to_owned(),
                headers: get.http_headers.clone(),
                has_tls: is_second(get.scheme(), ["HTTP", "HTTPS"])?,
                is_http2: is_second(get.protocol(), ["HTTP1", "HTTP2"])?,
            };
            let port = self.port(get.port.as_ref()?)?;
            Some(ProbeRequest { action, host: get.host(), port })
        } else if let Some(tcp) = &handler.tcp_socket {
            let port = self.port(tcp.port.as_ref()?)?;
            Some(ProbeRequest { action: ProbeAction::Tcp, host: tcp.host(), port })
        } else if let Some(grpc) = &handler.grpc {
            let has_tls = is_second(grpc.mode(), ["Plaintext", "TLS"])?;
            let action = ProbeAction::Grpc { service: grpc.service().to_owned(), has_tls };
            // A gRPC probe has no host, and an empty one means the pod IP.
            Some(ProbeRequest { action, host: "", port: grpc.port() })
        } else {
            None
        }
    }

    fn port(&self, port: &IntOrString) -> Option<i32> {
        if port.str_val().is_empty() {
            return port.int_val;
        }
        self.spec.ports.iter().find(|named| named.name() == port.str_val())?.container_port
    }
}

/// Whether a field has the second of its two known values. The first one is the default. `None` for any other
/// value.
fn is_second(value: &str, [first, second]: [&str; 2]) -> Option<bool> {
    ["", first, second].contains(&value).then_some(value == second)
}
