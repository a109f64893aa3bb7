//! Connects the store and the cache of objects with the watches of namespaces and the Node.
//!
//! A watch reads the objects and their changes from their cache, [`crate::objects`]. Which namespaces it
//! sends depends on the pods, so the store logs each pod that may have entered or left a selection. It does
//! that only while there is a watch, or once a watch has asked for the namespace of each pod. The cost depends
//! neither on the number of pods nor on that of namespaces.

mod kind;
mod selected_pods;
mod status;
#[cfg(test)]
#[cfg(not(feature = "loom"))]
mod tests;
mod told_pods;
mod wanted;
mod watcher;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use pods_api_proto::podsapi::v1::KindStatus;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::told_pods::ToldPods;
pub use self::wanted::WantedKind;
pub(crate) use self::watcher::{MetadataRequest, MetadataWatcher};
use pods_api_process::lock;

use super::log::{Log, LogReader};
use super::wakers::Wakers;
use crate::objects::pod_namespaces::{PodSources, VerdictWriter, Verdicts};
use crate::objects::{CachedObjects, ClusterObject, ClusterObjects, ObjectCache, ObjectKind};
use crate::pod::{ArcCell, ChangeKind, ClusterEpoch, NodeName, PodChange, PodUid, Snapshot};

/// For how long a kind still counts as wanted after its last watch has ended. That is enough to run `doctor`,
/// and too short for a single call to raise an alert.
const WANTED_FOR: Duration = Duration::from_mins(3);

/// What the watches of metadata share.
#[derive(Debug)]
pub struct MetadataHub {
    /// Set before the workers have clients, unless the API server is no source.
    source: OnceLock<ObjectSource>,
    snapshots: Arc<ArcCell<Snapshot>>,
    /// The pods that were added, relabelled or deleted, that have proved to be of the cluster, or whose
    /// tombstones have gone. The store appends.
    pods: Log<PodUid>,
    /// Whether a watch has asked for the namespace of each pod. It is ordered like `open`.
    follows_pods: AtomicBool,
    /// The store tells the control thread that it has logged pods.
    has_logged_pods: Notify,
    /// The pods that have got another verdict. The control thread appends, after it has published them.
    decided: Log<PodUid>,
    /// The last state of the Node, also after its deletion, with the epoch of the cache at that time.
    /// The control thread and the workers lock it, after they have borrowed the cached Node.
    last_node: Mutex<Option<(Arc<ClusterObject>, ClusterEpoch)>>,
    /// The number of open watches of each kind. A watch counts itself before it loads the pods, and the store
    /// reads the count after it has published them. Both use `SeqCst`, so that one of them sees the other.
    open: [AtomicUsize; ObjectKind::ALL.len()],
    /// When a watch of each kind has last ended. Workers write it, and the threads that report read it.
    last_end: Mutex<[Option<Instant>; ObjectKind::ALL.len()]>,
    /// Whether the server shuts down. Waking the workers orders the accesses.
    is_closed: AtomicBool,
    /// The workers that have a watch of metadata.
    wakers: Wakers,
}

#[derive(Debug)]
struct ObjectSource {
    objects: Arc<ClusterObjects>,
    node: NodeName,
}

impl MetadataHub {
    pub(super) fn new(snapshots: Arc<ArcCell<Snapshot>>) -> Self {
        Self {
            source: OnceLock::new(),
            snapshots,
            pods: Log::new(),
            follows_pods: AtomicBool::new(false),
            has_logged_pods: Notify::new(),
            decided: Log::new(),
            last_node: Mutex::default(),
            open: Default::default(),
            last_end: Mutex::default(),
            is_closed: AtomicBool::new(false),
            wakers: Wakers::new(),
        }
    }

    /// Sets the cache that watches read, and the name of the own Node. Without them, watches say that the API
    /// server is no source.
    pub fn set_source(&self, objects: Arc<ClusterObjects>, node: NodeName) {
        let _ = self.source.set(ObjectSource { objects, node });
    }

    /// Wakes the watches after each change of the cache, and when the wait for a first list is over. Runs
    /// until it is dropped, if there is a cache.
    pub async fn relay(&self) {
        let Some(ObjectSource { objects, .. }) = self.source.get() else { return };
        tokio::join!(
            self.relay_kind(objects.get(ObjectKind::Node)),
            self.relay_kind(objects.get(ObjectKind::Namespace)),
        );
    }

    /// Finds out the namespace of each pod, from the first watch that asks for it on. Runs until it is dropped,
    /// if there is a cache.
    pub async fn decide_pod_namespaces(&self, sources: PodSources) {
        let Some(ObjectSource { objects, .. }) = self.source.get() else { return };
        while !self.follows_pods.load(Ordering::SeqCst) {
            self.has_logged_pods.notified().await;
        }
        let mut logged = self.pods.reader();
        let mut writer = VerdictWriter::new(objects, sources);
        writer.restore().await;
        loop {
            // The store logs a pod after it has published it, so the writer finds each of these pods.
            if let Some(decided) = writer.update(take_pods(&mut logged, usize::MAX)) {
                self.note_verdicts(decided);
            }
            tokio::select! {
                () = self.has_logged_pods.notified() => {}
                () = writer.until_due() => {}
            }
        }
    }

