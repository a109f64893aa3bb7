//! The pod's conditions. One whose status stays keeps the kubelet's reason and message.

use super::containers::DerivedContainer;
use super::facts::{PodFacts, Role};
use super::view::{Sandbox, SandboxNetwork};
use super::{Context, StatusInputs, Time, convert, entry, phase, runs_unknown_container, v1};

const READY_TO_START: &str = "PodReadyToStartContainers";
const INITIALIZED: &str = "Initialized";
pub(super) const READY: &str = "Ready";
pub(super) const CONTAINERS_READY: &str = "ContainersReady";
const SCHEDULED: &str = "PodScheduled";
/// The conditions that this server derives, in the kubelet's order.
pub(super) const DERIVED: [&str; 5] = [READY_TO_START, INITIALIZED, READY, CONTAINERS_READY, SCHEDULED];
const COMPLETED: &str = "PodCompleted";
const FAILED: &str = "PodFailed";

/// A condition before it has its times.
#[derive(Debug, Clone, Default)]
struct ConditionValue {
    is_true: bool,
    reason: &'static str,
    message: String,
}

impl ConditionValue {
    fn of(is_true: bool) -> Self {
        Self { is_true, ..Self::default() }
    }

    fn no(reason: &'static str, message: String) -> Self {
        Self { is_true: false, reason, message }
    }
}

/// Changes those of the reported `conditions` that the derived `containers` or the sandbox contradict, and
/// adds the missing ones. `phase` is the phase that will be served, which can be ahead of the kubelet's.
pub(super) fn edit(
    conditions: &mut Vec<v1::PodCondition>,
    context: &Context<'_>,
    containers: &[DerivedContainer<'_>],
    phase: &str,
) {
    // The values follow the kubelet's phase, if it has reported one.
    let reported_phase = context.inputs.base.map_or(phase, v1::PodStatus::phase);
    let values = derive_values(context, containers, reported_phase, conditions);
    // Suppose that the pod has finished, and a restarted kubelet reports an earlier phase. The conditions
    // that clients got with the reason `PodCompleted` or `PodFailed` must then stay.
    let keeps_final_reasons = phase::is_terminal(phase) && !context.is_base_terminal();
    let has_newly_ready_container = has_newly_ready_container(context, containers);

    for (index, (kind, value)) in DERIVED.into_iter().zip(values).enumerate() {
        let Some(value) = value else { continue };
        let later_kinds = &DERIVED[index..];
        let condition = find_or_insert(conditions, kind, later_kinds);

        // The kubelet can report a pod as unready although its containers are ready, as in an eviction. So a
        // reported readiness becomes true only if a container has become ready since the report.
        let is_reported = condition.status.is_some();
        let claims_readiness = value.is_true && [READY, CONTAINERS_READY].contains(&kind);
        let keeps_reported_readiness = is_reported && claims_readiness && !has_newly_ready_container;

        if keeps_final_reasons && let Some(shown) = shown_final_condition(context, kind) {
            condition.clone_from(shown);
        } else if !keeps_reported_readiness {
            change_status(condition, context, &value);
        }
        condition.last_transition_time = Some(transition_time(context, kind, condition.status()));
    }
}

/// Gives a condition this value. If it has the value's status already, it keeps its reason and message.
fn change_status(condition: &mut v1::PodCondition, context: &Context<'_>, value: &ConditionValue) {
    let status = if value.is_true { "True" } else { "False" };
    if condition.status() == status {
        return;
    }
    condition.status = Some(status.to_owned());
    condition.reason = convert::text(value.reason);
    condition.message = convert::text(&value.message);
    condition.observed_generation = context.observed_generation();
}

/// The value of each condition in [`DERIVED`], in that order. `None` if the value is not known.
///
/// `reported` has the conditions of the kubelet's report, among them those of the readiness gates.
fn derive_values(
    context: &Context<'_>,
    containers: &[DerivedContainer<'_>],
    phase: &str,
    reported: &[v1::PodCondition],
) -> [Option<ConditionValue>; 5] {
    let ready_to_start = ready_to_start(context);
    let initialized = initialized(context, containers, phase);
    let containers_ready = containers_ready(containers, phase);
    let ready = ready(context.facts, &containers_ready, reported);
    let scheduled = ConditionValue::of(true);
    [ready_to_start, Some(initialized), Some(ready), Some(containers_ready), Some(scheduled)]
}

/// Whether a container is ready that the kubelet has not reported as ready.
fn has_newly_ready_container(context: &Context<'_>, containers: &[DerivedContainer<'_>]) -> bool {
    let was_ready = |name| entry::find(context.inputs.base, name).is_some_and(v1::ContainerStatus::ready);
    containers.iter().any(|it| it.status.ready() && !was_ready(it.spec.name))
}

/// Returns the condition whose type is `kind`. If it is missing, adds it without a status: before the first
/// condition whose type is in `later_kinds`, or else at the end. That keeps the kubelet's order.
fn find_or_insert<'a>(
    conditions: &'a mut Vec<v1::PodCondition>,
    kind: &str,
    later_kinds: &[&str],
) -> &'a mut v1::PodCondition {
    if let Some(position) = conditions.iter().position(|it| it.r#type() == kind) {
        return &mut conditions[position];
    }
    let next = conditions.iter().position(|it| later_kinds.contains(&it.r#type()));
    let position = next.unwrap_or(conditions.len());
    let new = v1::PodCondition {
        r#type: convert::text(kind),
        last_probe_time: Some(Time::default()),
        ..Default::default()
    };
    conditions.insert_mut(position, new)
}

/// The condition of this type that was shown last, if it has its reason from a final phase.
fn shown_final_condition<'a>(context: &Context<'a>, kind: &str) -> Option<&'a v1::PodCondition> {
    find(&context.inputs.previous?.conditions, kind).filter(|shown| is_final(shown))
}

