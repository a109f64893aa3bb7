//! What events and the kernel have reported of each container. These facts only advance, and every read gets
//! them.
//!
//! An exit with a code is a fact at once. An empty cgroup is only a hint, because the runtime soon has the
//! code. It becomes a fact if the runtime does not answer.
//!
//! If the runtime is unreachable or the call times out, the container gets the reason
//! `ContainerStatusUnknown` and the exit code 137, as the kubelet shows a container that it cannot find. The
//! same applies to a container that was removed before any source reported its exit. The real exit replaces
//! these values when it becomes known. The server misses such an exit if the server itself started while the
//! runtime was down, and can miss it if the node has only cgroup v1.

use std::time::{Instant, SystemTime};

use pods_api_core::pod::status::{Container, Exit, RunState, RuntimePod, UnixNanos};
use pods_api_core::pod::{ContainerId, PodUid};

use super::expected::{MAX_EXPECTED, MAX_STATUS_LAG};
use super::kernel_exits::FirstState;
use super::{ChangedPod, PodTracker};

#[derive(Debug)]
pub(super) struct ContainerFacts {
    /// A later list that lacks the container drops the facts.
    pub(super) known_since: Instant,
    pub(super) first: FirstState,
    pub(super) exit: Option<Exit>,
    pub(super) had_oom_kill: bool,
    /// When its cgroup became empty.
    emptied: Option<(Instant, Exit)>,
}

impl PodTracker {
    /// Returns the facts of a container, which are empty at first. Returns `None` if the container's pod is
    /// unknown, and too many such containers have facts.
    pub(super) fn facts_of(&mut self, id: &ContainerId, now: Instant) -> Option<&mut ContainerFacts> {
        let has_room = self.owners.contains_key(id) || self.facts.len() < self.owners.len() + MAX_EXPECTED;
        if !has_room {
            return None;
        }
        let empty = ContainerFacts {
            known_since: now,
            first: FirstState::Unknown,
            exit: None,
            had_oom_kill: false,
            emptied: None,
        };
        Some(self.facts.entry(id.clone()).or_insert(empty))
    }

    /// The container as last read, if it ran then, and on the host's kernel. Only for such a container, the
    /// kernel knows the end: before the start, the runtime's own processes exit in its cgroup.
    pub(super) fn running_on_host(&self, id: &ContainerId) -> Option<&Container> {
        let uid = self.owners.get(id)?;
        let pod = self.pods.get(uid)?.pod.as_ref()?;
        let container = pod.container(id)?;
        if container.state != RunState::Running {
            return None;
        }
        let is_on_host = pod.sandboxes().iter().any(|it| it.id == container.sandbox && it.is_on_host);
        is_on_host.then_some(container)
    }

    /// Whether all pods are read, and the kernel will report the end of each container that has not exited.
    pub(in crate::cri) fn is_watched(&self, has_processes: impl Fn(&ContainerId) -> bool) -> bool {
        let is_watched = |it: &Container| {
            it.state == RunState::Exited || (self.running_on_host(&it.id).is_some() && has_processes(&it.id))
        };
        self.pods
            .values()
            .all(|tracked| tracked.pod.as_ref().is_some_and(|pod| pod.containers().iter().all(is_watched)))
    }

    pub(super) fn record_empty_cgroup(&mut self, id: &ContainerId, now: Instant, time: SystemTime) {
        if self.running_on_host(id).is_some()
            && let Some(facts) = self.facts_of(id, now)
        {
            facts.emptied.get_or_insert((now, Exit { code: None, at: UnixNanos::from_system(time) }));
        }
    }

    /// Treats each container of a pod whose cgroup is empty as ended. Returns the pod if it has changed.
    pub(in crate::cri) fn show_ends(&mut self, uid: &PodUid) -> Option<ChangedPod> {
        let pod = self.pods.get(uid)?.pod.as_ref()?;
        for container in pod.containers() {
            if let Some(facts) = self.facts.get_mut(&container.id)
                && facts.exit.is_none()
                && let Some((_, exit)) = facts.emptied
            {
                facts.exit = Some(exit);
            }
        }
        self.show_facts(uid)
    }

    /// Calls [`Self::show_ends`] for each pod with an empty cgroup. Returns the pods that have changed.
    pub(in crate::cri) fn show_all_ends(&mut self) -> Vec<ChangedPod> {
        let emptied = self.facts.iter().filter(|(_, facts)| facts.emptied.is_some());
        let uids: Vec<_> = emptied.filter_map(|(id, _)| self.owners.get(id)).cloned().collect();
        let mut changed = Vec::new();
        for uid in &uids {
            if let Some(pod) = self.show_ends(uid) {
                changed.push(pod);
            }
        }
        changed
    }

    /// Adds new facts to a pod. Returns the pod if it has changed.
    pub(super) fn show_facts(&mut self, uid: &PodUid) -> Option<ChangedPod> {
        let mut pod = self.pods.get(uid)?.pod.clone()?;
        self.add_facts(&mut pod);
        let old = self.pods.get_mut(uid)?.pod.replace(pod.clone())?;
        if old.has_same_state(&pod) {
            return None;
        }
        Some((uid.clone(), Some(pod)))
    }

    /// Adds the exits and OOM kills that events or the kernel have reported to a pod that was read from the
    /// runtime, whose statuses lag behind. Skips the containers that the runtime itself shows as exited.
    pub(super) fn add_facts(&mut self, pod: &mut RuntimePod) {
        let requested_at = pod.requested_at();
        for container in pod.containers_mut() {
            if container.state == RunState::Exited {
                continue;
            }
            let Some(facts) = self.facts.get_mut(&container.id) else { continue };

            // An empty cgroup usually means that the container has ended. If the runtime still shows no exit
            // long afterwards, the process has only moved to another cgroup, so forget that the cgroup became
            // empty.
            let has_moved = facts.emptied.is_some_and(|(at, _)| requested_at >= at + MAX_STATUS_LAG);
            if has_moved {
                facts.emptied = None;
            }
            container.unconfirmed_exit = facts.exit;
            container.had_oom_kill = facts.had_oom_kill;
        }
    }
}
