//! Connects the thread `containers` with the watches of containers.
//!
//! The thread works only while there is a watch. It changes the table and appends to the log under one lock,
//! with which a new watch copies the table. After that, the watch reads only the log, without a lock.

mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Wake;
use std::thread::Thread;

use pods_api_proto::podsapi::v1::ContainerEvent;

pub(crate) use self::watcher::{ContainerFields, ContainerWatcher};
use pods_api_process::lock;

use super::info::WatcherId;
use super::log::{Log, LogReader};
use super::wakers::Wakers;
use crate::pod::{ContainerId, PodUid};

/// An event that the table, the log and the watches share.
type SharedEvent = Arc<ContainerEvent>;

/// The newest event of a container. `None` if new watches no longer get it.
pub type ContainerChange = (ContainerId, Option<SharedEvent>);

/// The containers, their log, and what the thread has to look at.
#[derive(Debug)]
pub struct ContainerHub {
    /// The thread writes it, and workers read it when a watch starts. `None` until the thread has read all
    /// containers.
    table: Mutex<Option<BTreeMap<ContainerId, SharedEvent>>>,
    log: Log<SharedEvent>,
    /// The store adds pods, and the thread takes them.
    changed_pods: Mutex<BTreeSet<PodUid>>,
    /// The open watches. Workers change them, and the thread reads them.
    watches: Mutex<BTreeSet<WatcherId>>,
    /// Whether the thread follows changes. It sets this before it loads the pods, and the store reads it
    /// after it has published them. Both use `SeqCst`, so that one of them sees the other.
    is_followed: AtomicBool,
    /// Whether the server shuts down. Waking the workers orders the accesses.
    is_closed: AtomicBool,
    /// The workers that have a watch of containers.
    wakers: Wakers,
    thread: OnceLock<Thread>,
}

impl ContainerHub {
    pub(super) fn new() -> Self {
        Self {
            table: Mutex::default(),
            log: Log::new(),
            changed_pods: Mutex::default(),
            watches: Mutex::default(),
            is_followed: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            wakers: Wakers::new(),
            thread: OnceLock::new(),
        }
    }

    /// Returns the pods that have changed since the last call. If nobody watches, drops all containers and
    /// returns `None`.
    pub fn take_work(&self) -> Option<BTreeSet<PodUid>> {
        // A watch adds itself before it takes this lock. So the table of a watch that has started stays.
        let mut table = lock(&self.table);
        let is_watched = !lock(&self.watches).is_empty();
        self.is_followed.store(is_watched, Ordering::SeqCst);
        if !is_watched {
            *table = None;
            lock(&self.changed_pods).clear();
            return None;
        }
        Some(std::mem::take(&mut *lock(&self.changed_pods)))
    }

    /// Sets the thread that calls [`ContainerHub::take_work`]. The hub unparks it when there is more to do.
    pub fn set_thread(&self, thread: Thread) {
        let _ = self.thread.set(thread);
    }

    /// Publishes changes. The first ones after a time without watches must have all containers.
    pub fn publish(&self, changes: Vec<ContainerChange>) {
        let mut table = lock(&self.table);
        // New watches wait for the first table, even if it is empty.
        let mut has_news = table.is_none();
        let containers = table.get_or_insert_default();
        for (id, event) in changes {
            if let Some(event) = event {
                self.log.append(event.clone());
                containers.insert(id, event);
                has_news = true;
            } else {
                containers.remove(&id);
            }
        }
        drop(table);
        if has_news {
            self.wakers.wake();
        }
    }

    /// Notifies the thread of pods that have changed, or whose containers have.
    pub(super) fn note_changes<'a>(&self, pods: impl Iterator<Item = &'a PodUid>) {
        if self.is_followed.load(Ordering::SeqCst) {
            lock(&self.changed_pods).extend(pods.cloned());
            self.unpark();
        }
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wakers.wake();
        self.unpark();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Returns all containers, and a reader of exactly the later changes. `None` until the thread has
    /// published.
    fn start(&self) -> Option<(Vec<SharedEvent>, LogReader<SharedEvent>)> {
        let table = lock(&self.table);
        let containers = table.as_ref()?.values().cloned().collect();
        let mut reader = self.log.reader();
        reader.seek(self.log.appended());
        Some((containers, reader))
    }

    fn unpark(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}

/// Notifies the thread of changed cgroups.
impl Wake for ContainerHub {
    fn wake(self: Arc<Self>) {
        if self.is_followed.load(Ordering::SeqCst) {
            self.unpark();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::apiserver::testing::encoded;
    use crate::pod::status::testing::view;
    use crate::pod::{ArcCell, ByteMeter, Now, SourceId, SourcePod, StoreConfig, StoreWriter, Update};
    use crate::watch::Hub;

    #[test]
    fn thread_learns_of_a_sandbox_that_changes_no_status() {
        let snapshots = Arc::new(ArcCell::default());
        let (_hub, publisher) = Hub::new(snapshots.clone(), ByteMeter::default(), 0);
        let containers = publisher.state.containers.clone();
        let mut writer =
            StoreWriter::new(snapshots.clone(), ByteMeter::default(), &StoreConfig::default(), publisher);
        let pod = encoded(&json!({"metadata": {"uid": "u", "namespace": "shop", "name": "web"}}));
        let pods = vec![SourcePod::new("u".into(), "shop".into(), "web".into(), &pod)];
        let sandbox = |id| Update::Live { pods: vec![("u".into(), view().ready(id).live())] };
        writer.apply([Update::Set { source: SourceId::ApiServer, pods }, sandbox("first")], Now::read());
        let revision = snapshots.load().revision();

        containers.is_followed.store(true, Ordering::SeqCst);
        writer.apply([sandbox("second")], Now::read());
        assert_eq!(snapshots.load().revision(), revision);
        assert_eq!(*lock(&containers.changed_pods), ["u".into()].into());
    }
}
