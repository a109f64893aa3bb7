//! Edits the status that the kubelet reported for a pod, where the runtime or the kernel knows a newer fact.
//!
//! For example, the kubelet has reported a pod as ready, and the kernel now reports that its only container
//! has exited. The served status is then the report (`base`), with that container terminated and with `Ready`
//! false. All else stays as the kubelet wrote it. If the next report is older than that exit, the exit stays,
//! because the status that was served last (`previous`) counts, too.
//!
//! [`decide`] is the entry. [`choice`] says for each container whose word counts. [`reboot`] and
//! [`agreement`] say when an earlier status no longer does. `README.md` beside this file has each rule with
//! the kubelet's function that it follows. Nothing here does I/O or reads a clock.

mod agreement;
mod choice;
mod conditions;
mod containers;
mod convert;
mod decision;
mod divergence;
mod entry;
mod exit;
mod facts;
mod forgotten;
mod messages;
mod network;
mod node_controller;
mod phase;
mod pod_resources;
mod probe_plan;
mod probes;
mod qos;
mod reboot;
mod resources;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod view;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Instant;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;

pub(crate) use decision::{PodEvidence, decide};
pub use decision::{RuntimeFacts, StatusDecision};
pub use node_controller::is_marked;
pub use phase::awaits_start;
pub(crate) use probe_plan::ProbePlan;
pub use probe_plan::{ContainerProbe, ProbeAction, ProbeKind};
pub(crate) use probes::ProbeResult;
pub use reboot::revise_saved;
pub use view::{Container, ContainerMount, Exit, RunState, RuntimePod, Sandbox, SandboxNetwork, UnixNanos};

use super::{BaseOrigin, Now};
use choice::is_behind;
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
    /// Whether `base` was received after `runtime` was listed. A container that only `base` has can then be a
    /// new one.
    pub is_base_newer: bool,
    /// Whether `base` was even received after the statuses in `runtime` were requested. A sandbox that
    /// `runtime` shows as not ready can then have become ready.
    pub is_base_newer_than_read: bool,
    /// The status that was served last.
    pub previous: Option<&'a v1::PodStatus>,
    /// The pod in the container runtime.
    pub runtime: &'a RuntimePod,
    /// If not, `runtime` is empty and `base` counts as newer, so that the runtime contradicts nothing.
    pub has_runtime: bool,
    /// The runtime's name, which is the scheme of `containerID`.
    pub runtime_name: &'a str,
    /// The node's own addresses. Empty if no source reports them.
    pub node_addresses: &'a [IpAddr],
    /// Whether the kubelet will report the pod, even if there is no `base` yet.
    pub expects_report: bool,
    /// Whether the kubelet has reported the phase `Running` since the pod was last shown as pending.
    pub is_running_reported: bool,
    /// The results of this server's own probes. `None` unless it probes the pod.
    pub probe_results: Option<&'a [ProbeResult]>,
    /// Whether `base` had the node controller's mark, and so is older than this server's probes.
    pub is_marked: bool,
    /// When the node has booted, in seconds since the epoch. `None` without a runtime.
    pub booted_at: Option<i64>,
    /// The time, in seconds since the epoch.
    pub now: i64,
}

impl<'a> StatusInputs<'a> {
    /// Returns the inputs for a pod of which only metadata and spec are known: it has no report of the
    /// kubelet, no served status, and no state in the container runtime. Callers replace the fields that they
    /// know.
    fn without_runtime(pod: &'a v1::Pod, now: Now) -> Self {
        /// A pod without sandboxes and containers. No rule reads the time at which it was requested.
        static EMPTY: LazyLock<RuntimePod> = LazyLock::new(|| RuntimePod::absent(Instant::now()));
        Self {
            pod,
            base: None,
            origin: BaseOrigin::LastKnown,
            // So the empty `runtime` cannot contradict a report that the caller adds.
            is_base_newer: true,
            is_base_newer_than_read: false,
            previous: None,
            runtime: &EMPTY,
            has_runtime: false,
            runtime_name: "",
            node_addresses: &[],
            expects_report: false,
            // So a report of `Pending` may follow the phase `Running`.
            is_running_reported: true,
            probe_results: None,
            is_marked: false,
            booted_at: None,
            now: now.unix_seconds,
        }
    }
}

