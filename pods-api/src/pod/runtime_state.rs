//! The state of a pod in the container runtime, as the `runtime` thread sends it to the store.

use std::fmt::Debug;
use std::sync::Arc;

use super::live_status::LiveStatus;
use super::status::{RuntimeFacts, RuntimePod, StatusDecision};

/// Learns of each decision for which the runtime had a state. Runs on the store's thread, and must not block.
pub(crate) trait DecisionSink: Debug + Send + Sync {
    /// `pod` is the encoded Pod of the source.
    fn receive(&self, pod: &[u8], decision: &StatusDecision);
}

/// What all pods of one connection to the runtime share.
#[derive(Debug)]
pub(crate) struct RuntimeLink {
    pub facts: RuntimeFacts,
    pub decisions: Arc<dyn DecisionSink>,
}

/// The sandboxes and containers of one pod. Only this crate creates and reads it.
#[derive(Debug)]
pub struct RuntimeState {
    /// `None` if every read of the pod has failed. It then counts as running, so that it is not removed.
    pub(super) pod: Option<RuntimePod>,
    link: Arc<RuntimeLink>,
}

impl RuntimeLink {
    /// Wraps the state of a pod for an update.
    pub(crate) fn wrap(self: &Arc<Self>, pod: Option<RuntimePod>) -> Arc<dyn LiveStatus> {
        Arc::new(RuntimeState { pod, link: self.clone() })
    }
}

impl RuntimeState {
    pub(super) fn evidence(&self) -> Option<(&RuntimePod, &RuntimeFacts)> {
        Some((self.pod.as_ref()?, &self.link.facts))
    }

    pub(super) fn notify(&self, pod: &[u8], decision: &StatusDecision) {
        if self.pod.is_some() {
            self.link.decisions.receive(pod, decision);
        }
    }
}
