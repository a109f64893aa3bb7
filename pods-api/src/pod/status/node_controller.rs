//! The node controller's mark: the `Ready=False` that it sets on the pods of a node whose kubelet does not report.
//!
//! After a partition, the mark reaches this server before the kubelet has corrected it. It says nothing about the pod,
//! and a load balancer that believed it would lose all backends at once.

use super::conditions::{CONTAINERS_READY, READY, find};
use super::v1;

/// Whether a status has the mark. The kubelet's own `Ready=False` always has a reason.
pub(super) fn is_marked(status: &v1::PodStatus) -> bool {
    find(&status.conditions, READY)
        .is_some_and(|ready| ready.status() == "False" && ready.reason().is_empty())
        && holds(status, CONTAINERS_READY)
}

/// Returns a marked status as the kubelet has written it, or `None` if the mark stays.
///
/// The mark stays if clients have seen it already, if a readiness gate is not true, or if only the old report says that
/// the pod is ready. `is_probed` is whether this server has a probe result of its own for the pod.
pub(super) fn without_mark(
    pod: &v1::Pod,
    marked: &v1::PodStatus,
    shown: &v1::PodStatus,
    is_probed: bool,
    now: super::Time,
) -> Option<v1::PodStatus> {
    let mut gates = pod.spec.iter().flat_map(|spec| &spec.readiness_gates);
    let ready_since = find(&shown.conditions, READY).filter(|ready| ready.status() == "True");
    if is_marked(shown)
        || !gates.all(|gate| holds(marked, gate.condition_type()))
        || (ready_since.is_none() && !is_probed)
    {
        return None;
    }
    let mut status = marked.clone();
    let ready = status.conditions.iter_mut().find(|condition| condition.r#type() == READY)?;
    ready.status = Some("True".to_owned());
    ready.last_transition_time = ready_since.map_or(Some(now), |shown| shown.last_transition_time);
    Some(status)
}

fn holds(status: &v1::PodStatus, kind: &str) -> bool {
    find(&status.conditions, kind).is_some_and(|condition| condition.status() == "True")
}
