//! The trait object in which an [`Update`](super::Update) carries the state of a pod in the container
//! runtime.
//!
//! This crate puts only a [`RuntimeState`] there, and the store reads it as data. The rest of this file keeps
//! programs working that implement [`LiveStatus::status`], or call it.

#![allow(deprecated, reason = "this file adapts the deprecated items")]

use std::fmt::Debug;
use std::net::IpAddr;
use std::time::SystemTime;

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1;
use prost::Message as _;

use super::container::ContainerRef;
use super::id::ContainerId;
use super::kubelet_identity::KubeletIdentity;
use super::reported::{BaseOrigin, ReportedStatus, names_container, status_of};
use super::runtime_state::RuntimeState;
use super::status::{PodEvidence, RuntimePod, decide, runs_unknown_container};
use super::writer::Now;

/// The state of one pod in the container runtime.
pub trait LiveStatus: Debug + Send + Sync {
    /// Derives the pod's status, as an encoded PodStatus. `None` if that is not possible: the pod then keeps
    /// the status that the kubelet reported. Must not depend on labels, nor on annotations other than that of
    /// static pods.
    #[deprecated(since = "0.3.0", note = "the store decides the status from the updates of `RuntimeSource`")]
    fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes>;

    /// The state as data, from which the store decides the status. `None` for implementations outside this
    /// crate.
    fn runtime_state(&self) -> Option<&RuntimeState> {
        None
    }

    /// Whether a sandbox or container of the pod may still run. The pod is served until none does.
    fn is_running(&self) -> bool;

    /// Whether the kubelet's status is newer than this state, and has a running container that this state
    /// lacks.
    fn has_missed_start(&self, _: &ReportedStatus) -> bool {
        false
    }

    /// The pod's containers and sandboxes in the runtime.
    fn containers(&self) -> Vec<ContainerRef> {
        Vec::new()
    }

    /// The last exit of each container of the spec, with its time.
    fn last_exits(&self) -> Vec<(&ContainerId, SystemTime)> {
        Vec::new()
    }

    /// The identity that the kubelet gave to a static pod.
    fn kubelet_identity(&self) -> Option<&KubeletIdentity> {
        None
    }
}

/// What [`LiveStatus::status`] derives a status from, apart from the state in the runtime.
#[derive(Debug, Clone, Copy)]
pub struct LiveInputs<'a> {
    /// The encoded Pod of the source.
    pub pod: &'a [u8],
    /// The last status that the kubelet reported, even if its source no longer has the pod.
    pub base: Option<&'a ReportedStatus>,
    /// The same as `base`.
    #[deprecated(since = "0.3.0", note = "use `base`")]
    pub last_base: Option<&'a ReportedStatus>,
    /// Where `base` comes from.
    pub origin: BaseOrigin,
    /// The encoded Pod that was served last.
    pub previous: Option<&'a [u8]>,
    /// The node's own addresses. Empty until a source reports them.
    pub node_addresses: &'a [IpAddr],
    /// The current time.
    pub now: Now,
}

impl LiveStatus for RuntimeState {
    /// Derives the encoded status for a program that still calls this deprecated method. The store calls
    /// [`decide`] itself. Returns `None` if the pod could not be read from the runtime, or cannot be decoded.
    fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes> {
        let LiveInputs { pod, base, origin, previous: shown, node_addresses, now, .. } = *inputs;
        // `LiveInputs` lacks what only the store knows. So assume the plain case: the runtime is the
        // kubelet's, and there is no saved status, no wait for a report, and no probe of this server.
        let decision = decide(&PodEvidence {
            pod,
            base,
            origin,
            shown,
            is_shown_saved: false,
            runtime: Some(self.evidence()?),
            is_runtime_confirmed: true,
            is_dispute_over: false,
            expects_report: false,
            is_running_reported: true,
            probing: None,
            node_addresses,
            now,
        });

        // The runtime's source learns of each decision, which can ask it to read the pod again.
        self.notify(pod, &decision);
        if decision.error.is_some() { None } else { decision.status }
    }

    fn runtime_state(&self) -> Option<&RuntimeState> {
        Some(self)
    }

    fn is_running(&self) -> bool {
        self.pod.as_ref().is_none_or(RuntimePod::is_running)
    }

    fn has_missed_start(&self, reported: &ReportedStatus) -> bool {
        let Some(pod) = &self.pod else { return false };
        if reported.received <= pod.listed_at() {
            return false;
        }
        let status = status_of(&reported.pod).and_then(|status| v1::PodStatus::decode(status).ok());
        status.is_some_and(|status| runs_unknown_container(&status, pod))
    }

    fn containers(&self) -> Vec<ContainerRef> {
        let Some(pod) = &self.pod else { return Vec::new() };
        let sandboxes =
            pod.sandboxes().iter().map(|it| ContainerRef { id: it.id.as_str().into(), name: None });
        let containers = pod.containers().iter();
        let containers = containers.map(|it| ContainerRef { id: it.id.clone(), name: Some(it.name.clone()) });
        sandboxes.chain(containers).collect()
    }

    fn last_exits(&self) -> Vec<(&ContainerId, SystemTime)> {
        self.pod.as_ref().map(RuntimePod::last_exits).unwrap_or_default()
    }

    fn kubelet_identity(&self) -> Option<&KubeletIdentity> {
        self.pod.as_ref()?.sandboxes().first()?.kubelet_identity.as_deref()
    }
}

/// Returns the status that an implementation outside this crate derives.
pub(super) fn foreign_status(live: &dyn LiveStatus, evidence: &PodEvidence<'_>) -> Option<Bytes> {
    if live.runtime_state().is_some() {
        return None;
    }
    let PodEvidence { pod, base, origin, shown: previous, node_addresses, now, .. } = *evidence;
    let status =
        live.status(&LiveInputs { pod, base, last_base: base, origin, previous, node_addresses, now });
    // A runtime that has had none of the pods may not be the one in which the kubelet runs this pod.
    let may_be_wrong_runtime =
        !evidence.is_runtime_confirmed && base.is_some_and(|base| names_container(&base.pod));
    if may_be_wrong_runtime { None } else { status }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::pod::status::testing::{containers, view};
    use crate::pod::testing::PodSketch;
    use crate::pod::{ArcCell, ByteMeter, SourceId, StoreConfig, StoreWriter, Update};

    /// Has only the methods that the trait requires.
    #[derive(Debug)]
    struct Wrapper(Arc<dyn LiveStatus>);

    impl LiveStatus for Wrapper {
        fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes> {
            self.0.status(inputs)
        }

        fn is_running(&self) -> bool {
            self.0.is_running()
        }
    }

    #[test]
    fn program_can_still_implement_and_call_the_deprecated_method() {
        let published = Arc::new(ArcCell::default());
        let mut store =
            StoreWriter::new(published.clone(), ByteMeter::default(), &StoreConfig::default(), ());
        let live = Arc::new(Wrapper(view().ready("s").exited("main", "c0", 7).live()));
        let pods = Update::Set { source: SourceId::Manifest, pods: vec![PodSketch::new("a").source_pod()] };
        store.apply([pods, Update::Live { pods: vec![("a".into(), live)] }], Now::read());
        let pod = v1::Pod::decode(published.load().get("a").unwrap().pod()).unwrap();
        assert_eq!(containers(&pod.status.unwrap()), "main 7/Error c0 r0");
    }
}
