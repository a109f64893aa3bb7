//! Caches the own Node and the namespaces, for gRPC clients and for moved agents.
//!
//! Each kind has one watch at the API server, which begins when a client first asks for it. So a node without
//! such a client pays nothing. The control thread follows the API server and saves the objects. The workers
//! and the thread `http` read them.

mod cached;
mod convert;
mod follow;
mod listed;
mod object;
pub mod pod_namespaces;
mod protobuf;
mod saved;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::watch::{Receiver, Ref, Sender};
use tokio::time::timeout_at;

pub(crate) use self::cached::ReadStart;
pub use self::cached::{CachedObjects, FollowProblem, ObjectsByName, ObjectsState, VersionExpired};
pub use self::convert::decode;
pub use self::listed::ListedObject;
use self::listed::OutdatedObjects;
pub use self::object::{ClusterObject, ObjectKind};
use crate::sizing::memory::{ListBudget, ListLimit};
use pods_api_process::blocking::Blocking;
use pods_api_process::lock;
use pods_api_process::supervisor::supervised;

use self::pod_namespaces::PodNamespaces;
use self::saved::{ObjectWriter, SavedObjects};
use crate::apiserver::HealthMonitor;
use crate::pod::{ArcCell, ClusterFacts, NodeName, Revision, Snapshot};
use crate::state::saved_file::{SavedFile, pause_after};

/// The longest pause between two saves. A crash loses the changes of this time.
const MAX_SAVE_PAUSE: Duration = Duration::from_secs(10);

/// The caches of both kinds, and the namespace of each pod.
pub struct ClusterObjects {
    node: ObjectCache,
    namespaces: ObjectCache,
    pub pod_namespaces: PodNamespaces,
}

/// The cached objects of one kind.
pub struct ObjectCache {
    pub kind: ObjectKind,
    /// [`ObjectCache::follow`] writes it. Requests, watches and reports read it.
    cached: Sender<CachedObjects>,
    /// That of `cached`, for readers that take no lock.
    outdated: OutdatedObjects,
    /// `None` without a state directory.
    file: Option<SavedFile>,
}

impl ClusterObjects {
    /// Creates empty caches. [`ClusterObjects::follow`] restores them from `state_directory`.
    pub fn new(state_directory: Option<&Path>) -> Self {
        Self {
            node: ObjectCache::new(ObjectKind::Node, state_directory),
            namespaces: ObjectCache::new(ObjectKind::Namespace, state_directory),
            pod_namespaces: PodNamespaces::new(state_directory),
        }
    }

    pub fn get(&self, kind: ObjectKind) -> &ObjectCache {
        match kind {
            ObjectKind::Node => &self.node,
            ObjectKind::Namespace => &self.namespaces,
        }
    }

    /// The memory that the namespaces take.
    pub fn namespace_bytes(&self) -> usize {
        self.namespaces.borrow().bytes
    }

    /// The bytes of the replaced and deleted objects that lists have yet to send.
    pub(crate) fn outdated_bytes(&self) -> usize {
        self.node.outdated.bytes() + self.namespaces.outdated.bytes()
    }

    /// From the first request for a kind on, restores its saved objects and follows the API server. Never returns.
    ///
    /// `namespace_limit` applies to the lists of namespaces, and to the saved ones.
    pub async fn follow(
        &self,
        api_server: &HealthMonitor,
        facts: Receiver<ClusterFacts>,
        pods: &ArcCell<Snapshot>,
        namespace_limit: ListLimit,
    ) {
        tokio::join!(
            supervised("Node", self.node.follow(api_server, facts.clone(), pods, ListLimit::default())),
            supervised("namespaces", self.namespaces.follow(api_server, facts, pods, namespace_limit)),
        );
    }

    /// Saves the objects after each change. When `stop` completes, saves a last time and returns.
    pub async fn keep_saved(&self, stop: impl Future<Output = ()>) {
        let stop = stop.shared();
        tokio::join!(
            self.node.keep_saved(stop.clone()),
            self.namespaces.keep_saved(stop.clone()),
            self.pod_namespaces.keep_saved(stop)
        );
    }
}

impl fmt::Debug for ClusterObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterObjects").finish_non_exhaustive()
    }
}

impl ObjectCache {
    pub fn new(kind: ObjectKind, state_directory: Option<&Path>) -> Self {
        let file = state_directory.map(|directory| SavedFile::new(directory, kind.resource()));
        let cached = CachedObjects::default();
        Self { kind, outdated: cached.outdated.clone(), cached: Sender::new(cached), file }
    }

    /// Starts to follow the API server if this is the first request.
    pub fn start(&self, node: &NodeName) {
        self.cached.send_if_modified(|cached| cached.start(node));
    }

    /// Waits a while for the first list, if that is under way.
    pub async fn until_started(&self) -> ObjectsState {
        let mut changes = self.subscribe();
        loop {
            let deadline = changes.borrow_and_update().start_deadline();
            let Some(deadline) = deadline else { return changes.borrow().state.clone() };
            let _ = timeout_at(deadline, changes.changed()).await;
        }
    }

    /// Checks a condition now and after each change of the cached objects. Returns when it holds.
    pub async fn until(&self, holds: impl Fn() -> bool) {
        let mut changes = self.subscribe();
        while !holds() && changes.changed().await.is_ok() {}
    }

    /// Borrows the objects. The next change waits until the result is dropped.
    pub fn borrow(&self) -> Ref<'_, CachedObjects> {
        self.cached.borrow()
    }

    pub fn subscribe(&self) -> Receiver<CachedObjects> {
        self.cached.subscribe()
    }

    /// The cached objects have all changes up to this version.
    pub fn version(&self) -> Revision {
        self.cached.borrow().version
    }

    /// Whether an object has or recently had exactly this version, as a get returns it.
    pub fn has_state(&self, name: &str, version: Revision) -> bool {
        self.cached.borrow().has_state(name, version)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.cached.borrow().objects.contains_key(name)
    }

    /// Keeps one of the objects for a list.
    pub fn keep_for_list(&self, object: &Arc<ClusterObject>) -> ListedObject {
        self.outdated.list(object)
    }

    /// Reads the saved objects into the cache.
    async fn restore(&self, budget: ListBudget) {
        let Some(file) = &self.file else { return };
        let saved =
            file.access(Blocking::Other, move |directory, name| SavedObjects::load(directory, name, budget));
        if let Some(saved) = saved.await {
            self.cached.send_modify(|cached| cached.restore(self.kind, saved));
        }
    }

    fn mark_changed(&self) {
        if let Some(file) = &self.file {
            file.mark_changed();
        }
    }

    /// Saves the objects after each change. When `stopped` completes, saves the last change and returns.
    async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        let Some(file) = &self.file else { return stopped.await };
        let stopped = async {
            stopped.await;
            // Bookmarks start no save, but clients resume from them.
            if self.cached.borrow().state == ObjectsState::Current {
                file.mark_changed();
            }
        };

        // Only the thread `disk` locks it.
        let writer = Arc::new(Mutex::new(ObjectWriter::new(self.kind.resource())));
        let next_write = || {
            let objects = self.cached.borrow().to_saved();
            let writer = writer.clone();
            move |directory: &Path, _: &str| {
                let bytes = lock(&writer).save(directory, objects)?;
                Ok(pause_after(bytes).min(MAX_SAVE_PAUSE))
            }
        };
        file.keep_written(next_write, stopped).await;
    }
}
