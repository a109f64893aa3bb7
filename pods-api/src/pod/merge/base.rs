//! Chooses the base of a pod: the status of the kubelet that the served status builds on.

use super::{KnownPod, SourceConnection, SourcePods};
use crate::pod::reported::{Base, BaseOrigin, ReportedStatus, start_time};
use crate::pod::update::{SourceId, SourcePod};

impl SourcePods {
    /// Returns the base of a pod. `last` is the one before.
    pub(in crate::pod) fn base(&self, pod: &SourcePod, last: Option<&Base>) -> Option<Base> {
        // Anyone who may create pods can create a mirror with the UID of another pod, so the name must agree, too.
        let of = |source| -> Option<(&KnownPod, &ReportedStatus)> {
            let known = self.known(source, &pod.uid)?;
            let has_name = (&known.pod.namespace, &known.pod.name) == (&pod.namespace, &pod.name);
            Some((known, known.status.as_ref().filter(|_| has_name)?))
        };
        let while_connected = |connection, origin| match connection {
            SourceConnection::Connected => origin,
            _ => BaseOrigin::LastKnown,
        };
        let kubelet = while_connected(self.kubelet, BaseOrigin::Kubelet);
        let last = last.map(|last| &last.status);
        let has_begun = |status: &ReportedStatus| !start_time(&status.pod).is_empty();
        // A new mirror has no status yet. That of a pod which has left the kubelet's list gets no newer one.
        let is_outdated_mirror = |status| {
            (!has_begun(status) && last.is_some_and(has_begun))
                || (kubelet == BaseOrigin::Kubelet && self.known(SourceId::Upstream, &pod.uid).is_none())
        };
        let relayed = of(SourceId::ApiServer)
            .filter(|(known, status)| !(known.is_static && is_outdated_mirror(status)));
        let (origin, mut status) = match (of(SourceId::Upstream), relayed) {
            (Some((_, own)), None) => (kubelet, own.clone()),
            (Some((_, own)), Some((known, relayed))) if !self.is_replaced(own, relayed) => {
                (kubelet, own.with_writes_of_others(&known.pod.pod))
            }
            (_, Some((_, relayed))) => {
                (while_connected(self.api_server, BaseOrigin::ApiServer), relayed.clone())
            }
            (None, None) => (BaseOrigin::LastKnown, last?.clone()),
        };
        // What the last base has shown stays in the served status, so an older list of the runtime still lacks it.
        status.received = last.map_or(status.received, |last| last.received.max(status.received));
        Some(Base { origin, status })
    }

    /// Whether the API server's status replaces the kubelet's own: it arrived after the kubelet was disconnected.
    fn is_replaced(&self, own: &ReportedStatus, relayed: &ReportedStatus) -> bool {
        match self.kubelet {
            SourceConnection::Connected => false,
            SourceConnection::Failed { since } => relayed.received > own.received.max(since),
            SourceConnection::Unknown => relayed.received > own.received,
        }
    }
}
