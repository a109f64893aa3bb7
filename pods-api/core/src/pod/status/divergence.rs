//! Compares a derived status with the kubelet's. This shows on real nodes whether the status rules are right.

use super::choice::{Choice, Witness, choose};
use super::entry::ContainerProgress;
use super::facts::PodFacts;
use super::{Context, StatusInputs, conditions, containers, entry, v1};

/// The name of a field in metrics, and whether it differs.
pub(crate) type ComparedField = (&'static str, bool);

/// Compares the kubelet's report with the status that the rules derive from the runtime. Returns the name of
/// each compared field, and whether it differs. A field of containers differs if it does in any of them.
///
/// Returns `None` if the two cannot be compared: there is no report, or either the report or the runtime has
/// a newer state of a container.
pub(super) fn divergence(inputs: &StatusInputs<'_>) -> Option<[ComparedField; 12]> {
    let report = inputs.base?;
    let facts = PodFacts::new(inputs.pod);
    if !shows_same_containers(report, inputs, &facts) {
        return None;
    }
    let derived = derive_from_runtime(inputs, &facts);

    // Pair each derived container status with the reported one of the same name.
    let pairs: Vec<_> = entry::all(&derived)
        .filter_map(|entry| Some((entry, entry::find(Some(report), entry.name())?)))
        .collect();
    let lacks_container = pairs.len() < facts.containers.len();
    let any_differs = |differs: fn(&v1::ContainerStatus, &v1::ContainerStatus) -> bool| {
        pairs.iter().any(|(derived, reported)| differs(derived, reported))
    };
    // A derived restart count is never below the reported one, and would hide a difference. So compare the
    // runtime's own count.
    let restart_count_differs = pairs.iter().any(|(_, reported)| {
        let newest = inputs.runtime.named(reported.name()).next();
        newest.is_some_and(|newest| newest.restart_count != reported.restart_count())
    });
    // The derived status copies a reported QoS class, so compare the class that follows from the spec.
    let qos_class_differs = !report.qos_class().is_empty() && super::qos::class(&facts) != report.qos_class();

    Some([
        ("phase", derived.phase() != report.phase()),
        ("podIPs", derived.pod_i_ps != report.pod_i_ps),
        ("qosClass", qos_class_differs),
        ("conditions", conditions(&derived) != conditions(report)),
        ("state", lacks_container || any_differs(|a, b| state(a.state.as_ref()) != state(b.state.as_ref()))),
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

/// Whether the kubelet's `report` and the runtime have the same newest container for each name of the spec,
/// and agree on whether it waits, runs or has exited. `false` if the runtime does not have the pod.
fn shows_same_containers(report: &v1::PodStatus, inputs: &StatusInputs<'_>, facts: &PodFacts<'_>) -> bool {
    if inputs.runtime.is_absent() {
        return false;
    }
    facts.containers.iter().all(|container| {
        let newest = inputs.runtime.named(container.name).next();
        let reported = entry::find(Some(report), container.name);
        match (newest, reported) {
            // An event has reported an exit that the runtime does not show yet.
            (Some(newest), Some(_)) if newest.unconfirmed_exit.is_some() => false,
            (Some(newest), Some(reported)) => {
                let in_runtime = ContainerProgress::of_container(newest);
                // This is `None` if the report is about another container.
                let in_report = ContainerProgress::of_container_in(reported, newest);
                in_report == Some(in_runtime)
            }
            (Some(_), None) => false,
            // Both agree if the kubelet has not created the container yet.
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
