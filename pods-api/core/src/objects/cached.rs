//! The objects of one kind, and their last changes. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use tokio::time::Instant;

use super::listed::OutdatedObjects;
use super::object::{ClusterObject, ObjectKind};
use super::saved::SavedObjects;
use crate::apiserver::SLOW_RESPONSE;
use crate::pod::{
    ClusterEpoch, ClusterIdentity, ClusterSign, Namespace, NamespaceUid, NodeName, PodUid, Revision, Snapshot,
};

/// The size of the changes that are kept. An open watch that needs an older one expires.
const MAX_HISTORY_BYTES: usize = 2 << 20;

/// How long a client waits for the first list, if no objects are saved.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The namespace whose UID identifies a cluster, by the convention of OpenTelemetry. It cannot be deleted.
pub(super) const SYSTEM_NAMESPACE: &str = "kube-system";

pub type ObjectsByName = OrdMap<Box<str>, Arc<ClusterObject>>;

/// The objects.
#[derive(Debug, Default)]
pub struct CachedObjects {
    pub state: ObjectsState,
    /// Whether the source of pods has found that the API server has lost etcd. The watch then stays open, but
    /// gets no changes.
    pub(crate) is_stalled: bool,
    /// The node for which the objects were requested.
    pub(super) node: String,
    pub objects: ObjectsByName,
    /// The memory that the objects take.
    pub(super) bytes: usize,
    /// Gets each state that leaves `objects`.
    pub(super) outdated: OutdatedObjects,
    /// The objects have all changes up to this version. 0 if there was no list.
    pub version: Revision,
    /// Counts how often the objects were replaced. Each replacement expires the open watches.
    pub replacements: u64,
    /// Counts the lists, also those that have found no change.
    pub(crate) lists: u64,
    /// When the last list began.
    pub(super) last_list: Option<ReadStart>,
    /// The UID of the namespace `kube-system`.
    cluster: Option<NamespaceUid>,
    /// The cluster of the last list. Its epochs are not those of the pods.
    pub(crate) origin: ClusterIdentity,
    /// Counts the attempts that have ended as [`ObjectsState::Stale`]. Each ends the open watches.
    pub failures: u64,
    /// The history has all changes after this version.
    oldest: Revision,
    /// The exception to `oldest`: a watch cannot continue from a version inside this gap.
    gap: Option<VersionGap>,
    history: VecDeque<ObjectChange>,
    history_bytes: usize,
    /// The deleted namespaces that had pods on this node, by name.
    deleted: BTreeMap<Box<str>, DeletedNamespace>,
    /// How many of `deleted` were left when those without pods were last removed.
    swept_deleted: usize,
}

/// What the store had before a request was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadStart {
    pub(super) began_at: Instant,
    pub(super) revision: Revision,
    pub(super) epoch: Option<ClusterEpoch>,
    /// Whether the API server answers with its latest state, and not from a cache that can be behind.
    pub(crate) is_consistent: bool,
}

/// A namespace that the API server no longer has. Log shippers still need its labels for the last lines of
/// its pods.
#[derive(Debug)]
struct DeletedNamespace {
    object: Arc<ClusterObject>,
    /// Its pods that were not deleted yet when it was. A later pod belongs to a new namespace of the same name.
    pods: Vec<PodUid>,
    /// The revision of the store at that time. Its other pods were deleted up to that.
    revision: Revision,
}

/// The versions before and after a list that has found no change. Between them, objects may have come and
/// gone unseen, and a client can know those from the API server.
#[derive(Debug, Clone, Copy)]
struct VersionGap {
    start: Revision,
    end: Revision,
}

/// How the objects relate to those of the API server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ObjectsState {
    /// No agent has asked for them.
    #[default]
    Unused,
    /// The first list is under way, since this time.
    Starting(Instant),
    Current,
    /// The watch is interrupted for this reason, which agents would meet, too.
    Behind(String),
    /// The API server works, but this server cannot follow it.
    Stale(FollowProblem),
}

/// Why this server cannot follow an API server that works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowProblem {
    pub reason: String,
    /// Whether the server lacks a permission.
    pub(crate) is_forbidden: bool,
}

/// One change of an object.
#[derive(Debug)]
pub struct ObjectChange {
    pub before: Option<Arc<ClusterObject>>,
    /// The new state, or the last one of a deleted object. It has the version of the change.
    pub after: Arc<ClusterObject>,
    pub is_deleted: bool,
}

/// The history does not reach back to a version.
#[derive(Debug)]
pub struct VersionExpired;

impl ReadStart {
    /// `pods` must have been loaded before the request.
    pub(crate) fn after(pods: &Snapshot, now: Instant) -> Self {
        Self { began_at: now, revision: pods.revision(), epoch: pods.origins.epoch(), is_consistent: true }
    }
}

