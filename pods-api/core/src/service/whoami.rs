//! What the server knows about a caller. Every caller may ask, even one that no rule admits, because the
//! answer contains nothing about others.

use std::sync::Arc;

use super::admission::Service;
use super::caller::Caller;
use crate::access::Identity;
use crate::pod::{ContainerId, ContainerRef, Namespace, PodName, PodUid};

/// The pod in which a caller runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerPod {
    /// The UID of the pod.
    pub uid: PodUid,
    /// The namespace and the name, if a source has reported the pod.
    pub name: Option<(Namespace, PodName)>,
    /// The container, if the caller's cgroup names one.
    pub container_id: Option<ContainerId>,
    /// The name of the container, if a source has reported it.
    pub container_name: Option<Arc<str>>,
}

impl Service {
    /// Returns the rule that admits a caller. `None` if there is none, or if the server cannot decide yet.
    #[must_use]
    pub(crate) fn rule_of<'a>(&self, caller: &'a Caller) -> Option<&'a str> {
        caller.grant(&self.policy, &self.store).ok().map(|grant| &*grant.rule)
    }

    /// Returns the pod in which a caller runs. `None` if it runs in none, or if this is unknown.
    #[must_use]
    pub fn pod_of(&self, caller: &Caller) -> Option<CallerPod> {
        let Identity::Pod { uid, container } = &caller.peer.identity else { return None };
        let pods = self.store.load();
        let record = pods.get(uid.as_str());
        let is_own = |known: &&ContainerRef| container.as_ref().is_some_and(|id| known.id == *id);
        let known = record.and_then(|record| record.containers().iter().find(is_own));
        Some(CallerPod {
            uid: uid.clone(),
            name: record.map(|record| (record.namespace().clone(), record.name().clone())),
            container_id: container.clone(),
            container_name: known.and_then(|known| known.name.clone()),
        })
    }
}
