//! The containers of a cache and their indexes. No I/O and no locks.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use tokio::time::Instant;

use super::changes::ContainerQueue;
use crate::Container;
use crate::entry::{RETENTION, SHORT_ID};

/// If more containers and cgroups end within [`RETENTION`], the oldest are evicted early.
const MAX_ENDED: usize = 32_768;

#[derive(Debug, Default)]
pub(super) struct ContainerStore {
    ids: BTreeMap<String, StoredContainer>,
    /// A cgroup that its container no longer has keeps the last state that had it.
    cgroups: HashMap<u64, StoredContainer>,
    /// By the UID of the pod and the ID: when each container that is not removed has appeared.
    pods: HashMap<String, BTreeMap<String, Instant>>,
    namespaces: HashMap<(NamespaceKind, u64), Vec<StoredContainer>>,
    /// The states that are removed, or that had cgroups which the next one lacks. The oldest come first.
    ended: VecDeque<(Instant, StoredContainer)>,
    /// The queue of each reader of changes, by its number.
    pub(super) queues: BTreeMap<u64, ContainerQueue>,
}

/// One state of a container.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StoredContainer {
    pub(super) container: Arc<Container>,
    pub(super) is_removed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum NamespaceKind {
    Mount,
    Network,
    Pid,
}

impl ContainerStore {
    /// Makes these the containers of the node. The others count as removed.
    pub(super) fn replace(&mut self, containers: Vec<StoredContainer>, now: Instant) {
        let listed: HashSet<_> = containers.iter().map(|stored| &stored.container.id).collect();
        let gone: Vec<_> = self.list().filter(|container| !listed.contains(&container.id)).collect();
        for container in &gone {
            self.remove(&container.id, now);
        }
        for stored in containers {
            self.put(&stored, now);
        }
    }

    pub(super) fn remove(&mut self, id: &str, now: Instant) {
        let Some(mut last) = self.ids.get(id).map(|stored| Container::clone(&stored.container)) else {
            return;
        };
        last.pid = 0;
        last.mount_namespace = 0;
        last.network_namespace = 0;
        last.pid_namespace = 0;
        self.put(&StoredContainer { container: last.into(), is_removed: true }, now);
    }

    pub(super) fn put(&mut self, new: &StoredContainer, now: Instant) {
        self.evict(now);
        let Container { id, cgroup_ids, pod_uid, .. } = &*new.container;
        if self.ids.get(id) == Some(new) {
            return;
        }

        let mut appeared = now;
        if let Some(old) = self.ids.insert(id.clone(), new.clone()) {
            if let Some((uid, mut containers)) = self.pods.remove_entry(&old.container.pod_uid) {
                appeared = containers.remove(id).unwrap_or(now);
                if !containers.is_empty() {
                    self.pods.insert(uid, containers);
                }
            }
            for key in namespaces(&old.container) {
                let mut members = self.namespaces.remove(&key).unwrap_or_default();
                members.retain(|member| member.container.id != *id);
                if !members.is_empty() {
                    self.namespaces.insert(key, members);
                }
            }
            let keeps_cgroups = cgroup_ids.starts_with(&old.container.cgroup_ids);
            if !keeps_cgroups {
                self.ended.push_back((now, old));
            }
        }

        if !new.is_removed {
            self.pods.entry(pod_uid.clone()).or_default().insert(id.clone(), appeared);
        }
        for key in namespaces(&new.container) {
            self.namespaces.entry(key).or_default().push(new.clone());
        }
        self.cgroups.extend(cgroup_ids.iter().map(|id| (*id, new.clone())));
        if new.is_removed {
            self.ended.push_back((now, new.clone()));
        }
        for queue in self.queues.values_mut() {
            queue.push(new.clone());
        }
    }

    /// Drops the keys that still lead to a state which has ended long ago.
    fn evict(&mut self, now: Instant) {
        loop {
            let is_full = self.ended.len() > MAX_ENDED;
            let Some((_, ended)) = self.ended.pop_front_if(|(at, _)| is_full || now - *at > RETENTION) else {
                return;
            };
            let is_ended = |stored: &StoredContainer| Arc::ptr_eq(&stored.container, &ended.container);
            for id in &ended.container.cgroup_ids {
                if self.cgroups.get(id).is_some_and(is_ended) {
                    self.cgroups.remove(id);
                }
            }
            if self.ids.get(&ended.container.id).is_some_and(is_ended) {
                self.ids.remove(&ended.container.id);
            }
        }
    }

    pub(super) fn list(&self) -> impl Iterator<Item = Arc<Container>> {
        self.ids.values().filter(|stored| !stored.is_removed).map(|stored| stored.container.clone())
    }

    pub(super) fn of_pod(&self, uid: &str) -> impl Iterator<Item = &Arc<Container>> {
        let ids = self.pods.get(uid).into_iter().flat_map(BTreeMap::keys);
        ids.filter_map(|id| Some(&self.ids.get(id)?.container))
    }

    /// When a container has appeared. `None` if it is removed, or if it is the first of its pod and so may be
    /// the sandbox, which the runtime reports only after it has started.
    pub(super) fn appeared_after_sandbox(&self, container: &Container) -> Option<Instant> {
        let is_later = self.of_pod(&container.pod_uid).any(|other| other.cgroup_ids < container.cgroup_ids);
        self.pods.get(&container.pod_uid)?.get(&container.id).copied().filter(|_| is_later)
    }

    pub(super) fn by_cgroup(&self, id: u64) -> Option<&StoredContainer> {
        self.cgroups.get(&id)
    }

    /// Returns the container with this ID, or else the only one whose ID begins with it.
    pub(super) fn by_prefix(&self, prefix: &str) -> Option<&StoredContainer> {
        let from = self.ids.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let mut found = from.take_while(|(id, _)| id.starts_with(prefix));
        let (id, first) = found.next()?;
        (id == prefix || (prefix.len() >= SHORT_ID && found.next().is_none())).then_some(first)
    }

    /// Returns a container in a namespace, and whether others of its pod can be in it. `None` if several pods
    /// are.
    pub(super) fn by_namespace(&self, kind: NamespaceKind, inode: u64) -> Option<(&StoredContainer, bool)> {
        let (first, others) = self.namespaces.get(&(kind, inode))?.split_first()?;
        // A new container joins the namespaces of its sandbox before the server has read them.
        let may_be_sandbox = first.container.name.is_empty();
        let is_shared = !others.is_empty()
            || kind == NamespaceKind::Network
            || (kind == NamespaceKind::Pid && may_be_sandbox);
        others
            .iter()
            .all(|other| other.container.pod_uid == first.container.pod_uid)
            .then_some((first, is_shared))
    }
}

fn namespaces(container: &Container) -> impl Iterator<Item = (NamespaceKind, u64)> {
    let inodes = [container.mount_namespace, container.network_namespace, container.pid_namespace];
    [NamespaceKind::Mount, NamespaceKind::Network, NamespaceKind::Pid]
        .into_iter()
        .zip(inodes)
        .filter(|(_, inode)| *inode != 0)
}