impl CachedObjects {
    /// Takes the objects that an earlier process has saved, unless the API server was faster with a list or
    /// a denial. Call this after [`CachedObjects::start`].
    pub(super) fn restore(&mut self, kind: ObjectKind, saved: SavedObjects) {
        if self.node != saved.node || self.exist() || self.is_forbidden() {
            return;
        }
        self.cluster = cluster_uid(&saved.objects);
        self.origin.learn(sign_of(kind, &saved.objects));
        self.objects = saved.objects;
        self.bytes = saved.bytes;
        self.version = saved.version;
        self.oldest = saved.version;
    }

    /// Shares the objects, and takes constant time.
    pub(super) fn to_saved(&self) -> SavedObjects {
        SavedObjects {
            node: self.node.clone(),
            version: self.version,
            objects: self.objects.clone(),
            bytes: self.bytes,
        }
    }

    /// Records that an agent on this node needs the objects. Returns whether it is the first.
    pub(super) fn start(&mut self, node: &NodeName) -> bool {
        if self.state != ObjectsState::Unused {
            return false;
        }
        self.node = node.to_string();
        self.state = ObjectsState::Starting(Instant::now());
        true
    }

    /// Until when a client waits for the first list. `None` if that list is not under way, or the time is up.
    pub(crate) fn start_deadline(&self) -> Option<Instant> {
        let ObjectsState::Starting(since) = self.state else { return None };
        let max_wait = if self.exist() { SLOW_RESPONSE } else { START_TIMEOUT };
        Some(since + max_wait).filter(|deadline| Instant::now() < *deadline)
    }

    /// Records a failed attempt. Stale objects stay so until the next watch.
    pub(super) fn interrupt(&mut self, reason: String) {
        if !matches!(self.state, ObjectsState::Stale(_)) {
            self.state = ObjectsState::Behind(reason);
        }
    }

    /// Whether there was a list, in this process or in an earlier one.
    pub fn exist(&self) -> bool {
        self.version != Revision::default()
    }

    /// Whether the API server has confirmed that this server may not read the objects.
    pub(super) fn is_forbidden(&self) -> bool {
        matches!(&self.state, ObjectsState::Stale(problem) if problem.is_forbidden)
    }

    /// When the last list began, if it was consistent.
    pub(super) fn consistent_list(&self) -> Option<ReadStart> {
        self.last_list.filter(|list| list.is_consistent)
    }

    /// The object that is least likely to be deleted.
    pub(super) fn lasting_object(&self) -> Option<&Arc<ClusterObject>> {
        self.objects.get(SYSTEM_NAMESPACE).or_else(|| self.objects.values().next())
    }

    /// Records the cluster of a list that will replace the objects. Returns whether it may be another one.
    pub(super) fn observe_list(&mut self, kind: ObjectKind, objects: &ObjectsByName) -> bool {
        self.origin.observe([sign_of(kind, objects)])
    }

    /// Records the cluster's new sign, if the open watch has brought one.
    pub(super) fn observe_event(&mut self, kind: ObjectKind, object: &Arc<ClusterObject>) {
        if kind == ObjectKind::Node || &*object.name == SYSTEM_NAMESPACE {
            self.origin.learn(kind.sign(Some(object)));
        }
    }

    /// The UID of the cluster that these namespaces are from.
    pub(crate) fn cluster_uid(&self) -> Option<&NamespaceUid> {
        self.cluster.as_ref()
    }

    /// Stores the result of a list at the API server. If it has the same objects as before, the history
    /// stays, and the open watches go on. Otherwise the history is dropped, and they expire.
    pub(super) fn replace(&mut self, objects: ObjectsByName, version: Revision) {
        let is_unchanged = self.exist() && version >= self.version && objects == self.objects;
        if is_unchanged {
            // Between the old version and the new one, objects may have come and gone unseen. So no watch can
            // resume from inside this gap. Only one gap is stored, so the versions before the end of the
            // previous gap expire.
            if let Some(previous) = self.gap {
                self.oldest = self.oldest.max(previous.end);
            }
            self.gap = Some(VersionGap { start: self.version, end: version });
        } else {
            self.bytes = objects.values().map(|object| object.memory_bytes()).sum();
            self.cluster = cluster_uid(&objects);
            for old in mem::replace(&mut self.objects, objects).values() {
                self.mark_if_outdated(old);
            }
            self.oldest = version;
            self.gap = None;
            self.history.clear();
            self.history_bytes = 0;
            self.replacements += 1;
        }
        self.version = version;
        self.lists += 1;
        self.last_list = None;
    }

    /// Applies a watch event, and appends it to the history, from which watches read. `after` is the new
    /// state of the object, or its last state if it `is_deleted`.
    pub(super) fn change(&mut self, after: Arc<ClusterObject>, is_deleted: bool) {
        let before = if is_deleted {
            self.objects.remove(&after.name)
        } else {
            self.bytes += after.memory_bytes();
            self.objects.insert(after.name.clone(), after.clone())
        };
        if let Some(before) = &before {
            self.bytes -= before.memory_bytes();
            self.mark_if_outdated(before);
        }
        self.version = Revision(after.version);
        if &*after.name == SYSTEM_NAMESPACE {
            self.cluster = cluster_uid(&self.objects);
        }

        // Evict the oldest changes while the history is too large. A watch that needs them will expire.
        while self.history_bytes > MAX_HISTORY_BYTES
            && let Some(evicted) = self.history.pop_front()
        {
            self.history_bytes -= evicted.after.text_bytes();
            self.oldest = Revision(evicted.after.version);
        }
        self.history_bytes += after.text_bytes();
        self.history.push_back(ObjectChange { before, after, is_deleted });
    }

