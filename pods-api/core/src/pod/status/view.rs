//! The container runtime's view of a pod.
//!
//! Sandboxes and containers are sorted, the newest first.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use pods_api_proto::runtime::v1::{LinuxContainerResources, LinuxContainerUser};

use crate::pod::{ContainerId, KubeletIdentity, SandboxId};

/// A time from the runtime, in nanoseconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnixNanos(i64);

impl UnixNanos {
    /// Returns `None` for zero and negative values, which runtimes send if there is no time yet.
    pub fn new(nanos: i64) -> Option<Self> {
        (nanos > 0).then_some(Self(nanos))
    }

    /// Converts a time of the system's clock. Returns `None` if it is out of range.
    pub fn from_system(time: SystemTime) -> Option<Self> {
        Self::new(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos().try_into().ok()?)
    }

    pub(super) fn to_system(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.0.unsigned_abs())
    }

    /// Whole seconds since the epoch. Times in the API have no fractions.
    pub fn seconds(self) -> i64 {
        self.0 / 1_000_000_000
    }
}

/// The network namespace of a sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SandboxNetwork {
    Pod,
    Node,
}

/// One pod sandbox.
#[derive(Debug, Clone, PartialEq)]
pub struct Sandbox {
    pub id: SandboxId,
    /// The number of earlier sandboxes of the pod.
    pub attempt: u32,
    pub created_at: Option<UnixNanos>,
    pub is_ready: bool,
    /// Whether its runtime handler is known to run containers on the host's kernel.
    pub is_on_host: bool,
    /// Its network namespace. `None` if the runtime does not report it.
    pub network: Option<SandboxNetwork>,
    /// Whether the runtime returned a network status, even an empty one.
    pub has_network_status: bool,
    /// Its addresses in the runtime's order. Empty if one of them is invalid.
    pub ips: Vec<IpAddr>,
    /// The identity that the kubelet gave the pod, if it is a static pod.
    pub kubelet_identity: Option<Box<KubeletIdentity>>,
}

impl Sandbox {
    /// Whether it is ready, but has no pod IP. cri-dockerd shows that while the CNI plugin sets it up or
    /// tears it down.
    pub fn lacks_ips(&self) -> bool {
        self.is_ready
            && self.network == Some(SandboxNetwork::Pod)
            && self.has_network_status
            && self.ips.is_empty()
    }
}

/// The state of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    Created,
    Running,
    Exited,
    Unknown,
}

/// The exit of a container's first process, as an event reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    /// `None` if only the kernel has reported the exit, and cannot know its code.
    pub code: Option<i32>,
    pub at: Option<UnixNanos>,
}

/// A mount of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerMount {
    pub path: Box<str>,
    /// Whether the mount and all mounts below it are read-only.
    pub is_recursive_read_only: bool,
}

/// One container, running or not.
#[derive(Debug, Clone, PartialEq)]
pub struct Container {
    pub id: ContainerId,
    pub sandbox: SandboxId,
    /// Its name in the pod spec.
    pub name: Arc<str>,
    /// The number of earlier containers with the same name.
    pub attempt: u32,
    /// The restart count that the kubelet gave it when it was created.
    pub restart_count: i32,
    pub state: RunState,
    pub created_at: Option<UnixNanos>,
    pub started_at: Option<UnixNanos>,
    pub finished_at: Option<UnixNanos>,
    pub exit_code: i32,
    /// The runtime's reason for its state.
    pub reason: Box<str>,
    /// The runtime's message and the termination message.
    pub message: Box<str>,
    pub image: Box<str>,
    /// The image's digest reference.
    pub image_ref: Box<str>,
    /// The image that the pod's spec named when the container was created. containerd 1.6 does not report it.
    pub spec_image: Option<Arc<str>>,
    pub resources: Option<LinuxContainerResources>,
    pub user: Option<LinuxContainerUser>,
    pub mounts: Vec<ContainerMount>,
    /// Its stop signal, such as `SIGTERM`, if it differs from the runtime's default.
    pub stop_signal: Option<Box<str>>,
    /// An exit that an event has reported and that `state` does not show yet.
    pub unconfirmed_exit: Option<Exit>,
    /// Whether an event has reported that the OOM killer chose one of its processes.
    pub had_oom_kill: bool,
}

