//! The pods of a cache and their indexes. No I/O and no locks.

mod logs;
mod owners;

use std::borrow::Borrow;
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::entry::{Entry, set_next_version, without_scheme};
use crate::metadata::{CachedPods, MetadataStore};
use crate::rule::HiddenFields;
use crate::{Change, Error, Index, Match, Options, Pod, PodExt as _};

/// How long deleted pods are found. If more pods are deleted within that time, the oldest are evicted early.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) time: Duration,
    pub(crate) pods: usize,
}

impl Retention {
    /// Collects the deleted pods of a sync, which come with the oldest first. Applies the limits at once,
    /// because the server can have far more.
    pub(crate) fn collect(self, deleted: &mut VecDeque<DeletedPod>, pod: Arc<Pod>, age: Duration) {
        let deleted_at = crate::entry::now().checked_sub(age).filter(|_| age <= self.time);
        deleted.extend(deleted_at.map(|deleted_at| (pod, deleted_at)));
        if deleted.len() > self.pods {
            deleted.pop_front();
        }
    }
}

impl Default for Retention {
    fn default() -> Self {
        // The kubelet keeps the logs of a deleted pod for up to a minute.
        Self { time: Duration::from_mins(2), pods: 4096 }
    }
}

/// A pod that the server has sent as a deleted one, and when it left the node.
pub(crate) type DeletedPod = (Arc<Pod>, Instant);

#[derive(Debug, Default)]
pub(crate) struct Store {
    uids: CachedPods,
    /// By [`Store::name_key`].
    names: Entries<u64>,
    containers: Entries<Arc<str>>,
    addresses: Entries<IpAddr>,
    /// The number of pods on the host's network that show each address.
    host_addresses: HashMap<IpAddr, usize>,
    /// The deleted pods, oldest first. They are still in the indexes, unless their UID has come back.
    deleted: VecDeque<Arc<Entry>>,
    retention: Retention,
    hidden: HiddenFields,
    pub(crate) metadata: MetadataStore,
}

/// The entries of each key, oldest first.
type Entries<K> = HashMap<K, Vec<Arc<Entry>>>;

impl Store {
    pub(crate) fn new(options: &Options) -> Self {
        Self { retention: options.retention, metadata: MetadataStore::new(options), ..Self::default() }
    }

    /// Makes these the pods of the node.
    pub(crate) fn replace(&mut self, pods: Vec<Arc<Pod>>, now: Instant) -> Vec<Change> {
        let listed: HashSet<_> = pods.iter().map(|pod| pod.uid()).collect();
        let gone: Vec<_> = self.pods().filter(|pod| !listed.contains(pod.uid())).collect();
        // Deletions come first, because a new pod can have the name of an old one.
        let mut changes: Vec<_> = gone.iter().filter_map(|pod| self.remove(pod.uid(), now)).collect();
        changes.extend(pods.into_iter().filter_map(|pod| self.put(pod, now)));
        changes
    }

    pub(crate) fn put(&mut self, mut pod: Arc<Pod>, now: Instant) -> Option<Change> {
        self.evict(self.retention.pods, now);
        let old = self.uids.get(pod.uid()).filter(|old| !old.is_deleted());
        if old.is_some_and(|old| old.lend_version(&mut pod)) {
            return None;
        }
        let old = old.map(|old| old.pod.clone());
        set_next_version(&mut pod);
        self.insert(pod.clone());
        Some(match old {
            Some(old) => Change::Modified { old, new: pod },
            None => Change::Added(pod),
        })
    }

    /// Gives a pod a new version. A reader that gets this change reads the pod's namespace again.
    pub(crate) fn renew(&mut self, uid: &str) -> Option<Change> {
        let old = self.uids.get(uid).filter(|old| !old.is_deleted())?.pod.clone();
        let mut new = old.clone();
        set_next_version(&mut new);
        self.insert(new.clone());
        Some(Change::Modified { old, new })
    }

    /// Adds the deleted pods of a sync. That is no change for the readers.
    pub(crate) fn add_deleted(&mut self, pods: Vec<DeletedPod>, now: Instant) {
        for (mut pod, deleted_at) in pods {
            let old = self.uids.get(pod.uid());
            if old.is_none_or(|old| old.is_deleted()) {
                // Each sync repeats the deleted pods.
                if !old.is_some_and(|old| old.lend_version(&mut pod)) {
                    set_next_version(&mut pod);
                }
                let entry = self.insert(pod);
                entry.deleted_at.get_or_init(|| deleted_at);
                self.deleted.push_back(entry);
            }
        }
        self.deleted.retain(|entry| is_current(&self.uids, entry));
        self.deleted.make_contiguous().sort_by_key(|entry| entry.deleted_at.get().copied());
        self.evict(self.retention.pods, now);
    }

    /// Adds a pod, or replaces the one that has the same UID.
    fn insert(&mut self, pod: Arc<Pod>) -> Arc<Entry> {
        let old = self.uids.get(pod.uid());
        let entry = Arc::new(Entry::new(pod, old.map(Arc::as_ref)));
        self.set_indexed(&entry, true);
        if let Some(old) = self.uids.insert(entry.pod.uid().to_owned(), entry.clone()) {
            self.set_indexed(&old, false);
        }
        entry
    }

