//! Compares a derived status with the kubelet's. This shows on real nodes whether the status rules are right.

use super::choice::{Choice, Witness, choose};
use super::entry::ContainerProgress;
use super::facts::PodFacts;
use super::{Context, StatusInputs, conditions, containers, entry, v1};

/// The name of a field in metrics, and whether it differs.
pub(crate) type ComparedField = (&'static str, bool);

/// Compares the kubelet's status with the one derived from the runtime. A field of containers differs if it does in any
/// of them.
///
/// Returns `None` if the two cannot be compared: there is no `base`, or either `base` or the runtime's view has a newer
/// state of a container.
pub(super) fn divergence(inputs: &StatusInputs<'_>) -> Option<[ComparedField; 12]> {
    let base = inputs.base?;
    let facts = PodFacts::new(inputs.pod);
    if !shows_same_containers(base, inputs, &facts) {
        return None;
    }
    let derived = derive_from_runtime(inputs, &facts);

    // Each derived entry with the kubelet's entry of the same name.
    let both: Vec<_> = entry::all(&derived)
        .filter_map(|entry| Some((entry, entry::find(Some(base), entry.name())?)))
        .collect();
    let is_missing = both.len() < facts.containers.len();
    let any_differs = |differs: fn(&v1::ContainerStatus, &v1::ContainerStatus) -> bool| {
        both.iter().any(|(derived, base)| differs(derived, base))
    };
    // Compares the runtime's count, because the derived one is never below the kubelet's.
    let restart_count_differs = both.iter().any(|(_, base)| {
        let newest = inputs.runtime.named(base.name()).next();
        newest.is_some_and(|newest| newest.restart_count != base.restart_count())
    });

    Some([
        ("phase", derived.phase() != base.phase()),
        ("podIPs", derived.pod_i_ps != base.pod_i_ps),
        ("qosClass", super::qos::class(&facts) != base.qos_class() && !base.qos_class().is_empty()),
        ("conditions", conditions(&derived) != conditions(base)),
        ("state", is_missing || any_differs(|a, b| state(a.state.as_ref()) != state(b.state.as_ref()))),
        ("lastState", any_differs(|a, b| state(a.last_state.as_ref()) != state(b.last_state.as_ref()))),
        ("ready", any_differs(|a, b| a.ready() != b.ready())),
        ("started", any_differs(|a, b| a.started() != b.started())),
        ("restartCount", restart_count_differs),
        ("containerID", any_differs(|a, b| a.container_id() != b.container_id())),
        ("image", any_differs(|a, b| a.image() != b.image())),
        ("imageID", any_differs(|a, b| a.image_id() != b.image_id())),
    ])
}

/// Takes the results of probes and the waiting reasons from `base`, and derives everything else from the
/// runtime.
fn derive_from_runtime(inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) -> v1::PodStatus {
    let inputs = StatusInputs { previous: None, probe_results: None, ..*inputs };
    let context = Context { inputs, facts };
    let containers = containers::derive(&context, |name| {
        let choice = choose(&inputs, name);
        match choice.newest {
            Some(newest) => Choice { witness: Witness::Runtime(newest), ..choice },
            None => choice,
        }
    });
    context.compose(containers)
}

/// Whether `base` and the runtime have the same newest container for each name, in the same state.
fn shows_same_containers(base: &v1::PodStatus, inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) -> bool {
    if inputs.runtime.is_absent() {
        return false;
    }
    facts.containers.iter().all(|container| {
        let newest = inputs.runtime.named(container.name).next();
        let reported = entry::find(Some(base), container.name);
        match (newest, reported) {
            (Some(newest), Some(reported)) => {
                let in_report = ContainerProgress::of_container_in(reported, newest);
                let in_runtime = ContainerProgress::of_container(newest);
                newest.unconfirmed_exit.is_none() && in_report == Some(in_runtime)
            }
            (Some(_), None) => false,
            (None, Some(reported)) => reported.container_id().is_empty(),
            (None, None) => true,
        }
    })
}

/// The status of each condition that this server derives.
fn conditions(status: &v1::PodStatus) -> [Option<&str>; 5] {
    conditions::DERIVED.map(|kind| conditions::find(&status.conditions, kind).map(|found| found.status()))
}

/// The parts of a container's state that are compared.
fn state(state: Option<&v1::ContainerState>) -> (bool, bool, Option<(i32, &str, &str)>) {
    let Some(state) = state else { return (false, false, None) };
    let terminated = state.terminated.as_ref();
    let ended = terminated.map(|ended| (ended.exit_code(), ended.reason(), ended.container_id()));
    (state.waiting.is_some(), state.running.is_some(), ended)
}
