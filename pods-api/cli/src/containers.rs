//! `get containers`: lists the containers of pods with their main processes, cgroups and namespaces.

use pods_api_core::columns::{HIDDEN, Shown, is_sidecar};
use pods_api_core::pod::Now;
use pods_api_process::durations::format_duration;
use pods_api_proto::k8s::io::api::core::v1::{
    Container, ContainerState, ContainerStateTerminated, ContainerStatus, Pod,
};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use pods_api_proto::podsapi::v1::Container as KernelContainer;
use pods_api_wire::{Mask, format_rfc3339, without_scheme};
use serde_json::{Value, json};

use super::container_stream::ContainerFeed;
use super::error::ClientError;
use super::output::Printable;
use super::pods::ShownPod;

/// Characters of a container ID in the table, as in crictl. `lookup` finds the container by these.
const SHORT_ID: usize = 13;

/// Bytes of a message in the table. JSON has the whole message.
const SHORT_MESSAGE: usize = 300;

/// States of containers, as the table names them.
const RUNNING: &str = "Running";
const WAITING: &str = "Waiting";
const EXITED: &str = "Exited";
/// The pod has failed before the container was created: the kubelet has refused it, or an init container has
/// failed.
const NEVER_STARTED: &str = "NeverStarted";

/// The values of `--state`.
pub(super) const STATES: [&str; 4] = [RUNNING, WAITING, EXITED, NEVER_STARTED];

/// The fields of pods that the list of containers needs.
pub(super) fn container_fields() -> Mask {
    let paths = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"].map(|list| {
        let fields =
            ["name", "containerID", "image", "state", "lastState", "restartCount", "ready", "started"];
        fields.map(|field| format!("status.{list}.{field}")).join(",")
    });
    let planned = ["initContainers", "containers"].map(|list| format!("spec.{list}.name,spec.{list}.image"));
    let others = [
        "metadata.deletionTimestamp",
        "metadata.generation",
        "spec.initContainers.restartPolicy",
        "status.phase",
        "status.reason",
        "status.message",
    ]
    .map(str::to_owned);
    Mask::parse(&[&paths[..], &planned[..], &others[..]].concat().join(","))
        .expect("these are fields of a Pod")
}

/// One row of the list.
#[derive(Clone, Default, PartialEq)]
pub(super) struct ListedContainer {
    namespace: String,
    pod: String,
    pod_uid: String,
    name: String,
    /// `app`, `init`, `sidecar` or `ephemeral`.
    kind: &'static str,
    /// Empty if the container does not exist yet or its ID is hidden from the caller.
    id: String,
    image: String,
    state: &'static str,
    /// Why it waits or has ended. `Terminating` if it runs in a deleted pod.
    reason: String,
    /// What the kubelet says about that, or the container wrote when it ended.
    message: String,
    is_ready: Option<bool>,
    /// How the last run has ended.
    last_exit: Option<ContainerStateTerminated>,
    restarts: Option<i32>,
    /// What the kernel shows of a container that runs. Its PID is of the caller's PID namespace. Unknown
    /// numbers are 0.
    kernel: KernelContainer,
}

impl ListedContainer {
    /// The message of the state. In a back-off, that of the last exit says more.
    fn most_useful_message(&self) -> &str {
        let exit = self.last_exit.as_ref().map_or("", ContainerStateTerminated::message);
        if self.reason == "CrashLoopBackOff" && !exit.is_empty() { exit } else { &self.message }
    }

    /// Whether the container is in one of these states. Ignores the case of letters.
    pub(super) fn has_any_state(&self, states: &[String]) -> bool {
        states.iter().any(|state| state.eq_ignore_ascii_case(self.state))
    }

    /// The namespace, the pod and the name.
    pub(super) fn key(&self) -> [String; 3] {
        [&self.namespace, &self.pod, &self.name].map(Clone::clone)
    }
}

/// Lists the containers of `pods`: those in the pods' statuses, then those that the kubelet has not reported
/// yet. Fails if an access rule hides them.
pub(super) fn containers(pods: &[ShownPod]) -> Result<Vec<ListedContainer>, ClientError> {
    let mut all = Vec::new();
    for shown in pods {
        let state = |state| if shown.is_deleted { "Deleted" } else { state };
        let containers = pod_containers(&shown.decode()?, shown.shows_states).into_iter();
        all.extend(containers.map(|it| ListedContainer { state: state(it.state), ..it }));
    }
    if all.is_empty() {
        return if pods.is_empty() { Ok(all) } else { Err(ClientError::HiddenContainers) };
    }
    Ok(all)
}

/// Adds the PIDs, cgroups and namespaces of the containers that run.
pub(super) async fn add_processes(containers: &mut [ListedContainer], feed: &ContainerFeed) {
    let is_running = |container: &ListedContainer| container.state == RUNNING;
    let ids: Vec<_> = containers.iter().filter(|it| is_running(it)).map(|it| it.id.as_str()).collect();
    if !ids.is_empty() {
        let mut found = feed.find(&ids).await;
        for container in containers.iter_mut().filter(|it| is_running(it)) {
            container.kernel = found.remove(&container.id).unwrap_or_default();
        }
    }
}