    /// A list or an event can bring the state that the cache has had already.
    fn mark_if_outdated(&self, old: &Arc<ClusterObject>) {
        if !self.objects.get(&old.name).is_some_and(|new| Arc::ptr_eq(new, old)) {
            self.outdated.mark(old);
        }
    }

    /// Keeps those of these deleted namespaces that have pods on this node. Forgets the earlier ones whose pods have
    /// gone.
    pub(super) fn keep_deleted(&mut self, namespaces: Vec<Arc<ClusterObject>>, pods: &Snapshot) {
        // A pass over all of them is due only when their number has doubled, so its cost per deletion is constant.
        if self.deleted.len() >= 2 * self.swept_deleted {
            self.deleted.retain(|_, namespace| namespace.has_pod_in(pods));
            self.swept_deleted = self.deleted.len();
        }
        for object in namespaces {
            let name = Namespace::from(&*object.name);
            let living = pods.uids_in_namespace(&name).cloned().collect();
            let deleted = DeletedNamespace { object, pods: living, revision: pods.revision() };
            if deleted.has_pod_in(pods) {
                self.deleted.insert(name.as_str().into(), deleted);
            }
        }
    }

    /// Forgets the deleted namespaces, because they belong to another cluster.
    pub(super) fn forget_deleted(&mut self) {
        self.deleted.clear();
    }

    /// The object with this name. If there is none, a deleted namespace of which Lookup still finds a pod.
    pub(crate) fn get_or_deleted(&self, name: &str, pods: &Snapshot) -> Option<&Arc<ClusterObject>> {
        self.objects.get(name).or_else(|| {
            let deleted = self.deleted.get(name)?;
            deleted.has_pod_in(pods).then_some(&deleted.object)
        })
    }

    /// Whether the cache or its history has a state of an object with exactly this version.
    pub(super) fn has_state(&self, name: &str, version: Revision) -> bool {
        let replaced = self.history.iter().filter_map(|change| change.before.as_ref());
        let mut states = self.objects.get(name).into_iter().chain(replaced);
        states.any(|object| *object.name == *name && object.version == version.0)
    }

    /// Returns the last version at which an object is known to be as it was at `version`.
    ///
    /// A get returns the version of the object's last change, which can be far older than the history. A watch
    /// of that object can begin at the result instead. Any other version proves nothing: it can be that of
    /// another Node, or of a change that a restore of etcd has undone.
    pub fn unchanged_until(&self, name: &str, version: Revision) -> Revision {
        let first = self.history.partition_point(|change| change.after.version <= version.0);
        let (state, until) = match self.history.range(first..).find(|change| *change.after.name == *name) {
            Some(change) => (change.before.as_ref(), Revision(change.after.version.saturating_sub(1))),
            None => (self.objects.get(name), self.version),
        };
        let is_unchanged = state.is_some_and(|object| object.version == version.0);
        if is_unchanged { version.max(until) } else { version }
    }

    /// The changes after a version, the oldest first. The version can be newer than the objects.
    pub fn changes_after(
        &self,
        version: Revision,
    ) -> Result<impl Iterator<Item = &ObjectChange>, VersionExpired> {
        let is_in_gap = self.gap.is_some_and(|gap| gap.start < version && version < gap.end);
        if version < self.oldest || is_in_gap {
            return Err(VersionExpired);
        }
        let first = self.history.partition_point(|change| change.after.version <= version.0);
        Ok(self.history.range(first..))
    }
}

impl DeletedNamespace {
    fn has_pod_in(&self, pods: &Snapshot) -> bool {
        let deleted = pods.tombstones();
        let may_have_deleted_pod =
            deleted.has_any_until(self.revision) && deleted.has_any_in(&(*self.object.name).into());
        may_have_deleted_pod || self.pods.iter().any(|uid| pods.get_or_deleted(uid.as_str()).is_some())
    }
}

/// What these objects say about their cluster.
fn sign_of(kind: ObjectKind, objects: &ObjectsByName) -> ClusterSign {
    kind.sign(match kind {
        ObjectKind::Node => objects.values().next(),
        ObjectKind::Namespace => objects.get(SYSTEM_NAMESPACE),
    })
}

fn cluster_uid(namespaces: &ObjectsByName) -> Option<NamespaceUid> {
    namespaces.get(SYSTEM_NAMESPACE).map(|system| system.identity().uid)
}

pub(super) fn by_name(objects: impl IntoIterator<Item = Arc<ClusterObject>>) -> ObjectsByName {
    objects.into_iter().map(|object| (object.name.clone(), object)).collect()
}
