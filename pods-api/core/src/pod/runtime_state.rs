//! The state of a pod in the container runtime, as the `runtime` thread sends it to the store.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::SystemTime;

use pods_api_wire::decode;

use super::container::ContainerRef;
use super::id::ContainerId;
use super::kubelet_identity::KubeletIdentity;
use super::reported::{ReportedStatus, status_of};
use super::status::{RuntimeFacts, RuntimePod, StatusDecision, runs_unknown_container};

/// Learns of each decision for which the runtime had a state. Runs on the store's thread, and must not block.
pub trait DecisionSink: Debug + Send + Sync {
    /// `pod` is the encoded Pod of the source.
    fn receive(&self, pod: &[u8], decision: &StatusDecision);
}

/// What all pods of one connection to the runtime share.
#[derive(Debug)]
pub struct RuntimeLink {
    pub facts: RuntimeFacts,
    pub decisions: Arc<dyn DecisionSink>,
}

/// The sandboxes and containers of one pod.
#[derive(Debug)]
pub struct RuntimeState {
    /// `None` if every read of the pod has failed. It then counts as running, so that it is not removed.
    pub(super) pod: Option<RuntimePod>,
    link: Arc<RuntimeLink>,
}

impl RuntimeLink {
    /// Wraps the state of a pod for an update.
    pub fn wrap(self: &Arc<Self>, pod: Option<RuntimePod>) -> Arc<RuntimeState> {
        Arc::new(RuntimeState { pod, link: self.clone() })
    }
}

impl RuntimeState {
    /// Whether a sandbox or container of the pod may still run. The pod is served until none does.
    pub fn is_running(&self) -> bool {
        self.pod.as_ref().is_none_or(RuntimePod::is_running)
    }

    /// Whether the kubelet's status is newer than this state, and has a running container that this state
    /// lacks.
    pub(crate) fn has_missed_start(&self, reported: &ReportedStatus) -> bool {
        let Some(pod) = &self.pod else { return false };
        if reported.received <= pod.listed_at() {
            return false;
        }
        let status = status_of(&reported.pod).and_then(|status| decode::status(status).ok());
        status.is_some_and(|status| runs_unknown_container(&status, pod))
    }

    /// The pod's containers and sandboxes in the runtime.
    pub fn containers(&self) -> Vec<ContainerRef> {
        let Some(pod) = &self.pod else { return Vec::new() };
        let sandboxes = pod.sandboxes().iter().map(|it| ContainerRef {
            id: it.id.as_str().into(),
            name: None,
            image: None,
        });
        let containers = pod.containers().iter();
        let containers = containers.map(|it| ContainerRef {
            id: it.id.clone(),
            name: Some(it.name.clone()),
            image: it.spec_image.clone(),
        });
        sandboxes.chain(containers).collect()
    }

    /// The last exit of each container of the spec, with its time.
    pub(crate) fn last_exits(&self) -> Vec<(&ContainerId, SystemTime)> {
        self.pod.as_ref().map(RuntimePod::last_exits).unwrap_or_default()
    }

    /// The identity that the kubelet gave to a static pod.
    pub(crate) fn kubelet_identity(&self) -> Option<&KubeletIdentity> {
        self.pod.as_ref()?.sandboxes().first()?.kubelet_identity.as_deref()
    }

    pub(super) fn evidence(&self) -> Option<(&RuntimePod, &RuntimeFacts)> {
        Some((self.pod.as_ref()?, &self.link.facts))
    }

    pub(super) fn notify(&self, pod: &[u8], decision: &StatusDecision) {
        if self.pod.is_some() {
            self.link.decisions.receive(pod, decision);
        }
    }
}
