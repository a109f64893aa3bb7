//! The status that the kubelet reported for a pod. Reads and changes it in the encoded pod, which is in
//! canonical form.

use std::time::Instant;

use bytes::Bytes;
use pods_api_wire::varint::{last_field, text_of, valid_fields, values_of};
use pods_api_wire::{PodEdit, container_statuses, number};
use smallvec::SmallVec;

/// The types of the conditions that the kubelet sets. Other programs set conditions of other types, such as
/// readiness gates, through the API server.
pub const KUBELET_CONDITIONS: [&str; 8] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    "PodResizePending",
    "PodResizeInProgress",
    "AllContainersRestarting",
];

/// The kubelet and other programs set the condition `DisruptionTarget`. The kubelet sets it with this reason.
pub(super) const KUBELET_DISRUPTION_REASON: &str = "TerminationByKubelet";

/// The kubelet reports pods as not ready with this message, from its start until it has looked at their
/// containers.
const INITIALIZING: &str = "Kubelet is initializing pod containers";

/// A pod's status as the kubelet reported it.
#[derive(Debug, Clone)]
pub struct ReportedStatus {
    /// The encoded Pod with this status.
    pub pod: Bytes,
    /// When this server received it.
    pub received: Instant,
}

/// The reported status that the served one builds on.
#[derive(Debug)]
pub(super) struct Base {
    pub(super) origin: BaseOrigin,
    pub(super) status: ReportedStatus,
}

/// Where the kubelet's status of a pod comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaseOrigin {
    /// The kubelet's own Pods API, which is connected.
    Kubelet,
    /// The API server, which is connected.
    ApiServer,
    /// A source that is away or no longer has the pod, or the saved pods. It can be of any age.
    LastKnown,
}

impl Base {
    /// Whether both have the same status, from the same origin and time. The rest of their pods may differ.
    pub(super) fn is_same_report(&self, other: &Self) -> bool {
        self.origin == other.origin
            && self.status.received == other.status.received
            && status_of(&self.status.pod) == status_of(&other.status.pod)
    }
}

impl ReportedStatus {
    /// Returns this status with what other programs have written to the API server. The kubelet's Pods API
    /// omits their fields, and has a change of their conditions only together with a change of its own.
    pub(super) fn with_writes_of_others(&self, api_server_pod: &Bytes) -> Self {
        let pod = merge(&self.pod, api_server_pod).unwrap_or_else(|| self.pod.clone());
        Self { pod, ..*self }
    }
}

/// The encoded status of an encoded Pod.
pub fn status_of(pod: &[u8]) -> Option<&[u8]> {
    values_of(pod, number::POD_STATUS).last()
}

/// Whether the kubelet determined this status itself. Before it has looked at a pod's containers, it reports
/// the status of the API server.
pub fn has_kubelet_status(pod: &[u8]) -> bool {
    let mut conditions = values_of(status_of(pod).unwrap_or_default(), number::STATUS_CONDITIONS);
    !start_time(pod).is_empty()
        && !conditions.any(|it| text_of(it, number::CONDITION_MESSAGE) == INITIALIZING)
}

/// The encoded `startTime`: when the kubelet first handled the pod. Empty if it has not.
pub(super) fn start_time(pod: &[u8]) -> &[u8] {
    values_of(status_of(pod).unwrap_or_default(), number::STATUS_START_TIME).last().unwrap_or_default()
}

/// Whether the pod's phase is `Running`. The phase is the first field, so the rest of the status is not read.
pub(super) fn is_running(pod: &[u8]) -> bool {
    values_of(status_of(pod).unwrap_or_default(), number::STATUS_PHASE).next() == Some(b"Running")
}

/// Whether the pod's phase is `Succeeded` or `Failed`.
pub(super) fn has_final_phase(pod: &[u8]) -> bool {
    let phase = values_of(status_of(pod).unwrap_or_default(), number::STATUS_PHASE).next();
    matches!(phase, Some(b"Succeeded" | b"Failed"))
}

/// Whether the pod's condition `Ready` is true.
pub(super) fn is_ready(pod: &[u8]) -> bool {
    let mut conditions = values_of(status_of(pod).unwrap_or_default(), number::STATUS_CONDITIONS);
    let ready = conditions.find(|it| text_of(it, number::CONDITION_TYPE) == "Ready");
    ready.is_some_and(|it| text_of(it, number::CONDITION_STATUS) == "True")
}

