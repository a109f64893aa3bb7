//! The checks that show what the server could not decode, and what its schema lacks.

use pods_api_core::pod::{StoreStats, Undecodable};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_sources::cri::RuntimeStatus;

/// Returns the check, which is degraded while pods are affected. `None` if nothing has failed since the
/// start.
pub(super) fn check(store: &StoreStats, runtime: Option<&RuntimeStatus>) -> Option<ReadinessCheck> {
    let total = total(store, runtime);
    if total == 0 {
        return None;
    }

    let mut problems = String::new();
    for (name, part) in parts(store, runtime) {
        if let Some(problem) = part.problem() {
            problems += &format!("\n    {name}: {problem}");
        }
    }
    let (state, outcome) = if problems.is_empty() {
        (CheckState::Ok, "no pod is affected any more")
    } else {
        (CheckState::Degraded, "these pods are missing or out of date; upgrade pods-api, or report the error")
    };
    let detail = format!("messages that could not be decoded: {total}; {outcome}{problems}");
    Some(ReadinessCheck { name: "decoding".to_owned(), state, detail })
}

/// Returns the check of the schema. `None` if it has every field of the pods.
pub(super) fn check_schema(store: &StoreStats) -> Option<ReadinessCheck> {
    let detail = store.newer_fields.problem()?;
    Some(ReadinessCheck { name: "schema".to_owned(), state: CheckState::Degraded, detail })
}

/// The number of failures in all parts.
pub(super) fn total(store: &StoreStats, runtime: Option<&RuntimeStatus>) -> u64 {
    parts(store, runtime).map(|(_, part)| part.total()).sum()
}

/// The parts of the server that count failures to decode, each with its name in the check.
fn parts<'a>(
    store: &'a StoreStats,
    runtime: Option<&'a RuntimeStatus>,
) -> impl Iterator<Item = (&'static str, &'a Undecodable)> {
    let pods = [
        ("from the API server", &*store.undecodable_api_pods),
        ("from the kubelet", &*store.undecodable_kubelet_pods),
        ("in the store", &store.rejected),
    ];
    let states = runtime.into_iter().flat_map(|runtime| {
        [
            ("from the container runtime", &runtime.undecodable_responses),
            ("for their status", &runtime.undecodable_pods),
        ]
    });
    pods.into_iter().chain(states)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_is_degraded_while_a_pod_is_affected() {
        let (store, runtime) = (StoreStats::default(), RuntimeStatus::default());
        assert!(check(&store, Some(&runtime)).is_none());
        store.undecodable_api_pods.record("u-1", &"malformed protobuf");
        runtime.undecodable_responses.record("u-2", &"truncated");
        let degraded = check(&store, Some(&runtime)).unwrap();
        assert_eq!(degraded.state, CheckState::Degraded);
        for text in
            ["decoded: 2;", "from the API server", "u-1", "malformed protobuf", "container runtime", "u-2"]
        {
            assert!(degraded.detail.contains(text), "{}", degraded.detail);
        }
        store.undecodable_api_pods.clear();
        runtime.undecodable_responses.resolve("u-2");
        let resolved = check(&store, Some(&runtime)).unwrap();
        assert!(resolved.state == CheckState::Ok && resolved.detail.contains("decoded: 2;"));
    }
}
