//! The namespace of each pod at one moment. No I/O.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use tokio::time::Instant;

use crate::objects::{CachedObjects, ClusterObject};
use crate::pod::{NamespaceUid, PodUid, Snapshot};

/// The verdicts. A clone shares their memory, and takes constant time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verdicts {
    pub(super) pods: OrdMap<PodUid, Verdict>,
    /// Each namespace that has one of these pods, also after its deletion.
    pub(super) namespaces: OrdMap<NamespaceUid, ProvenNamespace>,
    /// The name, the version and the UID of each of `namespaces`. The newest one of a name comes first.
    pub(super) by_name: OrdSet<(Box<str>, Reverse<u64>, NamespaceUid)>,
    /// The cluster that a namespace has come from last.
    pub(super) cluster: Option<NamespaceUid>,
    /// The list that the verdicts have taken into account. `None` before the first time.
    pub(super) list: Option<CacheList>,
}

/// What is known about the namespace of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// Its namespace had gone before the read, so nobody can tell any more.
    Unknown,
    Namespace(NamespaceUid),
}

/// The newest known state of a namespace.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ProvenNamespace {
    pub(super) object: Arc<ClusterObject>,
    /// The UID of its cluster. Resource versions of two clusters cannot be compared.
    pub(super) cluster: Option<NamespaceUid>,
    /// When a read has returned this state. `None` if it is from the cache, or from an earlier process.
    pub(super) read_at: Option<Instant>,
}

impl Verdicts {
    /// `None` if the pod has no verdict yet.
    pub(crate) fn of(&self, pod: &PodUid) -> Option<&Verdict> {
        self.pods.get(pod)
    }

    /// The newest known state of the namespace in a verdict.
    pub(crate) fn namespace(&self, uid: &NamespaceUid) -> Option<&Arc<ClusterObject>> {
        self.namespaces.get(uid).map(|namespace| &namespace.object)
    }

    pub(crate) fn has_namespaces(&self) -> bool {
        !self.namespaces.is_empty()
    }

    pub(crate) fn cluster_uid(&self) -> Option<&NamespaceUid> {
        self.cluster.as_ref()
    }

    /// Whether the verdicts have all that follows from the saved files and from the last list of the cache.
    pub(crate) fn include_list_of(&self, cached: &CachedObjects) -> bool {
        self.list == Some(CacheList::of(cached))
    }

    /// Like [`CachedObjects::get_or_deleted`], but never returns an older state than a read has.
    pub(crate) fn get_or_deleted<'a>(
        &'a self,
        cached: &'a CachedObjects,
        name: &str,
        pods: &Snapshot,
    ) -> Option<&'a Arc<ClusterObject>> {
        if let Some(namespace) = self.ahead_of(cached, name).or_else(|| cached.objects.get(name)) {
            return Some(namespace);
        }
        // If only a list has shown the deletion, the cache lacks the last changes before it.
        let deleted = cached.get_or_deleted(name, pods)?;
        let read = self.namespace(&deleted.identity().uid).filter(|read| read.version > deleted.version);
        Some(read.unwrap_or(deleted))
    }

    /// Returns the namespace with this name if its state is newer than the whole cache. That happens when a
    /// read has overtaken the watch.
    pub(super) fn ahead_of(&self, cached: &CachedObjects, name: &str) -> Option<&Arc<ClusterObject>> {
        let cluster = if cached.exist() { cached.cluster_uid() } else { self.cluster_uid() };
        self.by_name
            .range((name.into(), Reverse(u64::MAX), NamespaceUid::from(""))..)
            .take_while(|(other, Reverse(version), _)| **other == *name && *version > cached.version.0)
            .filter_map(|(_, _, uid)| self.namespaces.get(uid))
            .find(|namespace| namespace.cluster.as_ref() == cluster && !namespace.is_before_list_of(cached))
            .map(|namespace| &namespace.object)
    }

    /// Replaces the state of a namespace. `None` removes it.
    pub(super) fn set_namespace(&mut self, uid: &NamespaceUid, new: Option<ProvenNamespace>) {
        let key = |it: &ProvenNamespace| (it.object.name.clone(), Reverse(it.object.version), uid.clone());
        if let Some(old) = self.namespaces.remove(uid) {
            self.by_name.remove(&key(&old));
        }
        if let Some(new) = new {
            self.by_name.insert(key(&new));
            self.namespaces.insert(uid.clone(), new);
        }
    }
}

impl ProvenNamespace {
    /// Whether the cache has begun a consistent list after this state was known. The cache is then newer, even
    /// if its versions are lower, as after a restore of etcd.
    pub(super) fn is_before_list_of(&self, cached: &CachedObjects) -> bool {
        let Some(list) = cached.consistent_list() else { return false };
        // A state from the cache, or from an earlier process, is older than the list.
        self.read_at.is_none_or(|read_at| read_at < list.began_at)
    }
}

/// Changes with each list of the cache, and when the cache has read its saved objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheList {
    lists: u64,
    has_objects: bool,
}

impl CacheList {
    pub(super) fn of(cached: &CachedObjects) -> Self {
        Self { lists: cached.lists, has_objects: cached.exist() }
    }
}