    /// The metadata, and the pods on which its changes depend.
    pub(crate) fn metadata_with_pods(&mut self) -> (&mut MetadataStore, &CachedPods) {
        (&mut self.metadata, &self.uids)
    }

    pub(crate) fn remove(&mut self, uid: &str, now: Instant) -> Option<Change> {
        let entry = self.uids.get(uid)?;
        entry.deleted_at.set(now).ok()?;
        let change = Change::Deleted(entry.pod.clone());
        self.deleted.push_back(entry.clone());
        self.evict(self.retention.pods, now);
        Some(change)
    }

    /// Notes what the access rule hides in the current pods. Returns whether that has changed.
    pub(crate) fn set_hidden(&mut self, hidden: &HiddenFields) -> bool {
        let has_changed = self.hidden != *hidden;
        if has_changed {
            self.hidden = hidden.clone();
            // Deleted pods still lack what the former rule has hidden.
            self.evict(0, crate::entry::now());
        }
        has_changed
    }

    pub(crate) fn check_index(&self, index: Index) -> Result<(), Error> {
        self.require(index)
            .ok_or_else(|| Error::HiddenFields { index, fields: self.hidden.of(index).to_vec() })
    }

    fn require(&self, index: Index) -> Option<()> {
        self.hidden.of(index).is_empty().then_some(())
    }

    fn evict(&mut self, max_deleted: usize, now: Instant) {
        loop {
            let is_full = self.deleted.len() > max_deleted;
            let is_over = |entry: &mut Arc<Entry>| is_full || entry.is_expired(self.retention.time, now);
            let Some(entry) = self.deleted.pop_front_if(is_over) else { return };
            if is_current(&self.uids, &entry) {
                self.uids.remove(entry.pod.uid());
                self.metadata.of_pods.note_eviction(entry.pod.uid());
                self.set_indexed(&entry, false);
            }
        }
    }

    fn set_indexed(&mut self, entry: &Arc<Entry>, is_present: bool) {
        self.metadata.count_pod(entry.pod.namespace(), is_present);
        let name = self.name_key(entry.pod.namespace(), entry.pod.name());
        set(&mut self.names, name, entry, is_present);
        for container in &entry.containers {
            set(&mut self.containers, container.id.clone(), entry, is_present);
        }
        self.set_addresses_indexed(entry, is_present);
    }

    /// A hash, so that a read need not build a key. Pods with different names can have the same.
    fn name_key(&self, namespace: &str, name: &str) -> u64 {
        self.names.hasher().hash_one((namespace, name))
    }

    /// The pods that are not deleted, in the order of their UIDs.
    pub(crate) fn pods(&self) -> impl Iterator<Item = Arc<Pod>> {
        self.uids.values().filter(|entry| !entry.is_deleted()).map(|entry| entry.pod.clone())
    }

    pub(crate) fn by_uid(&self, uid: &str, now: Instant) -> Option<Match> {
        Some(self.entry(uid, now)?.to_match())
    }

    fn entry(&self, uid: &str, now: Instant) -> Option<&Entry> {
        self.uids.get(uid).map(Arc::as_ref).filter(|entry| !entry.is_expired(self.retention.time, now))
    }

    pub(crate) fn by_name(&self, namespace: &str, name: &str, now: Instant) -> Option<Match> {
        self.require(Index::Name)?;
        let key = self.name_key(namespace, name);
        let has_name = |entry: &&Arc<Entry>| entry.pod.namespace() == namespace && entry.pod.name() == name;
        let entries = || self.find(&self.names, &key, now).filter(has_name);
        if self.hidden.has_deletion_timestamp && entries().filter(|entry| !entry.is_deleted()).count() > 1 {
            return None;
        }
        Some(entries().max_by_key(|entry| entry.preference())?.to_match())
    }

    pub(crate) fn by_container_id(&self, id: &str, now: Instant) -> Option<Match> {
        self.require(Index::ContainerId)?;
        let id = without_scheme(id);
        let entry = self.find(&self.containers, id, now).max_by_key(|entry| entry.preference())?;
        let container = entry.containers.iter().find(|container| *container.id == *id)?.clone();
        let container_name = Some(container.name).filter(|name| !name.is_empty());
        Some(Match { container_id: Some(container.id), container_name, ..entry.to_match() })
    }

    fn find<'a, K, Q>(
        &self,
        index: &'a Entries<K>,
        key: &Q,
        now: Instant,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Entry>>
    where
        K: Hash + Eq + Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        index.get(key).into_iter().flatten().filter(move |entry| !entry.is_expired(self.retention.time, now))
    }
}

/// Whether no other entry has taken the place of this one.
fn is_current(pods: &CachedPods, entry: &Arc<Entry>) -> bool {
    pods.get(entry.pod.uid()).is_some_and(|current| Arc::ptr_eq(current, entry))
}

fn set<K: Hash + Eq>(index: &mut Entries<K>, key: K, entry: &Arc<Entry>, is_present: bool) {
    let mut entries = index.remove(&key).unwrap_or_default();
    // A pod can have a key twice.
    let is_indexed = entries.last().is_some_and(|last| Arc::ptr_eq(last, entry));
    if !is_present {
        entries.retain(|other| !Arc::ptr_eq(other, entry));
    } else if !is_indexed {
        entries.push(entry.clone());
    }
    if !entries.is_empty() {
        index.insert(key, entries);
    }
}

#[cfg(test)]
mod tests;
