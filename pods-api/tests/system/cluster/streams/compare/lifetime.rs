//! Splits the events of a pod at its deletions.

use jiff::Timestamp;
use pods_api_proto::v1alpha1::EventType;
use serde_json::Value;

/// An event of one pod.
#[derive(Debug, Clone)]
pub(in super::super) struct StreamEvent {
    pub(in super::super) at: Timestamp,
    /// Whether it is one of the events with which a watch begins.
    pub(in super::super) is_initial: bool,
    pub(in super::super) kind: EventType,
    /// The pod as JSON. Only its name and UID if it was deleted.
    pub(in super::super) pod: Value,
}

/// A pod from its first event to its deletion. A static pod can be created again with the same UID.
#[derive(Debug, Default)]
pub(super) struct Lifetime<'a> {
    pub(super) states: Vec<State<'a>>,
    pub(super) deleted: Option<Timestamp>,
    /// Whether the kubelet sent DELETED because the pod had finished.
    pub(super) is_finished: bool,
}

/// A pod as one event showed it.
#[derive(Debug)]
pub(super) struct State<'a> {
    pub(super) at: Timestamp,
    pub(super) pod: &'a Value,
}

/// The lifetimes in our stream.
pub(super) fn our_lifetimes(events: &[StreamEvent]) -> Vec<Lifetime<'_>> {
    split(events.iter(), |_| false)
}

/// The lifetimes in the kubelet's stream. DELETED does not end the lifetime of a pod that has finished.
pub(super) fn kubelet_lifetimes<'a>(events: impl IntoIterator<Item = &'a StreamEvent>) -> Vec<Lifetime<'a>> {
    split(events, is_finished)
}

/// Whether the kubelet had not checked the pod's containers when it sent this initial event.
///
/// After a restart, the kubelet first reports the pod as it is in the API server or in the manifest. It sends ADDED
/// when it has checked the pod's containers.
pub(super) fn is_unchecked(event: &StreamEvent, later: &[StreamEvent]) -> bool {
    let next = later.first();
    event.is_initial && next.is_some_and(|next| !next.is_initial && next.kind == EventType::Added)
}

/// Whether the kubelet reports the pod without the result of a check, although it has reported one before. A busy
/// kubelet does that while it replaces a static pod. The status then has no conditions, or only that of the sandbox.
pub(super) fn has_lost_status(event: &StreamEvent, earlier: &[StreamEvent]) -> bool {
    let is_checked = |event: &StreamEvent| {
        let mut conditions = event.pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Ready")
    };
    event.kind != EventType::Deleted && !is_checked(event) && earlier.iter().any(is_checked)
}

/// Whether a later event repeats this initial state, possibly after older states. The kubelet also sends the changes
/// that occurred while it collected the initial pods.
pub(super) fn is_repeated(event: &StreamEvent, later: &[StreamEvent]) -> bool {
    event.is_initial && later.iter().any(|later| later.pod == event.pod)
}

/// Splits a stream at the deletions. If `stays_listed` accepts the state before a DELETED event, the event is ignored.
fn split<'a>(
    events: impl IntoIterator<Item = &'a StreamEvent>,
    stays_listed: fn(&Value) -> bool,
) -> Vec<Lifetime<'a>> {
    let mut lifetimes = Vec::new();
    let mut lifetime = Lifetime::default();
    for StreamEvent { at, kind, pod, .. } in events {
        if *kind != EventType::Deleted {
            lifetime.states.push(State { at: *at, pod });
            continue;
        }
        match lifetime.states.last() {
            Some(last) if stays_listed(last.pod) => lifetime.is_finished = true,
            Some(_) => {
                lifetime.deleted = Some(*at);
                lifetimes.push(std::mem::take(&mut lifetime));
            }
            None => {}
        }
    }
    if !lifetime.states.is_empty() {
        lifetimes.push(lifetime);
    }
    lifetimes
}

/// Whether all containers have ended and will not restart, and the pod is not being deleted.
fn is_finished(pod: &Value) -> bool {
    let phase = &pod["status"]["phase"];
    (phase == "Succeeded" || phase == "Failed") && !is_terminating(pod)
}

pub(super) fn is_terminating(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string()
}
