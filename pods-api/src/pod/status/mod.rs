//! Derives the status of a pod from its spec, the status that the kubelet reported, the status that was served last,
//! and the state in the container runtime.
//!
//! [`choice`] decides for each container whose word counts. The other modules are the kubelet's rules. If the kubelet's
//! word counts everywhere, its status (`base`) is served as it is. This is a function without I/O or clock.
//!
//! The fields come from these places, the first choice first:
//!
//! - `ready` and `started`, with probes or a `postStart` hook: the base, or the last there was, if it is about this
//!   very container and that runs; false.
//! - Waiting reasons: the base, until a newer container has started; `ContainerCreating` or `PodInitializing`.
//! - `lastState`: the runtime's second newest container; what was shown before.
//! - The `message` of an exit: the base, if it is about this container; the kubelet's files; what was shown before.
//! - Resources: the base, with the runtime's limits and CPU shares while the container runs; the spec.
//! - `podIPs`: the newest sandbox, if it is ready; what was shown before.
//! - `hostIPs`, `qosClass` and `startTime`: the base; the Node, the spec and the sandboxes.

mod choice;
mod conditions;
mod containers;
mod convert;
mod divergence;
mod entry;
mod exit;
mod facts;
mod forgotten;
mod messages;
mod network;
mod phase;
mod pod_resources;
mod presence;
mod probes;
mod qos;
mod resources;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeMap;
use std::net::IpAddr;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;

pub(crate) use choice::is_behind;
pub(crate) use divergence::divergence;
pub(crate) use forgotten::begins_again;
pub(crate) use phase::hold_back;
pub(crate) use view::{
    Container, ContainerMount, Exit, RunState, RuntimePod, Sandbox, SandboxNetwork, UnixNanos,
};

use super::BaseOrigin;
use containers::DerivedContainer;
use facts::PodFacts;

type ResourceList = BTreeMap<String, ApiQuantity>;

/// What a pod's status is derived from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatusInputs<'a> {
    /// The pod. Only metadata and spec count.
    pub pod: &'a v1::Pod,
    /// The status that the kubelet reported.
    pub base: Option<&'a v1::PodStatus>,
    pub origin: BaseOrigin,
    /// Whether `base` was received after `runtime` was listed. A container that only `base` has can then be a new one.
    pub is_base_newer: bool,
    /// The status that was served last.
    pub previous: Option<&'a v1::PodStatus>,
    /// The pod in the container runtime.
    pub runtime: &'a RuntimePod,
    /// The runtime's name, which is the scheme of `containerID`.
    pub runtime_name: &'a str,
    /// The node's own addresses. Empty if no source reports them.
    pub node_addresses: &'a [IpAddr],
    /// The time, in seconds since the epoch.
    pub now: i64,
}

/// Derives the pod's status.
///
/// The same inputs give the same status, also if `previous` is that status.
pub(crate) fn derive(inputs: &StatusInputs<'_>) -> v1::PodStatus {
    let facts = PodFacts::new(inputs.pod);
    // After restarts of the kubelet and of this server, only the runtime shows how long a static pod has existed.
    let forgotten = begins_after_its_sandbox(inputs, &facts).then(|| {
        Context { inputs: StatusInputs { base: None, previous: None, ..*inputs }, facts: &facts }.status()
    });
    let previous = forgotten.as_ref().or(inputs.previous);
    let base = inputs.base.map(|base| forgotten::restore(base, previous));
    let inputs = StatusInputs { base: base.as_deref(), ..*inputs };
    let mut status = Context { inputs, facts: &facts }.status();
    hold_back(&mut status, inputs.previous);
    status
}

/// Whether a static pod begins later than its sandbox, both in the kubelet's status and in the one that was served last.
fn begins_after_its_sandbox(inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) -> bool {
    let created = sandbox_time(inputs.runtime, facts);
    let is_late = |status: &v1::PodStatus| forgotten::is_later(status.start_time, created);
    facts.is_static && inputs.base.is_some_and(is_late) && inputs.previous.is_none_or(is_late)
}

/// The time at which the first sandbox of the pod was created.
fn sandbox_time(runtime: &RuntimePod, facts: &PodFacts<'_>) -> Option<Time> {
    // A static pod can live again under its UID. Then its old sandboxes have ended.
    let sandboxes = runtime.sandboxes().iter().filter(|sandbox| sandbox.is_ready || !facts.is_static);
    convert::time(sandboxes.filter_map(|sandbox| sandbox.created_at).min())
}

