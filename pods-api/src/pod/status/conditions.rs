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
    // The values follow the kubelet's phase, if it has reported one.
    let reported_phase = context.inputs.base.map_or(phase, v1::PodStatus::phase);
    let values = derive_values(context, containers, reported_phase, conditions);
    // `PodCompleted` and `PodFailed` come from the kubelet. Once shown, they stay, even if a restarted kubelet reports an earlier phase.
    let keeps_final_reasons = phase::is_terminal(phase) && !context.is_base_terminal();
    let has_newly_ready_container = has_newly_ready_container(context, containers);

    for (index, (kind, value)) in DERIVED.into_iter().zip(values).enumerate() {
        let Some(value) = value else { continue };
        let condition = find_or_insert(conditions, kind, &DERIVED[index..]);
        let status = if value.is_true { "True" } else { "False" };
        // The kubelet has more reasons against readiness, such as an eviction. So a reported condition
        // becomes ready only together with a container.
        let claims_readiness = value.is_true && [READY, CONTAINERS_READY].contains(&kind);
        let lacks_cause = claims_readiness && condition.status.is_some() && !has_newly_ready_container;

        if keeps_final_reasons && let Some(shown) = shown_final_condition(context, kind) {
            condition.clone_from(shown);
        } else if condition.status() != status && !lacks_cause {
            condition.status = Some(status.to_owned());
            condition.reason = convert::text(value.reason);
            condition.message = convert::text(&value.message);
            condition.observed_generation = context.observed_generation();
        }
        condition.last_transition_time = Some(transition_time(context, kind, condition.status()));
    }
}

/// The value of each condition in [`DERIVED`], in that order. `None` if the value is not known.
fn derive_values(
    context: &Context<'_>,
    containers: &[DerivedContainer<'_>],
    phase: &str,
    reported: &[v1::PodCondition],
) -> [Option<ConditionValue>; 5] {
    // The kubelet can learn of a sandbox's end before this server does.
    let is_end_reported = |base| is_sandbox_ready(base) == Some(false) && shows_sandbox(context, base);
    let stays_unready = context.inputs.has_runtime && context.inputs.base.is_some_and(is_end_reported);
    let ready_to_start =
        ready_to_start(context).map(|is_ready| ConditionValue::of(is_ready && !stays_unready));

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

/// Returns the condition of this type. A missing one is added without a status, before the first condition
/// that has one of `later_kinds`.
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

/// Whether the newest sandbox is the only ready one, and its network is what the spec asks for. Without a runtime, the last answer
/// stays. Only some kubelets give this condition a reason, so this server gives none.
fn ready_to_start(context: &Context<'_>) -> Option<bool> {
    let StatusInputs { runtime, base, previous, has_runtime, .. } = context.inputs;
    let was_ready = previous.or(base).and_then(is_sandbox_ready);
    if !has_runtime {
        return was_ready;
    }
    let Some(active) = runtime.active_sandbox() else { return Some(false) };

    let is_only_ready_one = runtime.sandboxes().iter().filter(|sandbox| sandbox.is_ready).count() == 1;
    let expected = if context.facts.spec.host_network() { SandboxNetwork::Node } else { SandboxNetwork::Pod };
    let has_expected_network = active.network.is_none_or(|network| network == expected);
    let awaits_ips = active.lacks_ips() && was_ready != Some(true);
    Some(is_only_ready_one && has_expected_network && !awaits_ips)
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
        // The ready sandbox is no newer fact if the pod has ended, or the report has one of its containers.
        (Some(false), Some(active)) => {
            let is_reported = |container| entry::all(base).any(|entry| entry::is_about(entry, container));
            let mut its_containers = runtime.containers().iter().filter(|it| it.sandbox == active.id);
            is_final || its_containers.any(is_reported) || ready_to_start(context) != Some(true)
        }
        // A late report must not take back the end of the sandbox.
        (Some(true), None) if is_final => previous.and_then(is_sandbox_ready) != Some(false),
        // A report that is newer than the runtime's list can be about a sandbox that the list lacks.
        (Some(true), None) => {
            let is_new_pod = runtime.is_absent() && !context.facts.is_deleted;
            is_base_newer && (is_new_pod || runs_unknown_container(base, runtime))
        }
    }
}

/// The condition `ContainersReady`. Its message names sidecars first, as in the spec.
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

/// The condition `Ready`: the containers are ready, and `external` has each readiness gate as true.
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

/// The condition `Initialized`. It stays true once it was reported or shown, or a regular container has
/// begun.
fn initialized(context: &Context<'_>, containers: &[DerivedContainer<'_>], phase: &str) -> ConditionValue {
    if phase == phase::SUCCEEDED {
        return ConditionValue { is_true: true, reason: COMPLETED, message: String::new() };
    }

    let was_initialized =
        [context.inputs.base, context.inputs.previous].into_iter().flatten().any(is_initialized);
    let has_begun = |status| entry::is_running(status) || entry::terminated(status).is_some();
    let mut regular = containers.iter().filter(|it| it.spec.role == Role::Regular);
    if was_initialized || regular.any(|it| has_begun(&it.status)) {
        return ConditionValue::of(true);
    }

    let is_incomplete = |container: &&DerivedContainer<'_>| match container.spec.role {
        Role::Init => !container.status.ready(),
        // If a sidecar exits before the kubelet has seen it, the pod was never initialized. So its start
        // counts only without a report.
        Role::Sidecar => !container.status.started() || context.inputs.base.is_some(),
        Role::Regular | Role::Ephemeral => false,
    };
    let incomplete: Vec<_> = containers.iter().filter(is_incomplete).map(|it| it.spec.name).collect();
    if incomplete.is_empty() {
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
