//! Messages that the watches of a view share while they start.
//!
//! After a restart, a thousand clients may ask for the same fields of the same pods, or miss the same
//! changes. Each pod and each change is then encoded once, not a thousand times. A message is kept only if
//! another watch is starting, and the [`CacheBudget`] has room. The messages are dropped when no watch of the
//! view is starting any more. They do not count as memory that slow watches keep, or the cache could end the
//! watches that it serves.

use std::sync::{Arc, Weak};

use crate::sizing::cache_budget::{CacheBudget, CacheRoom};

use super::entry::LogEntry;
use super::message::EventMessage;
use super::sync::Mutex;
use super::view::View;
use crate::pod::{ArcCell, PodChange, PodUid, Record, Revision};

/// The messages of one view.
#[derive(Debug)]
pub(super) struct StartCache {
    added: SharedMap<PodUid, AddedMessage>,
    missed: SharedMap<Revision, MissedEntry>,
}

/// The ADDED message of a pod.
#[derive(Debug)]
struct AddedMessage {
    /// The revision of the pod's record.
    revision: Revision,
    message: EventMessage,
    _room: CacheRoom,
}

/// The log entry for a missed change.
#[derive(Debug)]
struct MissedEntry {
    /// `None` if the change needs none in this view.
    entry: Option<Arc<LogEntry>>,
    _room: CacheRoom,
}

/// The cache that the starting watches of one view currently share. The watches own it.
#[derive(Debug)]
pub(super) struct CurrentStartCache(Mutex<Weak<StartCache>>);

/// A map to which all watches add. Readers do not wait. If two watches miss the same value at once, both
/// encode it.
#[derive(Debug)]
struct SharedMap<K: Eq + std::hash::Hash, V>(ArcCell<imbl::HashMap<K, Arc<V>>>);

impl CurrentStartCache {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Weak::new()))
    }

    /// Returns the current cache, or creates one if no watch uses it any more.
    pub(super) fn join(&self) -> Arc<StartCache> {
        // The mutex is only held while the pointer is upgraded or replaced.
        let mut current = self.0.lock().expect("no holder panics");
        if let Some(cache) = current.upgrade() {
            return cache;
        }
        let cache = Arc::new(StartCache { added: SharedMap::new(), missed: SharedMap::new() });
        *current = Arc::downgrade(&cache);
        cache
    }
}

impl StartCache {
    /// Returns the ADDED message of a pod.
    pub(super) fn added(self: &Arc<Self>, view: &View, record: &Record) -> EventMessage {
        let revision = record.revision();
        if let Some(cached) = self.added.get(record.uid()).filter(|cached| cached.revision == revision) {
            return cached.message.clone();
        }
        let message = view.added(record);
        if let Some(room) = self.room_for(message.len()) {
            let cached = AddedMessage { revision, message: message.clone(), _room: room };
            self.added.insert(record.uid(), cached);
        }
        message
    }

    /// Returns the log entry for a missed change.
    pub(super) fn missed(self: &Arc<Self>, view: &View, change: &Arc<PodChange>) -> Option<Arc<LogEntry>> {
        if let Some(cached) = self.missed.get(&change.revision()) {
            return cached.entry.clone();
        }
        let message = view.event(change);
        let bytes = message.as_ref().map_or(0, EventMessage::len);
        let entry = LogEntry::new(message, change).map(Arc::new);
        if let Some(room) = self.room_for(bytes) {
            self.missed.insert(&change.revision(), MissedEntry { entry: entry.clone(), _room: room });
        }
        entry
    }

    /// Takes room for a message, unless no other watch could use it.
    fn room_for(self: &Arc<Self>, bytes: usize) -> Option<CacheRoom> {
        let is_shared = Arc::strong_count(self) > 1;
        if is_shared { CacheBudget::of_process().take(bytes) } else { None }
    }
}

impl<K: Clone + Eq + std::hash::Hash, V> SharedMap<K, V> {
    fn new() -> Self {
        Self(ArcCell::default())
    }

    fn get(&self, key: &K) -> Option<Arc<V>> {
        self.0.load().get(key).cloned()
    }

    fn insert(&self, key: &K, value: V) {
        let value = Arc::new(value);
        self.0.update(|values| values.update(key.clone(), value.clone()));
    }
}