/// Lists the containers of one pod. `shows_states` is whether the caller's access rule shows the states of
/// containers.
fn pod_containers(pod: &Pod, shows_states: bool) -> Vec<ListedContainer> {
    let Some(meta) = &pod.metadata else { return Vec::new() };
    let spec = pod.spec.clone().unwrap_or_default();
    let status = pod.status.clone().unwrap_or_default();
    // The status can have another name of the same image, so prefer that in the spec, as `kubectl describe`
    // does. But if the spec may have changed, only the status shows which image a container has started with.
    let image = |container: &ContainerStatus| {
        let has_started = container.state.as_ref().is_some_and(|state| state_name(state) != WAITING);
        if has_started && meta.generation() != 1 && !container.image().is_empty() {
            return container.image().to_owned();
        }
        let mut planned = spec.init_containers.iter().chain(&spec.containers);
        let planned = planned.find(|planned| planned.name() == container.name() && planned.image.is_some());
        planned.map_or_else(|| container.image(), Container::image).to_owned()
    };
    let listed = |kind: &'static str, container: &ContainerStatus| {
        let terminated = |state: &Option<ContainerState>| state.as_ref()?.terminated.clone();
        let last_exit = terminated(&container.state).or_else(|| terminated(&container.last_state));
        let (reason, message) = container.state.as_ref().map(explanation).unwrap_or_default();
        let is_running = container.state.as_ref().is_some_and(|state| state.running.is_some());
        let reason = if is_running && meta.deletion_timestamp.is_some() { "Terminating" } else { reason };
        // If the kubelet has ended the pod, for example at its deadline, only the pod's message says why.
        let message =
            if message.is_empty() && status.phase() == "Failed" { status.message() } else { message };
        ListedContainer {
            namespace: meta.namespace().to_owned(),
            pod: meta.name().to_owned(),
            pod_uid: meta.uid().to_owned(),
            name: container.name().to_owned(),
            kind,
            id: without_scheme(container.container_id()).to_owned(),
            image: image(container),
            state: container.state.as_ref().map_or(HIDDEN, state_name),
            reason: reason.to_owned(),
            message: message.to_owned(),
            is_ready: container.ready,
            last_exit,
            restarts: container.restart_count,
            kernel: KernelContainer::default(),
        }
    };
    let init_kind = |is_sidecar| if is_sidecar { "sidecar" } else { "init" };
    let init = status.init_container_statuses.iter();
    let mut containers: Vec<_> =
        init.map(|init| listed(init_kind(is_sidecar(init, &spec, &status)), init)).collect();
    containers.extend(status.container_statuses.iter().map(|container| listed("app", container)));
    containers.extend(status.ephemeral_container_statuses.iter().map(|debug| listed("ephemeral", debug)));
    let init = spec.init_containers.iter().map(|init| (init_kind(init.restart_policy() == "Always"), init));
    for (kind, planned) in init.chain(spec.containers.iter().map(|container| ("app", container))) {
        if containers.iter().all(|known| known.name != planned.name()) {
            containers.push(ListedContainer {
                namespace: meta.namespace().to_owned(),
                pod: meta.name().to_owned(),
                pod_uid: meta.uid().to_owned(),
                name: planned.name().to_owned(),
                kind,
                image: planned.image().to_owned(),
                state: if shows_states { WAITING } else { HIDDEN },
                // If the kubelet has refused the pod, these say why.
                reason: status.reason().to_owned(),
                message: status.message().to_owned(),
                ..Default::default()
            });
        }
    }
    let has_never_run =
        |it: &&mut ListedContainer| it.state == WAITING && it.id.is_empty() && it.last_exit.is_none();
    if status.phase() == "Failed" {
        for container in containers.iter_mut().filter(has_never_run) {
            container.state = NEVER_STARTED;
        }
    }
    containers
}

/// Returns a value of a protobuf message, unless it is the default.
fn known<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Returns the start of a container's ID.
pub(super) fn short_id(id: &str) -> String {
    id.chars().take(SHORT_ID).collect()
}

/// Returns a message as one line. Of a long one, such as a stack trace, returns the start and the end.
fn short_message(message: &str) -> String {
    let line = message.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.len() <= SHORT_MESSAGE {
        return line;
    }
    let start = &line[..line.floor_char_boundary(SHORT_MESSAGE / 2)];
    let end = &line[line.ceil_char_boundary(line.len() - SHORT_MESSAGE / 2)..];
    format!("{start} [...] {end}")
}

/// Writes an exit like `137 OOMKilled (5m ago)`.
fn describe_exit(exit: &ContainerStateTerminated) -> String {
    let reason = exit.reason.as_ref().filter(|reason| !reason.is_empty());
    let reason = reason.map(|reason| format!(" {reason}")).unwrap_or_default();
    let ago = end_of(exit).map(|end| Now::read().unix_seconds.saturating_sub(end));
    let ago = ago.map(|seconds| format!(" ({} ago)", format_duration(seconds))).unwrap_or_default();
    format!("{}{reason}{ago}", exit.exit_code())
}

