//! Messages that the watches of a view share while they start.
//!
//! After a restart, a thousand clients may ask for the same fields of the same pods, or miss the same
//! changes. Each pod and each change is then encoded once, not a thousand times. The messages are dropped
//! when no watch of the view is starting any more. Until then they count as memory that slow watches keep.

use std::sync::{Arc, Weak};

use super::entry::LogEntry;
use super::message::EventMessage;
use super::sync::Mutex;
use super::view::View;
use crate::pod::{ArcCell, ByteMeter, Charge, PodChange, PodUid, Record, Revision};

/// The limit of messages in each map. It is reached only if many pods change while a client does not read its
/// initial sync.
const MAX_MESSAGES: usize = 16 * 1024;

/// The messages of one view.
#[derive(Debug)]
pub(super) struct StartCache {
    /// The ADDED message of each pod.
    added: SharedMap<PodUid, Arc<CachedMessage>>,
    /// The log entry for each missed change. `None` if the change needs none in this view.
    missed: SharedMap<Revision, Option<Arc<LogEntry>>>,
    meter: ByteMeter,
}

#[derive(Debug)]
struct CachedMessage {
    /// The revision of the pod's record.
    revision: Revision,
    message: EventMessage,
    _charge: Charge,
}

/// The cache that the starting watches of one view currently share. The watches own it.
#[derive(Debug)]
pub(super) struct CurrentStartCache(Mutex<Weak<StartCache>>);

/// A map to which all watches add. Readers do not wait. If two watches miss the same value at once, both
/// encode it.
#[derive(Debug)]
struct SharedMap<K: Eq + std::hash::Hash, V>(ArcCell<imbl::HashMap<K, V>>);

impl CurrentStartCache {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Weak::new()))
    }

    /// Returns the current cache, or creates one if no watch uses it any more.
    pub(super) fn join(&self, meter: &ByteMeter) -> Arc<StartCache> {
        // The mutex is only held while the pointer is upgraded or replaced.
        let mut current = self.0.lock().expect("no holder panics");
        if let Some(cache) = current.upgrade() {
            return cache;
        }
        let cache =
            Arc::new(StartCache { added: SharedMap::new(), missed: SharedMap::new(), meter: meter.clone() });
        *current = Arc::downgrade(&cache);
        cache
    }
}

impl StartCache {
    /// Returns the ADDED message of a pod.
    pub(super) fn added(&self, view: &View, record: &Record) -> EventMessage {
        let is_current = |cached: &Arc<CachedMessage>| cached.revision == record.revision();
        let cached = self.added.get_or_insert(record.uid(), is_current, || {
            let message = view.added(record);
            let charge = self.meter.charge(message.len());
            Arc::new(CachedMessage { revision: record.revision(), message, _charge: charge })
        });
        cached.message.clone()
    }

    /// Returns the log entry for a missed change.
    pub(super) fn missed(&self, view: &View, change: &Arc<PodChange>) -> Option<Arc<LogEntry>> {
        let encode = || LogEntry::new(view.event(change), change, &self.meter).map(Arc::new);
        self.missed.get_or_insert(&change.revision(), |_| true, encode)
    }
}

impl<K: Clone + Eq + std::hash::Hash, V: Clone> SharedMap<K, V> {
    fn new() -> Self {
        Self(ArcCell::default())
    }

    /// Returns the value of a key. Creates it if there is none, or if `is_current` rejects it.
    fn get_or_insert(&self, key: &K, is_current: impl Fn(&V) -> bool, create: impl FnOnce() -> V) -> V {
        if let Some(value) = self.get(key).filter(is_current) {
            return value;
        }
        self.insert(key, create())
    }

    fn get(&self, key: &K) -> Option<V> {
        self.0.load().get(key).cloned()
    }

    /// Stores a value unless the map is full, and returns it.
    fn insert(&self, key: &K, value: V) -> V {
        self.0.update(|values| {
            let mut values = values.clone();
            if values.len() < MAX_MESSAGES {
                values.insert(key.clone(), value.clone());
            }
            values
        });
        value
    }
}