/// Whether the pod's status has a running container.
pub fn shows_running_container(pod: &[u8]) -> bool {
    container_statuses(status_of(pod).unwrap_or_default())
        .flat_map(|container| values_of(container, number::CONTAINER_STATE))
        .any(|state| last_field(state, number::STATE_RUNNING).is_some())
}

/// Whether the pod's status has the ID of a container, so that the kubelet's runtime has had the pod.
pub(super) fn names_container(pod: &[u8]) -> bool {
    container_statuses(status_of(pod).unwrap_or_default())
        .any(|container| !text_of(container, number::CONTAINER_ID).is_empty())
}

/// Returns the kubelet's encoded Pod with the parts of its status that other programs have written to the API
/// server: their conditions, such as readiness gates, and the statuses of resource claims.
///
/// Returns `None` if the kubelet's pod has these already, or cannot be edited.
fn merge(kubelet_pod: &Bytes, api_server_pod: &Bytes) -> Option<Bytes> {
    let kubelet_status = status_of(kubelet_pod).unwrap_or_default();
    let api_status = status_of(api_server_pod).unwrap_or_default();
    if api_status == kubelet_status {
        return None;
    }

    let kubelet_conditions: SmallVec<[Condition<'_>; 8]> =
        conditions(kubelet_status).filter(Condition::is_set_by_kubelet).collect();
    // Take the conditions of other programs from the API server. If the kubelet has set a condition of the
    // same type, the kubelet's counts.
    let is_from_others = |condition: &Condition<'_>| {
        !condition.is_set_by_kubelet() && kubelet_conditions.iter().all(|own| own.kind != condition.kind)
    };
    let foreign_conditions: SmallVec<[Condition<'_>; 4]> =
        conditions(api_status).filter(is_from_others).collect();
    let claims = |status| valid_fields(status).filter(|field| number::STATUS_CLAIMS.contains(&field.number));

    // The kubelet's status has a copy of these conditions and claims, which can be outdated.
    let foreign_in_kubelet = conditions(kubelet_status).filter(|it| !it.is_set_by_kubelet());
    let is_up_to_date = foreign_in_kubelet.map(|it| it.raw).eq(foreign_conditions.iter().map(|it| it.raw))
        && claims(kubelet_status).map(|it| it.raw).eq(claims(api_status).map(|it| it.raw));
    if is_up_to_date {
        return None;
    }

    // Assemble the status from encoded fields: the kubelet's other fields, the API server's claims, and the
    // conditions.
    let is_kept = |number| number != number::STATUS_CONDITIONS && !number::STATUS_CLAIMS.contains(&number);
    let kept = valid_fields(kubelet_status).filter(|field| is_kept(field.number));
    let mut fields: Vec<_> = kept.chain(claims(api_status)).map(|field| (field.number, field.raw)).collect();
    // Like the kubelet, put the conditions of other programs before its own.
    fields.extend(
        foreign_conditions
            .iter()
            .chain(&kubelet_conditions)
            .map(|condition| (number::STATUS_CONDITIONS, condition.raw)),
    );
    // Restore the order of the field numbers. The sort is stable, so the conditions keep their order.
    fields.sort_by_key(|(number, _)| *number);
    let merged: Vec<_> = fields.into_iter().map(|(_, raw)| raw).collect();
    PodEdit::new(kubelet_pod).status(&merged.concat()).finish().ok()
}

/// The fields of a condition that show who set it.
#[derive(Debug, Clone, Copy)]
struct Condition<'a> {
    kind: &'a str,
    reason: &'a str,
    /// The encoded field with tag and length.
    raw: &'a [u8],
}

impl Condition<'_> {
    fn is_set_by_kubelet(&self) -> bool {
        self.reason == KUBELET_DISRUPTION_REASON || KUBELET_CONDITIONS.contains(&self.kind)
    }
}

fn conditions(status: &[u8]) -> impl Iterator<Item = Condition<'_>> {
    let fields = valid_fields(status).filter(|field| field.number == number::STATUS_CONDITIONS);
    fields.filter_map(|field| {
        let condition = field.bytes()?;
        Some(Condition {
            kind: text_of(condition, number::CONDITION_TYPE),
            reason: text_of(condition, number::CONDITION_REASON),
            raw: field.raw,
        })
    })
}

#[cfg(test)]
mod tests {
    use pods_api_wire::{encode_pod, parse_json, pod_to_json};
    use serde_json::{Value, json};