/// When a container has ended, in seconds since 1970. `None` if nobody knows, as after
/// `ContainerStatusUnknown`.
fn end_of(exit: &ContainerStateTerminated) -> Option<i64> {
    exit.finished_at.as_ref().map(Time::seconds).filter(|end| *end > 0)
}

fn exit_json(exit: &ContainerStateTerminated) -> Value {
    let finished_at = end_of(exit).and_then(format_rfc3339);
    json!({
        "exitCode": exit.exit_code(), "reason": exit.reason(), "message": exit.message(), "finishedAt": finished_at,
    })
}

/// Names a state as crictl does.
fn state_name(state: &ContainerState) -> &'static str {
    match (&state.running, &state.terminated) {
        (Some(_), _) => RUNNING,
        (_, Some(_)) => EXITED,
        // The API defines a state without members as waiting.
        _ => WAITING,
    }
}

/// Returns the reason and the message of a state.
fn explanation(state: &ContainerState) -> (&str, &str) {
    match (&state.waiting, &state.terminated) {
        // The container is created, but has not started. `get pods` names this state in the same way.
        (Some(waiting), _) if waiting.reason().is_empty() => ("ContainerCreating", waiting.message()),
        (Some(waiting), _) => (waiting.reason(), waiting.message()),
        (_, Some(terminated)) => (terminated.reason(), terminated.message()),
        _ => ("", ""),
    }
}

impl Printable for ListedContainer {
    fn columns() -> Vec<(&'static str, Shown)> {
        vec![
            ("NAMESPACE", Shown::WithNamespace),
            ("POD", Shown::Always),
            ("CONTAINER", Shown::Always),
            ("ID", Shown::Always),
            ("IMAGE", Shown::Always),
            ("STATE", Shown::Always),
            ("READY", Shown::Always),
            ("REASON", Shown::Always),
            ("RESTARTS", Shown::Always),
            ("PID", Shown::Always),
            ("TYPE", Shown::Wide),
            ("LAST EXIT", Shown::Wide),
            ("MESSAGE", Shown::Wide),
            ("MNT NS", Shown::Wide),
            ("NET NS", Shown::Wide),
            ("PID NS", Shown::Wide),
            ("CGROUP ID", Shown::Wide),
            ("CGROUP PATH", Shown::Wide),
        ]
    }

    fn cells(&self) -> Vec<String> {
        let or_hidden = |text: &str| if text.is_empty() { HIDDEN.to_owned() } else { text.to_owned() };
        let number =
            |number: Option<i32>| number.map_or_else(|| HIDDEN.to_owned(), |number| number.to_string());
        let inode = |inode: u64| known(inode).map_or_else(|| HIDDEN.to_owned(), |inode| inode.to_string());
        vec![
            or_hidden(&self.namespace),
            or_hidden(&self.pod),
            or_hidden(&self.name),
            or_hidden(&short_id(&self.id)),
            or_hidden(&self.image),
            self.state.to_owned(),
            self.is_ready.map_or(HIDDEN, |is_ready| if is_ready { "yes" } else { "no" }).to_owned(),
            or_hidden(&self.reason),
            number(self.restarts),
            number(known(self.kernel.pid)),
            self.kind.to_owned(),
            self.last_exit.as_ref().map_or_else(|| HIDDEN.to_owned(), describe_exit),
            or_hidden(&short_message(self.most_useful_message())),
            inode(self.kernel.mount_namespace),
            inode(self.kernel.network_namespace),
            inode(self.kernel.pid_namespace),
            inode(self.kernel.cgroup_ids.first().copied().unwrap_or(0)),
            or_hidden(&self.kernel.cgroup_path),
        ]
    }

    fn json(&self) -> Result<Value, ClientError> {
        let kernel = &self.kernel;
        let mut container = json!({
            "namespace": self.namespace, "pod": self.pod, "podUid": self.pod_uid, "name": self.name,
            "type": self.kind, "id": self.id, "image": self.image, "state": self.state, "reason": self.reason,
            "message": self.message, "ready": self.is_ready, "lastExit": self.last_exit.as_ref().map(exit_json),
            "restarts": self.restarts, "pid": known(kernel.pid), "cgroupId": kernel.cgroup_ids.first(),
            "cgroupIds": known(kernel.cgroup_ids.as_slice()), "cgroupPath": known(kernel.cgroup_path.as_str()),
            "mountNamespace": known(kernel.mount_namespace), "networkNamespace": known(kernel.network_namespace),
            "pidNamespace": known(kernel.pid_namespace),
        });
        // A template prints nothing for a missing field, but `null` for this value.
        container.as_object_mut().expect("this is an object").retain(|_, value| !value.is_null());
        Ok(container)
    }

    /// Uses the ID, as crictl does.
    fn name(&self) -> Option<String> {
        (!self.id.is_empty()).then(|| format!("container/{}", self.id))
    }
}

#[cfg(test)]
mod tests;
