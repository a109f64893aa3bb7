//! The pod's conditions. One whose status stays keeps the kubelet's reason and message.

use super::containers::DerivedContainer;
use super::facts::{PodFacts, Role};
use super::view::SandboxNetwork;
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

/// Changes the reported conditions that these containers and the sandbox contradict, and adds the missing ones.
pub(super) fn edit(
    conditions: &mut Vec<v1::PodCondition>,
    context: &Context<'_>,
    containers: &[DerivedContainer<'_>],
    phase: &str,
) {
    let base = context.inputs.base;
    // `PodCompleted` and `PodFailed` come from the kubelet. Once shown, they stay, even if a restarted kubelet reports an earlier phase.
    let ended = context.inputs.previous.filter(|_| phase::is_terminal(phase) && !context.is_base_terminal());
    let phase = base.map_or(phase, v1::PodStatus::phase);
    let containers_ready = containers_ready(containers, phase);
    // The kubelet can learn of a sandbox's end before this server does.
    let stays_unready = context.inputs.has_runtime
        && base.is_some_and(|it| is_sandbox_ready(it) == Some(false) && shows_sandbox(context, it));
    let derived = [
        ready_to_start(context).map(|is_ready| ConditionValue::of(is_ready && !stays_unready)),
        Some(initialized(context, containers, phase)),
        Some(ready(context.facts, &containers_ready, conditions)),
        Some(containers_ready),
        Some(ConditionValue::of(true)),
    ];
    // The kubelet has more reasons against readiness, such as an eviction.
    let was_ready = |name| entry::find(base, name).is_some_and(v1::ContainerStatus::ready);
    let has_become_ready = containers.iter().any(|it| it.status.ready() && !was_ready(it.spec.name));
    for (index, (kind, value)) in DERIVED.into_iter().zip(derived).enumerate() {
        let Some(value) = value else { continue };
        let position = conditions.iter().position(|it| it.r#type() == kind).unwrap_or_else(|| {
            let next = conditions.iter().position(|it| DERIVED[index..].contains(&it.r#type()));
            let position = next.unwrap_or(conditions.len());
            let (r#type, last_probe_time) = (convert::text(kind), Some(Time::default()));
            conditions.insert(position, v1::PodCondition { r#type, last_probe_time, ..Default::default() });
            position
        });
        let condition = &mut conditions[position];
        let status = if value.is_true { "True" } else { "False" };
        let lacks_cause = value.is_true && [READY, CONTAINERS_READY].contains(&kind) && !has_become_ready;
        if let Some(shown) = ended.and_then(|it| find(&it.conditions, kind)).filter(|it| is_final(it)) {
            condition.clone_from(shown);
        } else if condition.status() != status && !(lacks_cause && condition.status.is_some()) {
            condition.status = Some(status.to_owned());
            condition.reason = convert::text(value.reason);
            condition.message = convert::text(&value.message);
            condition.observed_generation = context.observed_generation();
        }
        condition.last_transition_time = Some(transition_time(context, kind, condition.status()));
    }
}

/// Whether a condition has its reason from a final phase.
pub(super) fn is_final(condition: &v1::PodCondition) -> bool {
    [COMPLETED, FAILED].contains(&condition.reason())
}

/// The condition of one type.
pub(super) fn find<'a>(conditions: &'a [v1::PodCondition], kind: &str) -> Option<&'a v1::PodCondition> {
    conditions.iter().find(|condition| condition.r#type() == kind)
}

/// Whether the newest sandbox is the only ready one, and its network is what the spec asks for. Without a runtime, the last answer
/// stays. Only some kubelets give this condition a reason, so this server gives none.
fn ready_to_start(context: &Context<'_>) -> Option<bool> {
    let StatusInputs { runtime, base, previous, has_runtime, .. } = context.inputs;
    let was_ready = previous.or(base).and_then(is_sandbox_ready);
    let expected = if context.facts.spec.host_network() { SandboxNetwork::Node } else { SandboxNetwork::Pod };
    let is_ready = runtime.active_sandbox().is_some_and(|active| {
        runtime.sandboxes().iter().filter(|sandbox| sandbox.is_ready).count() == 1
            && active.network.is_none_or(|network| network == expected)
            && (!active.lacks_ips() || was_ready == Some(true))
    });
    if has_runtime { Some(is_ready) } else { was_ready }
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
                || ready_to_start(context) != Some(true)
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
        let reason = if phase == phase::SUCCEEDED { COMPLETED } else { FAILED };
        return ConditionValue::no(reason, String::new());
    }
    let unready = |role| {
        let unready = containers.iter().filter(move |it| it.spec.role == role && !it.status.ready());
        unready.map(|container| container.spec.name)
    };
    let unready: Vec<_> = unready(Role::Sidecar).chain(unready(Role::Regular)).collect();
    if unready.is_empty() {
        return ConditionValue::of(true);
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
        ConditionValue::of(true)
    } else {
        ConditionValue::no("ReadinessGatesNotReady", unready.join(", "))
    }
}

fn initialized(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase == phase::SUCCEEDED {
        return ConditionValue { is_true: true, reason: COMPLETED, message: String::new() };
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
    if earlier.any(is_initialized) || incomplete.is_empty() || containers.iter().any(has_begun) {
        return ConditionValue::of(true);
    }
    let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
    ConditionValue::no("ContainersNotInitialized", message)
}

pub(super) fn is_initialized(status: &v1::PodStatus) -> bool {
    find(&status.conditions, INITIALIZED).is_some_and(|it| it.status() == "True")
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