    use super::*;

    fn pod(conditions: &Value) -> Bytes {
        let pod = json!({"metadata": {"name": "a"}, "status": {"phase": "Running", "conditions": conditions,
            "startTime": "2026-01-02T03:04:05Z", "qosClass": "Burstable"}});
        encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap()
    }

    fn condition(kind: &str, status: &str, reason: &str) -> Value {
        json!({"type": kind, "status": status, "reason": reason})
    }

    /// The merged conditions as `TYPE=STATUS`, or `unchanged`.
    fn merged(kubelet: &Value, api_server: &Value) -> String {
        let Some(merged) = merge(&pod(kubelet), &pod(api_server)) else {
            return "unchanged".into();
        };
        let json = pod_to_json(&merged).unwrap();
        assert_eq!(
            (&json["status"]["phase"], &json["status"]["qosClass"]),
            (&json!("Running"), &json!("Burstable"))
        );
        let text = |condition: &Value| {
            format!("{}={}", condition["type"].as_str().unwrap(), condition["status"].as_str().unwrap())
        };
        json["status"]["conditions"].as_array().unwrap().iter().map(text).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn conditions_of_others_come_from_the_api_server() {
        let ready = |status| condition("Ready", status, "");
        let gate = |status| condition("example.com/gate", status, "");
        assert_eq!(merged(&json!([ready("True")]), &json!([ready("False")])), "unchanged");
        assert_eq!(
            merged(&json!([gate("True"), ready("True")]), &json!([ready("False"), gate("True")])),
            "unchanged"
        );
        assert_eq!(
            merged(&json!([gate("False"), ready("True")]), &json!([ready("False"), gate("True")])),
            "example.com/gate=True Ready=True"
        );
        assert_eq!(merged(&json!([]), &json!([gate("True")])), "example.com/gate=True");
        assert_eq!(merged(&json!([gate("True"), ready("True")]), &json!([])), "Ready=True");
        // The kubelet and other programs set `DisruptionTarget`. The kubelet's condition counts.
        let evicted = condition("DisruptionTarget", "True", "TerminationByKubelet");
        let disrupted = condition("DisruptionTarget", "False", "PreemptionByScheduler");
        assert_eq!(merged(&json!([evicted]), &json!([disrupted])), "unchanged");
        assert_eq!(merged(&json!([]), &json!([disrupted])), "DisruptionTarget=False");
    }

    #[test]
    fn resource_claims_come_from_the_api_server() {
        let encode = |status: &Value| {
            let pod = json!({"metadata": {"name": "a"}, "status": status});
            encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap()
        };
        let reported = json!({"phase": "Running", "observedGeneration": 1});
        let mut written = json!({"phase": "Pending", "resourceClaimStatuses": [{"name": "gpu"}],
            "extendedResourceClaimStatus": {"resourceClaimName": "b"}});
        let merged = merge(&encode(&reported), &encode(&written)).unwrap();
        assert_eq!(merge(&merged, &encode(&written)), None);
        (written["phase"], written["observedGeneration"]) = ("Running".into(), 1.into());
        assert_eq!(merged, encode(&written));
    }

    #[test]
    fn status_of_the_api_server_is_not_the_kubelets_own() {
        assert!(has_kubelet_status(&pod(&json!([condition("Ready", "False", "ContainersNotReady")]))));
        let message = json!({"type": "Ready", "status": "False", "reason": "ContainersNotReady",
            "message": "Kubelet is initializing pod containers"});
        assert!(!has_kubelet_status(&pod(&json!([message]))));
        let pending = encode_pod(&parse_json(br#"{"status": {"phase": "Pending"}}"#).unwrap()).unwrap();
        assert!(!has_kubelet_status(&pending) && !has_kubelet_status(&[]));
    }

    #[test]
    fn running_containers_of_every_kind_are_seen() {
        let shows = |containers: &str| {
            let json = format!(r#"{{"status": {{{containers}}}}}"#);
            shows_running_container(&encode_pod(&parse_json(json.as_bytes()).unwrap()).unwrap())
        };
        for kind in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
            assert!(shows(&format!(r#""{kind}": [{{"state": {{"running": {{}}}}}}]"#)));
            let ended = r#"{"state": {"terminated": {}}, "lastState": {"running": {}}}"#;
            assert!(!shows(&format!(r#""{kind}": [{ended}]"#)));
        }
    }
}