impl Container {
    /// Whether the runtime shows the container as running, or does not know its state.
    pub(super) fn may_run(&self) -> bool {
        matches!(self.state, RunState::Running | RunState::Unknown)
    }
}

/// The sandboxes and containers of one pod.
#[derive(Debug, Clone, PartialEq)]
pub struct RuntimePod {
    sandboxes: Vec<Sandbox>,
    containers: Vec<Container>,
    requested_at: Instant,
    listed_at: Instant,
}

impl RuntimePod {
    /// Creates the result of a read that was requested at `requested_at`. Sorts the sandboxes and containers.
    ///
    /// The attempt comes first, because creation times are wrong after the clock was set back. If attempts
    /// are equal, the creation time decides, and then the ID.
    pub fn new(requested_at: Instant, mut sandboxes: Vec<Sandbox>, mut containers: Vec<Container>) -> Self {
        sandboxes.sort_by_cached_key(|s| Reverse((s.attempt, s.created_at, s.id.clone())));
        // In a new sandbox, the kubelet can count the attempts of a sidecar from 0 again.
        let sandbox_of = |c: &Container| sandboxes.iter().find(|s| s.id == c.sandbox).map(|s| s.attempt);
        containers.sort_by_cached_key(|c| Reverse((sandbox_of(c), c.attempt, c.created_at, c.id.clone())));
        Self { sandboxes, containers, requested_at, listed_at: requested_at }
    }

    /// Records that the read has asked only for known IDs, which were last complete at `listed_at`.
    pub fn with_ids_from(self, listed_at: Instant) -> Self {
        Self { listed_at, ..self }
    }

    /// Creates a pod that the runtime does not have.
    pub fn absent(requested_at: Instant) -> Self {
        Self::new(requested_at, Vec::new(), Vec::new())
    }

    /// When this view was requested from the runtime. Later changes may be missing.
    pub fn requested_at(&self) -> Instant {
        self.requested_at
    }

    /// Sandboxes and containers that were created after this time may be missing.
    pub fn listed_at(&self) -> Instant {
        self.listed_at
    }

    pub fn container(&self, id: &ContainerId) -> Option<&Container> {
        self.containers.iter().find(|container| container.id == *id)
    }

    pub fn containers_mut(&mut self) -> &mut [Container] {
        &mut self.containers
    }

    pub fn sandboxes(&self) -> &[Sandbox] {
        &self.sandboxes
    }

    pub fn containers(&self) -> &[Container] {
        &self.containers
    }

    /// The newest sandbox, if it is ready. The addresses of other sandboxes do not count.
    pub fn active_sandbox(&self) -> Option<&Sandbox> {
        self.sandboxes.first().filter(|sandbox| sandbox.is_ready)
    }

    /// The containers with one name, newest first.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Container> {
        self.containers.iter().filter(move |container| &*container.name == name)
    }

    /// The last exit of the containers of each name, with its time. Older exits can leave a status and return
    /// to it.
    pub(crate) fn last_exits(&self) -> Vec<(&ContainerId, SystemTime)> {
        let exited_at = |it: &Container| it.unconfirmed_exit.and_then(|exit| exit.at).or(it.finished_at);
        let exits = self.containers.iter().filter_map(|container| {
            let time = exited_at(container)?;
            let last = self.named(&container.name).find(|other| exited_at(other).is_some())?;
            (last.id == container.id).then(|| (&container.id, time.to_system()))
        });
        exits.collect()
    }

    /// Whether both views show the same state, even if they were requested at different times.
    pub fn has_same_state(&self, other: &Self) -> bool {
        self.sandboxes == other.sandboxes && self.containers == other.containers
    }

    /// Whether the runtime has neither a sandbox nor a container of the pod.
    pub fn is_absent(&self) -> bool {
        self.sandboxes.is_empty() && self.containers.is_empty()
    }

    /// Whether a sandbox of the pod is ready, or a container may still run.
    pub(crate) fn is_running(&self) -> bool {
        let may_run = |container: &Container| container.may_run() && container.unconfirmed_exit.is_none();
        self.sandboxes.iter().any(|sandbox| sandbox.is_ready) || self.containers.iter().any(may_run)
    }
}