/// Whether only a new list of the runtime can confirm the derived `status`, or the kubelet's.
pub(crate) fn needs_list(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> bool {
    let Some(base) = inputs.base.filter(|_| inputs.is_base_newer) else { return false };
    let is_unlisted = |entry: &v1::ContainerStatus| {
        let newest = inputs.runtime.named(entry.name()).next();
        let is_unknown = entry::names_unknown_container(entry, inputs.runtime);
        // The kubelet removes the containers of a finished pod.
        (is_unknown && !phase::is_terminal(status.phase()))
            || newest.is_some_and(|it| !entry::is_about(entry, it))
    };
    runs_unknown_container(base, inputs.runtime) || entry::all(status).any(is_unlisted)
}

/// Whether a status has a running container that the runtime does not.
pub(crate) fn runs_unknown_container(status: &v1::PodStatus, runtime: &RuntimePod) -> bool {
    entry::all(status).any(|entry| entry::is_running(entry) && entry::names_unknown_container(entry, runtime))
}

/// The inputs of all rules.
#[derive(Debug)]
struct Context<'a> {
    inputs: StatusInputs<'a>,
    facts: &'a PodFacts<'a>,
}

impl Context<'_> {
    fn status(&self) -> v1::PodStatus {
        // A pod without a start time is new to the kubelet, which does not create its containers yet.
        if let Some(base) = self.inputs.base
            && (self.is_base_terminal() || base.start_time.is_none())
            && self.inputs.runtime.is_absent()
            && !entry::all(base).any(entry::is_running)
            && !self.inputs.previous.is_some_and(|previous| is_behind(base, previous))
        {
            return base.clone();
        }
        let containers = containers::derive(self, |name| choice::choose(&self.inputs, name));
        let current = self.inputs.base.filter(|base| self.is_base_current(base, &containers));
        current.cloned().unwrap_or_else(|| self.compose(containers))
    }

    /// Makes a status with these containers.
    fn compose(&self, containers: Vec<DerivedContainer<'_>>) -> v1::PodStatus {
        let phase = phase::phase(self, &containers);
        let mut status = self.inputs.base.cloned().unwrap_or_default();
        if status.phase() != phase {
            // Reason and message belong to the previous phase.
            status.reason = None;
            status.message = None;
            status.phase = Some(phase.to_owned());
        }
        status.conditions = conditions::conditions(self, &containers, phase);
        status.start_time = self.start_time();
        status.observed_generation = self.observed_generation();
        if status.qos_class().is_empty() {
            let shown = self.inputs.previous.map_or("", |previous| previous.qos_class());
            status.qos_class = Some(if shown.is_empty() { qos::class(self.facts) } else { shown }.to_owned());
        }
        if self.inputs.base.is_none() {
            let resources = pod_resources::pod_resources(self.facts);
            status.allocated_resources = resources.requests.clone();
            status.resources = Some(resources);
        }
        network::set(&mut status, self, network::pod_ips(self));
        containers::set(&mut status, containers);
        messages::limit(&mut status);
        presence::complete(&mut status, self.inputs.base);
        status
    }

    /// Whether the kubelet's status can be served as it is, because the runtime shows nothing newer.
    fn is_base_current(&self, base: &v1::PodStatus, containers: &[DerivedContainer<'_>]) -> bool {
        // A finished pod keeps its addresses, whatever its sandboxes have now.
        let shows_ips =
            self.is_base_terminal() || network::pod_ips(self).is_none_or(|ips| network::shows(base, &ips));
        let was_terminal = self.inputs.previous.is_some_and(|previous| phase::is_terminal(previous.phase()));
        !containers.iter().any(|container| container.differs_from_base)
            && shows_ips
            && conditions::shows_sandbox(self, base)
            && (self.is_base_terminal() || !was_terminal)
    }

    fn is_base_terminal(&self) -> bool {
        self.inputs.base.is_some_and(|base| phase::is_terminal(base.phase()))
    }

    /// `startTime`: that of the kubelet, or the last one, or else the time at which the first sandbox was created.
    fn start_time(&self) -> Option<Time> {
        let mut statuses = [self.inputs.base, self.inputs.previous].into_iter().flatten();
        statuses
            .find_map(|status| status.start_time)
            .or_else(|| sandbox_time(self.inputs.runtime, self.facts))
    }

    /// The generation of the spec that the kubelet has processed. Never decreases.
    fn observed_generation(&self) -> Option<i64> {
        let reported = match self.inputs.base {
            Some(base) => base.observed_generation,
            None => Some(self.facts.generation),
        };
        let shown = self.inputs.previous.and_then(|previous| previous.observed_generation);
        reported.max(shown).filter(|generation| *generation > 0)
    }

    fn now(&self) -> Time {
        convert::time_from_seconds(self.inputs.now)
    }
}
