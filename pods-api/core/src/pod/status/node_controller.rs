//! The node controller's mark: the `Ready=False` that it sets on the pods of a node whose kubelet does not
//! report.
//!
//! The mark says nothing about the pod, and a load balancer that believed it would lose all backends at once.

use pods_api_wire::number::{CONDITION_REASON, CONDITION_STATUS, CONDITION_TYPE, STATUS_CONDITIONS};
use pods_api_wire::varint::{text_of, values_of};

use super::conditions::{CONTAINERS_READY, READY, find};
use super::v1;
use crate::pod::status_of;

/// Whether an encoded Pod has the mark. The kubelet's own `Ready=False` always has a reason.
pub fn is_marked(pod: &[u8]) -> bool {
    let has = |kind, status| {
        let mut conditions = values_of(status_of(pod).unwrap_or_default(), STATUS_CONDITIONS);
        let condition = conditions.find(|it| text_of(it, CONDITION_TYPE) == kind);
        condition.is_some_and(|it| {
            text_of(it, CONDITION_STATUS) == status && text_of(it, CONDITION_REASON).is_empty()
        })
    };
    has(READY, "False") && has(CONTAINERS_READY, "True")
}

/// Turns a marked status into the one that the kubelet has written, unless a readiness gate has failed since.
pub(super) fn remove_mark(pod: &v1::Pod, marked: &mut v1::PodStatus, shown: Option<&v1::PodStatus>) {
    let mut gates = pod.spec.iter().flat_map(|spec| &spec.readiness_gates);
    if !gates.all(|gate| find_true(marked, gate.condition_type()).is_some()) {
        return;
    }

    // The mark has replaced the time since which the pod is ready.
    let shown_ready = shown.and_then(|shown| find_true(shown, READY));
    let since =
        shown_ready.or_else(|| find_true(marked, CONTAINERS_READY)).and_then(|it| it.last_transition_time);
    for ready in marked.conditions.iter_mut().filter(|it| it.r#type() == READY) {
        ready.status = Some("True".to_owned());
        ready.last_transition_time = since;
    }
}

/// The condition of this type, if it is true.
fn find_true<'a>(status: &'a v1::PodStatus, kind: &str) -> Option<&'a v1::PodCondition> {
    find(&status.conditions, kind).filter(|condition| condition.status() == "True")
}