/// Derives the status to serve from the kubelet's report (`base`), the status that clients got last
/// (`previous`), and the state in the container runtime.
///
/// The result is stable: it stays the same if it is passed back as `previous`, with the other inputs
/// unchanged.
fn derive(inputs: &StatusInputs<'_>) -> v1::PodStatus {
    let facts = PodFacts::new(inputs.pod);

    // A pod in a final phase can run again, for example after a reboot. If it does, remove that phase from
    // both statuses.
    let reopened_base = reboot::reopened_base(inputs, &facts);
    let reopened_previous = reboot::reopened_previous(inputs);
    let inputs = StatusInputs {
        base: reopened_base.as_ref().or(inputs.base),
        previous: reopened_previous.as_ref().or(inputs.previous),
        ..*inputs
    };

    // Add to the report what a restarted kubelet has forgotten, and apply the rules.
    let base = restored_base(&inputs, &facts);
    let context = Context { inputs: StatusInputs { base: base.as_deref(), ..inputs }, facts: &facts };
    let mut status = context.status();

    if phase::may_succeed_in_shutdown(&inputs, &status) {
        phase::hold_back(&mut status, inputs.previous);
        return status;
    }

    // The rest handles one contradiction: the result has a final phase, but also a running container.
    let runs_in_final_phase =
        phase::is_terminal(status.phase()) && entry::all(&status).any(entry::is_running);
    if !runs_in_final_phase {
        return status;
    }

    // If clients already got a final phase, the running container disproves it. Derive the status again
    // without that phase. This recurses only once, because `previous` is then not final.
    if let Some(previous) = inputs.previous
        && phase::is_terminal(previous.phase())
    {
        return derive(&StatusInputs { previous: Some(&reboot::reopened(previous)), ..inputs });
    }

    // Otherwise, the final phase is new, as in an eviction, and waits until the container has exited. But
    // suppose that the phase comes from the API server, and there is no runtime to ask. The control plane may
    // have ended the pod of a lost node, and no exit would ever be reported. Then the phase does not wait.
    let will_learn_of_exit = inputs.has_runtime || inputs.origin != BaseOrigin::ApiServer;
    if will_learn_of_exit {
        phase::hold_back(&mut status, inputs.previous);
    }
    status
}

/// Returns the kubelet's status with what the kubelet has forgotten.
fn restored_base<'a>(inputs: &StatusInputs<'a>, facts: &PodFacts<'_>) -> Option<Cow<'a, v1::PodStatus>> {
    let base = inputs.base?;
    if !inputs.has_runtime {
        return Some(Cow::Borrowed(base));
    }

    let sandbox_created =
        inputs.runtime.active_sandbox().and_then(|sandbox| convert::time(sandbox.created_at));
    if begins_after_its_sandbox(inputs, facts) {
        // After restarts of the kubelet and of this server, only the runtime shows how long a static pod has
        // existed.
        let only_runtime = Context { inputs: StatusInputs { base: None, previous: None, ..*inputs }, facts };
        return Some(forgotten::restore(base, Some(&only_runtime.status()), sandbox_created));
    }
    Some(forgotten::restore(base, inputs.previous, sandbox_created))
}

/// Whether a static pod begins later than its sandbox, both in the kubelet's status and in the one that was
/// served last.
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