/// Whether a condition has its reason from a final phase.
pub(super) fn is_final(condition: &v1::PodCondition) -> bool {
    [COMPLETED, FAILED].contains(&condition.reason())
}

/// The condition of one type.
pub(super) fn find<'a>(conditions: &'a [v1::PodCondition], kind: &str) -> Option<&'a v1::PodCondition> {
    conditions.iter().find(|condition| condition.r#type() == kind)
}

/// The condition `PodReadyToStartContainers`. `None` if neither a runtime nor a status has an answer.
///
/// Only some kubelets give this condition a reason, so this server gives none.
fn ready_to_start(context: &Context<'_>) -> Option<ConditionValue> {
    let is_usable = is_sandbox_usable(context)?;
    // The kubelet can learn of a sandbox's end before this server does.
    let is_end_reported = |report| is_sandbox_ready(report) == Some(false) && shows_sandbox(context, report);
    let stays_unready = context.inputs.has_runtime && context.inputs.base.is_some_and(is_end_reported);
    Some(ConditionValue::of(is_usable && !stays_unready))
}

/// Whether the runtime has a sandbox in which containers can start: the newest sandbox is the only ready one,
/// and its network is what the spec asks for.
///
/// Without a runtime, returns what was served or reported last, and `None` if that status does not say.
fn is_sandbox_usable(context: &Context<'_>) -> Option<bool> {
    let StatusInputs { runtime, base, previous, has_runtime, .. } = context.inputs;
    let last_answer = previous.or(base).and_then(is_sandbox_ready);
    if !has_runtime {
        return last_answer;
    }
    let Some(active) = runtime.active_sandbox() else { return Some(is_sandbox_in_doubt(&context.inputs)) };

    let is_only_ready_one = runtime.sandboxes().iter().filter(|sandbox| sandbox.is_ready).count() == 1;
    let expected = if context.facts.spec.host_network() { SandboxNetwork::Node } else { SandboxNetwork::Pod };
    let has_expected_network = active.network.is_none_or(|network| network == expected);
    // A new sandbox is not usable before it has its pod IPs. One that was ready before can lose them while
    // its network is torn down, and stays ready until it stops.
    let was_ready = last_answer == Some(true);
    let awaits_ips = active.lacks_ips() && !was_ready;
    Some(is_only_ready_one && has_expected_network && !awaits_ips)
}

/// Whether the runtime's view lacks a ready sandbox, but is too old to show that the sandbox has ended.
///
/// The kubelet can report a new sandbox before this server has read it, and clients get that report. A view
/// that was requested before the current report arrived can be from before the sandbox's start, or from after
/// its end. So can that report, if it comes from another source. Only another read can tell, so the sandbox
/// stays ready until then.
pub(super) fn is_sandbox_in_doubt(inputs: &StatusInputs<'_>) -> bool {
    let was_served = inputs.previous.and_then(is_sandbox_ready) == Some(true);
    let is_finished = inputs.base.is_some_and(|report| phase::is_terminal(report.phase()));
    was_served && !is_finished && inputs.is_base_newer_than_read && inputs.runtime.active_sandbox().is_none()
}