    /// Notifies the watches of new verdicts, which have been published.
    fn note_verdicts(&self, pods: Vec<PodUid>) {
        for pod in pods {
            self.decided.append(pod);
        }
        self.wakers.wake();
    }

    /// `None` if the API server is no source.
    fn verdicts(&self) -> Option<Arc<Verdicts>> {
        Some(self.source.get()?.objects.pod_namespaces.verdicts.load_full())
    }

    /// Why the last read of a namespace has failed, if pods wait for one.
    pub fn read_problem(&self) -> Option<String> {
        (*self.source.get()?.objects.pod_namespaces.problem.load_full()).clone()
    }

    /// Begins to note the namespace of each pod, if this is the first watch that asks.
    fn follow_pod_namespaces(&self) -> ToldPods {
        self.follows_pods.store(true, Ordering::SeqCst);
        self.has_logged_pods.notify_one();
        ToldPods::new(&self.decided)
    }

    /// Notes the cached Node, and returns its last state.
    fn last_node(&self, cached: &CachedObjects) -> Option<Arc<ClusterObject>> {
        let mut last = lock(&self.last_node);
        if let Some(node) = cached.objects.values().next() {
            *last = Some((node.clone(), cached.origin.epoch()));
        }
        // Only an event proves a deletion. A list without the Node can be that of another cluster.
        last.take_if(|(_, epoch)| *epoch != cached.origin.epoch());
        last.as_ref().map(|(node, _)| node.clone())
    }

    async fn relay_kind(&self, cache: &ObjectCache) {
        let mut changes = cache.subscribe();
        loop {
            let deadline = changes.borrow_and_update().start_deadline();
            if cache.kind == ObjectKind::Node {
                self.last_node(&cache.borrow());
            }
            self.wakers.wake();
            // The cache has the sender, so neither wait fails.
            if let Some(deadline) = deadline {
                let _ = timeout_at(deadline, changes.changed()).await;
            } else {
                let _ = changes.changed().await;
            }
        }
    }

    /// Returns the status of each kind that a client watches, or has watched lately.
    pub fn wanted(&self) -> Vec<(ObjectKind, KindStatus)> {
        let last_end = *lock(&self.last_end);
        let mut wanted = Vec::new();
        for kind in ObjectKind::ALL {
            let has_ended_lately = last_end[kind as usize].is_some_and(|end| end.elapsed() < WANTED_FOR);
            if !self.is_watched(kind) && !has_ended_lately {
                continue;
            }
            let Some(source) = self.source.get() else {
                wanted.push((kind, status::without_api_server()));
                continue;
            };
            let cached = source.objects.get(kind).borrow();
            // While the first list is under way, nothing is wrong yet.
            if cached.start_deadline().is_none() {
                wanted.push((kind, status::of(&cached, false, true)));
            }
        }
        wanted
    }

    /// Notifies the watches of namespaces of the pods that they have to look at.
    pub(super) fn note_changes(&self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        let follows_pods = self.follows_pods.load(Ordering::SeqCst);
        if !follows_pods && !self.is_watched(ObjectKind::Namespace) {
            return;
        }
        let changed = changes.iter().filter(|change| can_change_selection(change));
        let others = snapshot.forgotten.iter().chain(&snapshot.newly_listed);
        let mut has_news = snapshot.has_new_origins;
        for uid in changed.map(|change| change.record().uid()).chain(others) {
            self.pods.append(uid.clone());
            has_news = true;
        }
        if has_news {
            self.has_logged_pods.notify_one();
            self.wakers.wake();
        }
    }

    /// Ends all watches.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wakers.wake();
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn is_watched(&self, kind: ObjectKind) -> bool {
        self.open[kind as usize].load(Ordering::SeqCst) > 0
    }

    /// Counts a new watch, and starts the cache of its kind. Returns that cache.
    fn add_watch(&self, kind: ObjectKind) -> Option<&ObjectCache> {
        self.open[kind as usize].fetch_add(1, Ordering::SeqCst);
        let source = self.source.get()?;
        let cache = source.objects.get(kind);
        cache.start(&source.node);
        Some(cache)
    }

    fn remove_watch(&self, kind: ObjectKind) {
        lock(&self.last_end)[kind as usize] = Some(Instant::now());
        self.open[kind as usize].fetch_sub(1, Ordering::SeqCst);
    }
}

/// Selectors of gRPC look only at the namespace and the labels of a pod.
fn can_change_selection(change: &PodChange) -> bool {
    change.kind() != ChangeKind::Modified
        || change.old_state().is_some_and(|old| old.labels() != change.record().labels())
}

/// Reads up to `limit` pods from a log.
fn take_pods(reader: &mut LogReader<PodUid>, limit: usize) -> Vec<PodUid> {
    let next = || {
        let pod = reader.peek()?.clone();
        reader.advance();
        Some(pod)
    };
    std::iter::from_fn(next).take(limit).collect()
}
