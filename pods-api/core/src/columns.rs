//! The columns in which kubectl shows a pod, for `pods-api get pods` and for the tables of the Kubernetes
//! API.
//!
//! STATUS, READY and RESTARTS follow kubectl's rules, so that both tools show the same text for the same pod.
//! The one exception is a container that waits without a reason. A column shows `-` if the caller's access
//! rule hides the fields that it is computed from.

use k8s::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodIp, PodSpec, PodStatus,
};
use k8s::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use pods_api_process::durations::format_duration;
use pods_api_proto::k8s::io as k8s;
use pods_api_wire::Mask;
use pods_api_wire::annotations::CONFIG_SEEN;

const UNKNOWN: &str = "<unknown>";
pub const NONE: &str = "<none>";

/// Shown for a value that is unknown or hidden from the caller.
pub const HIDDEN: &str = "-";

/// When a column is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shown {
    Always,
    /// With `-A`.
    WithNamespace,
    /// With `-o wide`.
    Wide,
    /// With `--show-labels`.
    WithLabels,
}

/// The name of each column, when it is shown, and its description, in the order of the cells in [`PodRow`].
pub const COLUMNS: [(&str, Shown, &str); 11] = [
    ("Namespace", Shown::WithNamespace, "The namespace of the pod."),
    ("Name", Shown::Always, "The name of the pod, unique in its namespace."),
    ("Ready", Shown::Always, "How many of the pod's containers are ready."),
    ("Status", Shown::Always, "The pod's phase, or why it is not running."),
    ("Restarts", Shown::Always, "How often containers were restarted, and when for the last time."),
    ("Age", Shown::Always, "The time since the pod was created."),
    ("IP", Shown::Wide, "The pod's first IP address."),
    ("Node", Shown::Wide, "The node that the pod runs on."),
    ("Nominated Node", Shown::Wide, "The node on which the pod will run once other pods have left it."),
    ("Readiness Gates", Shown::Wide, "How many of the pod's readiness gates are true."),
    ("Labels", Shown::WithLabels, "The labels of the pod."),
];

/// The index of STATUS.
const STATUS: usize = 3;

/// The table row of one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodRow([String; COLUMNS.len()]);

impl PodRow {
    /// Computes the cells of `pod`. `now` is in seconds since the Unix epoch. Cells that need fields outside
    /// of `visible` show `-`.
    pub fn new(pod: &Pod, now: i64, visible: &Mask) -> Self {
        let default_meta = ObjectMeta::default();
        let default_spec = PodSpec::default();
        let default_status = PodStatus::default();
        let meta = pod.metadata.as_ref().unwrap_or(&default_meta);
        let spec = pod.spec.as_ref().unwrap_or(&default_spec);
        let status = pod.status.as_ref().unwrap_or(&default_status);

        let summary = PodSummary::new(meta, spec, status);
        let cell = |fields: &[&str], text: String| {
            if fields.iter().all(|field| visible.contains(field)) { text } else { HIDDEN.to_owned() }
        };
        let restarts = match summary.restarts {
            Restarts { count, last: Some(at) } if count > 0 => {
                format!("{count} ({} ago)", format_duration(now.saturating_sub(at)))
            }
            Restarts { count, .. } => count.to_string(),
        };
        let created = creation_time(pod);
        let age = created.map_or_else(|| UNKNOWN.to_owned(), |at| format_duration(now.saturating_sub(at)));
        let labels: Vec<_> = meta.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let address_field = if visible.contains("status.podIP") { "status.podIP" } else { "status.podIPs" };
        Self([
            cell(&["metadata.namespace"], meta.namespace().to_owned()),
            cell(&["metadata.name"], meta.name().to_owned()),
            cell(
                &[
                    "spec.containers.name",
                    "status.containerStatuses.ready",
                    "status.containerStatuses.state.running",
                    "status.containerStatuses.state.terminated.exitCode",
                    "status.containerStatuses.state.waiting.reason",
                ],
                format!("{}/{}", summary.ready, summary.containers),
            ),
            cell(&["status.phase"], summary.status),
            cell(&["status.containerStatuses.restartCount"], restarts),
            cell(&["metadata.creationTimestamp"], age),
            cell(&[address_field], or_none(status.pod_i_ps.first().map_or(status.pod_ip(), PodIp::ip))),
            cell(&["spec.nodeName"], or_none(spec.node_name())),
            cell(&["status.nominatedNodeName"], or_none(status.nominated_node_name())),
            cell(&["spec.readinessGates", "status.conditions"], readiness_gates(spec, status)),
            cell(&["metadata.labels"], or_none(&labels.join(","))),
        ])
    }