/// Whether a status has `PodReadyToStartContainers` as true. `None` if it lacks that condition.
pub(super) fn is_sandbox_ready(status: &v1::PodStatus) -> Option<bool> {
    find(&status.conditions, READY_TO_START).map(|condition| condition.status() == "True")
}

/// Whether the kubelet's `report` is up to date about the pod's sandbox.
///
/// `false` means that the sandbox has become ready, or has ended, since the report. Both can happen without a
/// change of any container.
pub(super) fn shows_sandbox(context: &Context<'_>, report: &v1::PodStatus) -> bool {
    if is_sandbox_in_doubt(&context.inputs) {
        return is_sandbox_ready(report) == Some(true);
    }
    // A report without the condition says nothing that could be outdated.
    let Some(is_reported_ready) = is_sandbox_ready(report) else { return true };
    let ready_in_runtime = context.inputs.runtime.active_sandbox();
    match (is_reported_ready, ready_in_runtime) {
        (true, Some(_)) | (false, None) => true,
        (false, Some(sandbox)) => !has_sandbox_become_ready(context, report, sandbox),
        (true, None) => !has_sandbox_ended(context, report),
    }
}

/// Whether `sandbox` has become ready since the kubelet's `report`. Assumes that the runtime has `sandbox` as
/// ready, and that the report has no ready sandbox.
fn has_sandbox_become_ready(context: &Context<'_>, report: &v1::PodStatus, sandbox: &Sandbox) -> bool {
    // The kubelet starts no container of a finished pod.
    if phase::is_terminal(report.phase()) {
        return false;
    }

    // If the report has a container of this sandbox, the kubelet knew the sandbox, and still found it
    // unready. It may have seen its end first, or demand more of a sandbox than this server does.
    let is_reported = |container| entry::all(report).any(|entry| entry::is_about(entry, container));
    let mut in_sandbox = context.inputs.runtime.containers().iter().filter(|it| it.sandbox == sandbox.id);
    if in_sandbox.any(is_reported) {
        return false;
    }

    // The runtime's `ready` is not enough. For example, the sandbox may still wait for its pod IP.
    is_sandbox_usable(context) == Some(true)
}

/// Whether the sandbox has ended since the kubelet's `report`. Assumes that the report has a ready sandbox,
/// and that the runtime has none.
fn has_sandbox_ended(context: &Context<'_>, report: &v1::PodStatus) -> bool {
    let StatusInputs { runtime, previous, is_base_newer: is_report_newer_than_list, .. } = context.inputs;
    // For a finished pod, the report counts, unless it would take back an end that clients already got.
    if phase::is_terminal(report.phase()) {
        let was_end_served = previous.and_then(is_sandbox_ready) == Some(false);
        return was_end_served;
    }
    if !is_report_newer_than_list {
        return true;
    }

    // The report can be about a sandbox that was created after the runtime was listed. There are two signs of
    // that: the list has nothing of the pod yet, or it lacks a container that the report has as running.
    let is_new_pod = runtime.is_absent() && !context.facts.is_deleted;
    let may_be_new_sandbox = is_new_pod || runs_unknown_container(report, runtime);
    !may_be_new_sandbox
}

/// The condition `ContainersReady`: the pod has not finished, and all sidecars and regular containers are
/// ready. The message names the unready ones, sidecars first, as in the spec.
fn containers_ready(containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase::is_terminal(phase) {
        let reason = if phase == phase::SUCCEEDED { COMPLETED } else { FAILED };
        return ConditionValue::no(reason, String::new());
    }

    let unready_names = |role| {
        let unready = containers.iter().filter(move |it| it.spec.role == role && !it.status.ready());
        unready.map(|container| container.spec.name)
    };
    let unready: Vec<_> = unready_names(Role::Sidecar).chain(unready_names(Role::Regular)).collect();
    if unready.is_empty() {
        return ConditionValue::of(true);
    }
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    ConditionValue::no("ContainersNotReady", message)
}