/// Whether the runtime's containers must be listed again, because the kubelet may know a container or a
/// sandbox that the last list lacks. `status` is the status that will be served.
fn needs_list(inputs: &StatusInputs<'_>, status: &v1::PodStatus) -> bool {
    // Only a report that has arrived after the last list can know more than that list.
    let Some(report) = inputs.base else { return false };
    if !inputs.is_base_newer {
        return false;
    }
    if runs_unknown_container(report, inputs.runtime) || conditions::is_sandbox_in_doubt(inputs) {
        return true;
    }

    // The kubelet removes the containers of a finished pod, so the list may rightly lack them.
    let is_finished = phase::is_terminal(status.phase());
    let differs_from_list = |entry: &v1::ContainerStatus| {
        let is_missing_from_list = !is_finished && entry::names_unknown_container(entry, inputs.runtime);
        let newest_listed = inputs.runtime.named(entry.name()).next();
        let has_other_id = newest_listed.is_some_and(|newest| !entry::is_about(entry, newest));
        is_missing_from_list || has_other_id
    };
    entry::all(status).any(differs_from_list)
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

impl<'a> Context<'a> {
    /// Returns the kubelet's report if nothing newer is known, and else a status with the newer facts.
    fn status(&self) -> v1::PodStatus {
        // If the runtime has nothing to add, only the status that clients got last can be newer than the
        // report.
        if let Some(report) = self.inputs.base
            && self.has_nothing_to_add(report)
        {
            let Some(last_served) = self.inputs.previous else { return report.clone() };
            if !is_behind(report, last_served) {
                return report.clone();
            }
            // The report is late. If it is from before the kubelet began the pod, and there is no runtime
            // either, there is nothing to build a status on.
            if !self.inputs.has_runtime && report.start_time.is_none() {
                return last_served.clone();
            }
        }

        // Derive the status of each container from the source that knows its furthest state.
        let containers = containers::derive(self, |name| choice::choose(&self.inputs, name));
        match self.inputs.base {
            Some(report) if self.is_base_current(report, &containers) => report.clone(),
            _ => self.compose(containers),
        }
    }

    /// Whether the runtime has nothing to add to the kubelet's status.
    fn has_nothing_to_add(&self, base: &v1::PodStatus) -> bool {
        let StatusInputs { runtime, has_runtime, .. } = self.inputs;
        // A pod without a start time is new to the kubelet, which does not create its containers yet.
        let is_idle = (self.is_base_terminal() || base.start_time.is_none())
            && !entry::all(base).any(entry::is_running);
        // A pod that the kubelet rejects after a reboot loses its entries, and its old containers stay in the
        // runtime.
        let is_rejected = self.is_base_terminal() && entry::all(base).next().is_none();
        let is_unknown = runtime.is_absent() && !conditions::is_sandbox_in_doubt(&self.inputs);
        !has_runtime || (is_idle && is_unknown) || (is_rejected && !runtime.is_running())
    }

    /// Builds a pod's status with these container statuses, and with the phase, conditions and addresses that
    /// follow from them. It starts from a copy of the kubelet's report, or from an empty status if there is
    /// none.
    fn compose(&self, containers: Vec<DerivedContainer<'_>>) -> v1::PodStatus {
        let phase = phase::phase(self, &containers);
        let mut status = self.inputs.base.cloned().unwrap_or_else(convert::empty_status);
        if status.phase() != phase {
            // Reason and message belong to the previous phase.
            status.reason = convert::text("");
            status.message = convert::text("");
            status.phase = convert::text(phase);
        }
        conditions::edit(&mut status.conditions, self, &containers, phase);
        status.start_time = self.start_time();
        status.observed_generation = self.observed_generation();

        // Fill in the fields that the kubelet would have reported.
        if status.qos_class().is_empty() {
            status.qos_class = convert::text(self.unreported_qos_class());
        }
        // Only some versions of the kubelet report the pod's resources. So compute them only if there is no
        // report and none will come. Otherwise, they could vanish with the first report.
        if !self.follows_kubelet() {
            let resources = pod_resources::pod_resources(self.facts);
            status.allocated_resources = resources.requests.clone();
            status.resources = Some(resources);
        }

        network::set(&mut status, self, network::pod_ips(self));
        containers::set(&mut status, containers);
        messages::limit(&mut status);
        status
    }

    /// The QoS class that was shown, or else the one that follows from the spec.
    fn unreported_qos_class(&self) -> &'a str {
        match self.inputs.previous {
            Some(previous) if !previous.qos_class().is_empty() => previous.qos_class(),
            _ => qos::class(self.facts),
        }
    }

    /// Whether the kubelet's status can be served as it is, because the runtime shows nothing newer.
    fn is_base_current(&self, base: &v1::PodStatus, containers: &[DerivedContainer<'_>]) -> bool {
        // A finished pod keeps its addresses, whatever its sandboxes have now.
        let shows_ips =
            self.is_base_terminal() || network::pod_ips(self).is_none_or(|ips| network::shows(base, &ips));
        !containers.iter().any(|container| container.differs_from_base)
            && shows_ips
            && conditions::shows_sandbox(self, base)
            && !phase::is_taken_back(self, base, containers)
    }

    /// Whether the fields that only some kubelets have must wait for this one's report. Otherwise they could
    /// vanish again.
    fn follows_kubelet(&self) -> bool {
        self.inputs.base.is_some() || self.inputs.expects_report
    }

    /// Whether the user and the resources of a container may be shown before a report. Each kubelet with the
    /// Pods API has them, and its report of a short container can come after that has ended.
    fn may_predict_settings(&self) -> bool {
        !self.follows_kubelet() || self.inputs.origin == BaseOrigin::Kubelet
    }

    /// The kubelet's entry of a container, and then the one that was shown last.
    fn entries_of(&self, name: &str) -> impl Iterator<Item = &'a v1::ContainerStatus> {
        [self.inputs.base, self.inputs.previous]
            .into_iter()
            .filter_map(move |status| entry::find(status, name))
    }

    fn is_base_terminal(&self) -> bool {
        self.inputs.base.is_some_and(|base| phase::is_terminal(base.phase()))
    }

    /// `startTime`: that of the kubelet, or the last one, or else the time at which the first sandbox was
    /// created.
    fn start_time(&self) -> Option<Time> {
        let mut statuses = [self.inputs.base, self.inputs.previous].into_iter().flatten();
        statuses
            .find_map(|status| status.start_time)
            .or_else(|| sandbox_time(self.inputs.runtime, self.facts))
    }

    /// The generation of the spec that the kubelet has processed. Never decreases. Kubernetes has this field
    /// from 1.33 on.
    fn observed_generation(&self) -> Option<i64> {
        let reported = match self.inputs.base {
            Some(base) => base.observed_generation,
            None => Some(self.facts.generation),
        };
        let shown = self.inputs.previous.and_then(|previous| previous.observed_generation);
        reported.max(shown.filter(|generation| *generation > 0))
    }

    fn now(&self) -> Time {
        convert::time_from_seconds(self.inputs.now)
    }
}