    /// Changes STATUS to `Deleted`.
    pub fn deleted(mut self) -> Self {
        "Deleted".clone_into(&mut self.0[STATUS]);
        self
    }

    pub fn cells(&self) -> &[String] {
        &self.0
    }
}

/// What READY, STATUS and RESTARTS show.
struct PodSummary {
    /// The phase, or a reason that says more.
    status: String,
    ready: usize,
    containers: usize,
    restarts: Restarts,
}

impl PodSummary {
    fn new(meta: &ObjectMeta, spec: &PodSpec, status: &PodStatus) -> Self {
        let sidecars = spec.init_containers.iter().filter(|init| init.restart_policy() == "Always").count();
        let is_gated = status
            .conditions
            .iter()
            .any(|it| it.r#type() == "PodScheduled" && it.reason() == "SchedulingGated");
        let text = match status.reason() {
            _ if is_gated => "SchedulingGated",
            "" => status.phase(),
            reason => reason,
        };
        let mut summary = Self {
            status: text.to_owned(),
            ready: 0,
            containers: spec.containers.len() + sidecars,
            restarts: Restarts::default(),
        };
        let is_initialized = is_true(status, "Initialized");
        let are_init_containers_done = summary.add_init_containers(spec, status, is_initialized);
        if are_init_containers_done || is_initialized {
            summary.add_containers(status);
        }
        if meta.deletion_timestamp.is_some() {
            if status.reason() == "NodeLost" {
                "Unknown".clone_into(&mut summary.status);
            } else if !matches!(status.phase(), "Succeeded" | "Failed") {
                "Terminating".clone_into(&mut summary.status);
            }
        }
        summary
    }

    /// Adds the init containers up to the first one that is not done. Returns true if all are done.
    ///
    /// Restarts of ordinary init containers count until the pod is initialized, restarts of sidecars always.
    fn add_init_containers(&mut self, spec: &PodSpec, status: &PodStatus, is_initialized: bool) -> bool {
        let mut all_restarts = Restarts::default();
        for (index, container) in status.init_container_statuses.iter().enumerate() {
            let is_sidecar = is_sidecar(container, spec, status);
            all_restarts.add(container);
            if is_sidecar {
                self.restarts.add(container);
            }
            let terminated = terminated(container.state.as_ref());
            if terminated.is_some_and(|state| state.exit_code() == 0) {
                continue;
            }
            if is_sidecar && container.started() {
                self.ready += usize::from(container.ready());
                continue;
            }
            self.status = match (terminated, waiting_reason(container)) {
                (Some(state), _) => format!("Init:{}", exit_reason(state)),
                (None, Some(reason)) if reason != "PodInitializing" => format!("Init:{reason}"),
                _ => {
                    let count = spec.init_containers.len().max(status.init_container_statuses.len());
                    format!("Init:{index}/{count}")
                }
            };
            if !is_initialized {
                self.restarts = all_restarts;
            }
            return false;
        }
        true
    }

    /// Adds the regular containers. STATUS becomes the reason of the first one that waits or has exited.
    fn add_containers(&mut self, status: &PodStatus) {
        let mut is_running = false;
        let mut failure = None;
        for container in status.container_statuses.iter().rev() {
            self.restarts.add(container);
            if let Some(reason) = waiting_reason(container) {
                reason.clone_into(&mut self.status);
            } else if container.state.as_ref().is_some_and(|state| state.waiting.is_some()) {
                // The container is created, but has not started. kubectl would show the phase, often
                // `Running`.
                "ContainerCreating".clone_into(&mut self.status);
            } else if let Some(state) = terminated(container.state.as_ref()) {
                self.status = exit_reason(state);
                if state.exit_code() != 0 {
                    failure = Some(self.status.clone());
                }
            } else if container.ready()
                && container.state.as_ref().is_some_and(|state| state.running.is_some())
            {
                is_running = true;
                self.ready += 1;
            }
        }
        // `Completed` is the reason of one container, but others may still run or have failed.
        if self.status == "Completed" {
            self.status = match failure {
                _ if is_running && is_true(status, "Ready") => "Running".to_owned(),
                Some(failure) => failure,
                None if is_running => "NotReady".to_owned(),
                None => return,
            };
        }
    }
}

/// The number of restarts, and when the last one was, in seconds since the Unix epoch.
#[derive(Default)]
struct Restarts {
    count: i64,
    last: Option<i64>,
}

impl Restarts {
    fn add(&mut self, container: &ContainerStatus) {
        self.count += i64::from(container.restart_count());
        let ended =
            terminated(container.last_state.as_ref()).and_then(|state| seconds(state.finished_at.as_ref()));
        self.last = self.last.max(ended);
    }
}

fn terminated(state: Option<&ContainerState>) -> Option<&ContainerStateTerminated> {
    state.and_then(|state| state.terminated.as_ref())
}

fn waiting_reason(container: &ContainerStatus) -> Option<&str> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    Some(waiting.reason()).filter(|reason| !reason.is_empty())
}