/// The condition `Ready`: the containers are ready, and the `reported` conditions have each readiness gate of
/// the spec as true.
fn ready(
    facts: &PodFacts<'_>,
    containers_ready: &ConditionValue,
    reported: &[v1::PodCondition],
) -> ConditionValue {
    if !containers_ready.is_true {
        return containers_ready.clone();
    }

    let gates = facts.spec.readiness_gates.iter();
    let problems: Vec<_> = gates.filter_map(|gate| gate_problem(gate, reported)).collect();
    if problems.is_empty() {
        ConditionValue::of(true)
    } else {
        ConditionValue::no("ReadinessGatesNotReady", problems.join(", "))
    }
}

/// The message for a readiness gate that keeps the pod unready. `None` if the gate's condition is true.
fn gate_problem(gate: &v1::PodReadinessGate, reported: &[v1::PodCondition]) -> Option<String> {
    let kind = gate.condition_type();
    match find(reported, kind).map(|condition| condition.status()) {
        Some("True") => None,
        Some(status) => {
            Some(format!("the status of pod readiness gate \"{kind}\" is not \"True\", but {status}"))
        }
        None => Some(format!("corresponding condition of pod readiness gate \"{kind}\" does not exist.")),
    }
}

/// The condition `Initialized`. If it is false, its message names the containers that the pod waits for.
fn initialized(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase == phase::SUCCEEDED {
        return ConditionValue { is_true: true, reason: COMPLETED, message: String::new() };
    }

    // The condition stays true once the kubelet has reported that, or this server has served it.
    let mut earlier_statuses = [context.inputs.base, context.inputs.previous].into_iter().flatten();
    if earlier_statuses.any(is_initialized) {
        return ConditionValue::of(true);
    }

    // A regular container starts only in an initialized pod.
    let has_begun = |status| entry::is_running(status) || entry::terminated(status).is_some();
    let mut regular = containers.iter().filter(|it| it.spec.role == Role::Regular);
    if regular.any(|it| has_begun(&it.status)) {
        return ConditionValue::of(true);
    }

    let incomplete = containers.iter().filter(|it| delays_initialization(context, it));
    let names: Vec<_> = incomplete.map(|it| it.spec.name).collect();
    if names.is_empty() {
        return ConditionValue::of(true);
    }
    let message = format!("containers with incomplete status: [{}]", names.join(" "));
    ConditionValue::no("ContainersNotInitialized", message)
}

/// Whether a pod that is not initialized yet still waits for this container.
fn delays_initialization(context: &Context<'_>, container: &DerivedContainer<'_>) -> bool {
    let has_report = context.inputs.base.is_some();
    match container.spec.role {
        // An init container is ready once it has succeeded.
        Role::Init => !container.status.ready(),
        // If a sidecar exits before the kubelet has seen it run, the pod was never initialized. So if the
        // kubelet reports the pod, the start of a sidecar proves nothing.
        Role::Sidecar if has_report => true,
        Role::Sidecar => !container.status.started(),
        Role::Regular | Role::Ephemeral => false,
    }
}

pub(super) fn is_initialized(status: &v1::PodStatus) -> bool {
    find(&status.conditions, INITIALIZED).is_some_and(|it| it.status() == "True")
}

/// The time at which the condition's status last changed: that of the old condition if the status is equal,
/// or else now. A new condition gets its time from the runtime, so that it is equal after a restart of this
/// server.
fn transition_time(context: &Context<'_>, kind: &str, status: &str) -> Time {
    let mut shown = [context.inputs.previous, context.inputs.base].into_iter().flatten();
    let old = shown.find_map(|shown| find(&shown.conditions, kind));
    if old.is_some_and(|old| old.status() != status) {
        return context.now();
    }
    old.and_then(|old| old.last_transition_time)
        .or_else(|| first_transition_time(context, kind, status))
        .or_else(|| context.start_time())
        .unwrap_or_else(|| context.now())
}

/// The time at which a new condition got its status, if the runtime has it.
fn first_transition_time(context: &Context<'_>, kind: &str, status: &str) -> Option<Time> {
    let runtime = context.inputs.runtime;
    let containers = runtime.containers();
    convert::time(match (kind, status) {
        (READY_TO_START, "True") => runtime.active_sandbox()?.created_at,
        (INITIALIZED, "True") => {
            let init = context.facts.with_role(Role::Init);
            init.filter_map(|init| runtime.named(init.name).next()?.finished_at).max()
        }
        (READY | CONTAINERS_READY, "True") => containers.iter().filter_map(|it| it.started_at).max(),
        (READY | CONTAINERS_READY, _) => containers.iter().filter_map(|it| it.finished_at).max(),
        _ => None,
    })
}
