//! The node controller's mark: the `Ready=False` that it sets on the pods of a node whose kubelet does not report.
//!
//! The mark says nothing about the pod, and a load balancer that believed it would lose all backends at once.

use super::conditions::{CONTAINERS_READY, READY, find};
use super::v1;
use crate::pod::status_of;
use crate::wire::number::{CONDITION_REASON, CONDITION_STATUS, CONDITION_TYPE, STATUS_CONDITIONS};
use crate::wire::varint::{text_of, values_of};

/// Whether an encoded Pod has the mark. The kubelet's own `Ready=False` always has a reason.
pub(crate) fn is_marked(pod: &[u8]) -> bool {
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
    let holds = |kind: &str| find(&marked.conditions, kind).filter(|it| it.status() == "True");
    let mut gates = pod.spec.iter().flat_map(|spec| &spec.readiness_gates);
    if gates.all(|gate| holds(gate.condition_type()).is_some()) {
        let shown = shown.and_then(|shown| find(&shown.conditions, READY)).filter(|it| it.status() == "True");
        let since = shown.or_else(|| holds(CONTAINERS_READY)).and_then(|it| it.last_transition_time);
        for ready in marked.conditions.iter_mut().filter(|it| it.r#type() == READY) {
            (ready.status, ready.last_transition_time) = (Some("True".to_owned()), since);
        }
    }
}