fn exit_reason(state: &ContainerStateTerminated) -> String {
    match (state.reason(), state.signal()) {
        ("", 0) => format!("ExitCode:{}", state.exit_code()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

/// Whether an init container is a sidecar.
pub fn is_sidecar(container: &ContainerStatus, spec: &PodSpec, status: &PodStatus) -> bool {
    match spec.init_containers.iter().find(|init| init.name() == container.name()) {
        Some(init) => init.restart_policy() == "Always",
        // The spec is hidden from this caller. After the initialization, only sidecars run.
        None => container.started() && (is_true(status, "Initialized") || status.phase() == "Running"),
    }
}

fn is_true(status: &PodStatus, condition: &str) -> bool {
    status.conditions.iter().any(|it| it.r#type() == condition && it.status() == "True")
}

/// Returns when the pod was created.
///
/// A static pod has no `creationTimestamp`. It was created when the kubelet read its manifest. But a
/// restarted kubelet reads the manifest again: if a container started before that time, the earliest known
/// start counts instead.
pub fn creation_time(pod: &Pod) -> Option<i64> {
    let metadata = pod.metadata.as_ref();
    if let Some(created) = seconds(metadata.and_then(|metadata| metadata.creation_timestamp.as_ref())) {
        return Some(created);
    }

    let status = pod.status.as_ref();
    let first_container = status.and_then(first_container_start);
    if let Some(seen) = metadata.and_then(config_seen)
        && first_container.is_none_or(|start| start >= seen)
    {
        return Some(seen);
    }

    let started = seconds(status.and_then(|status| status.start_time.as_ref()));
    started.into_iter().chain(first_container).min()
}

/// When the kubelet read the pod, in seconds since the Unix epoch.
fn config_seen(metadata: &ObjectMeta) -> Option<i64> {
    let seen: jiff::Timestamp = metadata.annotations.get(CONFIG_SEEN)?.parse().ok()?;
    Some(seen.as_second())
}

/// The earliest start of a container in the status.
fn first_container_start(status: &PodStatus) -> Option<i64> {
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let states = containers.flat_map(|container| [&container.state, &container.last_state]).flatten();
    let starts = states.flat_map(|state| {
        let running = state.running.as_ref().and_then(|running| running.started_at.as_ref());
        [running, state.terminated.as_ref().and_then(|terminated| terminated.started_at.as_ref())]
    });
    // The kubelet reports 1970 for a container that could not start.
    starts.filter_map(seconds).filter(|start| *start > 0).min()
}

fn seconds(time: Option<&Time>) -> Option<i64> {
    time.and_then(|time| time.seconds)
}

/// Formats the number of readiness gates whose condition is true, such as `1/2`.
fn readiness_gates(spec: &PodSpec, status: &PodStatus) -> String {
    let gates = &spec.readiness_gates;
    let ready = gates.iter().filter(|gate| is_true(status, gate.condition_type())).count();
    if gates.is_empty() { NONE.to_owned() } else { format!("{ready}/{}", gates.len()) }
}

fn or_none(text: &str) -> String {
    if text.is_empty() { NONE.to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests;
