//! The pod's conditions.

use super::containers::DerivedContainer;
use super::facts::{PodFacts, Role};
use super::view::SandboxNetwork;
use super::{Context, StatusInputs, Time, convert, entry, phase, runs_unknown_container, v1};
use crate::pod::KUBELET_CONDITIONS;

const READY_TO_START: &str = "PodReadyToStartContainers";
const INITIALIZED: &str = "Initialized";
pub(super) const READY: &str = "Ready";
pub(super) const CONTAINERS_READY: &str = "ContainersReady";
const SCHEDULED: &str = "PodScheduled";
/// The conditions that this server derives, in the kubelet's order.
pub(super) const DERIVED: [&str; 5] = [READY_TO_START, INITIALIZED, READY, CONTAINERS_READY, SCHEDULED];
/// Conditions of the kubelet that do not depend on the runtime. They are copied, in the kubelet's order.
const RESIZE: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];
const ALL_RESTARTING: &str = "AllContainersRestarting";

/// A condition before it has its times.
#[derive(Debug, Clone, Default)]
struct ConditionValue {
    is_true: bool,
    reason: &'static str,
    message: String,
}

impl ConditionValue {
    fn yes() -> Self {
        Self { is_true: true, ..Self::default() }
    }

    fn no(reason: &'static str, message: String) -> Self {
        Self { is_true: false, reason, message }
    }
}

