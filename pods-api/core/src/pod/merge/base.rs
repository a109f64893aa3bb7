//! Chooses the base of a pod: the status of the kubelet that the served status builds on.

use super::{KnownPod, SourceConnection, SourcePods};
use crate::pod::reported::{Base, BaseOrigin, ReportedStatus, start_time};
use crate::pod::update::{SourceId, SourcePod};

/// The kubelet's status of a pod as one source has it.
struct SourceReport<'a> {
    known: &'a KnownPod,
    status: &'a ReportedStatus,
}

impl SourceConnection {
    /// The origin of a status from this source: `origin` while the source is connected.
    fn origin(self, origin: BaseOrigin) -> BaseOrigin {
        if self == Self::Connected { origin } else { BaseOrigin::LastKnown }
    }
}

impl SourcePods {
    /// Returns the base of a pod: the kubelet's own report, or else the one in the API server, or else
    /// `last`, which is the base before.
    pub(in crate::pod) fn base(&self, pod: &SourcePod, last: Option<&Base>) -> Option<Base> {
        let last = last.map(|last| &last.status);
        let own = self.report(SourceId::Upstream, pod);
        let relayed = self.report(SourceId::ApiServer, pod).filter(|it| !self.is_outdated_mirror(it, last));

        let from_kubelet = |status| Base { origin: self.kubelet.origin(BaseOrigin::Kubelet), status };
        let from_api_server = |status| Base { origin: self.api_server.origin(BaseOrigin::ApiServer), status };
        let mut base = match (own, relayed) {
            (Some(own), None) => from_kubelet(own.status.clone()),
            (Some(own), Some(relayed)) if !self.is_replaced(own.status, relayed.status) => {
                from_kubelet(own.status.with_writes_of_others(&relayed.known.pod.pod))
            }
            (_, Some(relayed)) => from_api_server(relayed.status.clone()),
            (None, None) => Base { origin: BaseOrigin::LastKnown, status: last?.clone() },
        };

        // What the last base has shown stays in the served status, so an older list of the runtime still
        // lacks it.
        if let Some(last) = last {
            base.status.received = base.status.received.max(last.received);
        }
        Some(base)
    }

    /// The status that a source has for this pod.
    fn report(&self, source: SourceId, pod: &SourcePod) -> Option<SourceReport<'_>> {
        let known = self.known(source, &pod.uid)?;
        // Anyone who may create pods can create a mirror with the UID of another pod, so the name must agree,
        // too.
        if known.pod.namespace != pod.namespace || known.pod.name != pod.name {
            return None;
        }
        Some(SourceReport { known, status: known.status.as_ref()? })
    }

    /// Whether a report comes from a mirror that knows less than the `last` base or the kubelet's list.
    fn is_outdated_mirror(&self, report: &SourceReport<'_>, last: Option<&ReportedStatus>) -> bool {
        if !report.known.is_static {
            return false;
        }
        // A new mirror has no status yet.
        let has_begun = |status: &ReportedStatus| !start_time(&status.pod).is_empty();
        if !has_begun(report.status) && last.is_some_and(has_begun) {
            return true;
        }
        // The mirror of a pod that has left the kubelet's list gets no newer status.
        self.kubelet == SourceConnection::Connected
            && self.known(SourceId::Upstream, &report.known.pod.uid).is_none()
    }

    /// Whether the API server's status replaces the kubelet's own: it arrived after the kubelet was
    /// disconnected.
    fn is_replaced(&self, own: &ReportedStatus, relayed: &ReportedStatus) -> bool {
        match self.kubelet {
            SourceConnection::Connected => false,
            SourceConnection::Failed { since } => relayed.received > own.received.max(since),
            SourceConnection::Unknown => relayed.received > own.received,
        }
    }
}