/// Every condition of the pod, one per type, in the kubelet's order.
pub(super) fn conditions(
    context: &Context<'_>,
    containers: &[DerivedContainer<'_>],
    phase: &str,
) -> Vec<v1::PodCondition> {
    let is_foreign = |condition: &&v1::PodCondition| !KUBELET_CONDITIONS.contains(&condition.r#type());
    let reported = context.inputs.base.map_or(&[][..], |base| &base.conditions);
    let mut conditions: Vec<_> = reported.iter().filter(is_foreign).cloned().collect();
    conditions.extend(RESIZE.iter().filter_map(|kind| find(reported, kind)).cloned());

    let containers_ready = containers_ready(containers, phase);
    let derived = [
        ready_to_start(context),
        initialized(context, containers, phase),
        ready(context.facts, &containers_ready, &conditions),
        containers_ready,
        ConditionValue::yes(),
    ];
    conditions.extend(DERIVED.into_iter().zip(derived).filter_map(|(kind, value)| {
        if kind == READY_TO_START && !context.inputs.has_runtime {
            return find(&context.inputs.previous.or(context.inputs.base)?.conditions, kind).cloned();
        }
        Some(condition(context, kind, &value))
    }));
    conditions.extend(find(reported, ALL_RESTARTING).cloned());
    conditions
}

/// The condition of one type.
pub(super) fn find<'a>(conditions: &'a [v1::PodCondition], kind: &str) -> Option<&'a v1::PodCondition> {
    conditions.iter().find(|condition| condition.r#type() == kind)
}

/// The newest sandbox is the only ready one, and its network is what the spec asks for.
fn ready_to_start(context: &Context<'_>) -> ConditionValue {
    let StatusInputs { runtime, base, previous, .. } = context.inputs;
    let is_host_network = context.facts.spec.host_network();
    let ready = runtime.sandboxes().iter().filter(|sandbox| sandbox.is_ready).count();
    let expected = if is_host_network { SandboxNetwork::Node } else { SandboxNetwork::Pod };
    let problem = match runtime.active_sandbox() {
        _ if runtime.sandboxes().is_empty() => "no pod sandbox exists",
        _ if ready > 1 => "multiple pod sandboxes are ready and need to be reconciled",
        None => "pod sandbox is not ready",
        Some(active) if active.network.is_some_and(|network| network != expected) => {
            "network namespace mode changed and sandbox needs to be recreated"
        }
        Some(active) if active.lacks_ips() && previous.or(base).and_then(is_sandbox_ready) != Some(true) => {
            "pod sandbox has no IP address"
        }
        Some(_) => return ConditionValue::yes(),
    };
    let mut earlier =
        [base, previous].into_iter().flatten().filter_map(|it| find(&it.conditions, READY_TO_START));
    // Older kubelets give this condition no reason.
    if context.follows_kubelet() && earlier.all(|condition| condition.reason().is_empty()) {
        return ConditionValue::no("", String::new());
    }
    ConditionValue::no("PodSandboxNotReady", problem.to_owned())
}

/// What a status says about its sandbox. `None` if it lacks that condition.
pub(super) fn is_sandbox_ready(status: &v1::PodStatus) -> Option<bool> {
    find(&status.conditions, READY_TO_START).map(|condition| condition.status() == "True")
}

/// Whether the runtime has no newer fact about the sandbox than the kubelet's status. A sandbox can become ready, or end,
/// without a change of its containers. What else the kubelet demands of a sandbox is its own matter.
pub(super) fn shows_sandbox(context: &Context<'_>, base: &v1::PodStatus) -> bool {
    let StatusInputs { runtime, previous, is_base_newer, .. } = context.inputs;
    let is_final = phase::is_terminal(base.phase());
    match (is_sandbox_ready(base), runtime.active_sandbox()) {
        (None, _) | (Some(true), Some(_)) | (Some(false), None) => true,
        (Some(false), Some(active)) => {
            let mut its_containers = runtime.containers().iter().filter(|it| it.sandbox == active.id);
            is_final
                || its_containers.any(|it| entry::all(base).any(|entry| entry::is_about(entry, it)))
                || !ready_to_start(context).is_true
        }
        // A late report must not take back the end of the sandbox.
        (Some(true), None) if is_final => previous.and_then(is_sandbox_ready) != Some(false),
        (Some(true), None) => {
            let is_new = runtime.is_absent() && !context.facts.is_deleted;
            is_base_newer && (is_new || runs_unknown_container(base, runtime))
        }
    }
}

/// The condition `ContainersReady`. Its message names sidecars first, as in the spec.
fn containers_ready(containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase::is_terminal(phase) {
        let reason = if phase == phase::SUCCEEDED { "PodCompleted" } else { "PodFailed" };
        return ConditionValue::no(reason, String::new());
    }
    let unready = |role| {
        let unready = containers.iter().filter(move |it| it.spec.role == role && !it.status.ready());
        unready.map(|container| container.spec.name)
    };
    let unready: Vec<_> = unready(Role::Sidecar).chain(unready(Role::Regular)).collect();
    if unready.is_empty() {
        return ConditionValue::yes();
    }
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    ConditionValue::no("ContainersNotReady", message)
}

fn ready(
    facts: &PodFacts<'_>,
    containers_ready: &ConditionValue,
    external: &[v1::PodCondition],
) -> ConditionValue {
    if !containers_ready.is_true {
        return containers_ready.clone();
    }
    let problem = |gate: &v1::PodReadinessGate| {
        let kind = gate.condition_type();
        match find(external, kind).map(|condition| condition.status()) {
            Some("True") => None,
            Some(status) => {
                Some(format!("the status of pod readiness gate \"{kind}\" is not \"True\", but {status}"))
            }
            None => Some(format!("corresponding condition of pod readiness gate \"{kind}\" does not exist.")),
        }
    };
    let unready: Vec<_> = facts.spec.readiness_gates.iter().filter_map(problem).collect();
    if unready.is_empty() {
        ConditionValue::yes()
    } else {
        ConditionValue::no("ReadinessGatesNotReady", unready.join(", "))
    }
}

fn initialized(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase == phase::SUCCEEDED {
        return ConditionValue { is_true: true, reason: "PodCompleted", message: String::new() };
    }
    let is_incomplete = |DerivedContainer { spec, status, .. }: &&DerivedContainer<'_>| match spec.role {
        Role::Init => !status.ready(),
        // If it exits before the kubelet has seen it, the pod was never initialized.
        Role::Sidecar => !status.started() || context.inputs.base.is_some(),
        Role::Regular | Role::Ephemeral => false,
    };
    let has_begun = |DerivedContainer { spec, status, .. }: &DerivedContainer<'_>| {
        spec.role == Role::Regular && (entry::is_running(status) || entry::terminated(status).is_some())
    };
    let incomplete: Vec<_> = containers.iter().filter(is_incomplete).map(|it| it.spec.name).collect();
    let mut earlier = [context.inputs.base, context.inputs.previous].into_iter().flatten();
    let was_initialized =
        earlier.any(|it| find(&it.conditions, INITIALIZED).is_some_and(|it| it.status() == "True"));
    if was_initialized || incomplete.is_empty() || containers.iter().any(has_begun) {
        return ConditionValue::yes();
    }
    let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
    ConditionValue::no("ContainersNotInitialized", message)
}

/// Adds the time of the last transition to a condition.
fn condition(context: &Context<'_>, kind: &str, value: &ConditionValue) -> v1::PodCondition {
    let status = if value.is_true { "True" } else { "False" };
    v1::PodCondition {
        r#type: Some(kind.to_owned()),
        status: Some(status.to_owned()),
        last_probe_time: None,
        last_transition_time: Some(transition_time(context, kind, status)),
        reason: convert::non_empty(value.reason),
        message: convert::non_empty(&value.message),
        observed_generation: context.observed_generation(),
    }
}

/// The time at which the condition's status last changed: that of the old condition if the status is equal, or else
/// now. A new condition gets its time from the runtime, so that it is equal after a restart of this server.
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
    let (runtime, containers) = (context.inputs.runtime, context.inputs.runtime.containers());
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
