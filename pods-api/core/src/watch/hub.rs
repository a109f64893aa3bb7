//! Connects the store with the watches: opens watches, and holds what they share with the [`Publisher`].
//!
//! **No event is lost or repeated.** A change is first in the snapshot and the history, and then in the logs.
//! A new watch looks at them in the opposite order:
//!
//! | The store and its publisher | [`Hub::subscribe`] |
//! |---|---|
//! | 1. Publish the snapshot, and append the change to the history | 1. Lock the registry, and add the watch |
//! | 2. Lock the registry, and get the logs | 2. Create a reader of the log |
//! | 3. Append the event to the logs | 3. Load the snapshot, or read the history to its end |
//!
//! The reader misses an event if the publisher got the logs before the watch was added, or appended the event
//! before the reader was created. In both cases, the snapshot and the history already have the change. If a
//! change is both there and in the log, the watch skips the event in the log.
//!
//! Sequentially consistent fences could replace the lock, but they are harder to understand, and faster only
//! when a watch is opened.
//!
//! The events of all watches can take `--max-pinned-bytes`. Beyond half of that, no more copies of events are
//! kept for each field mask, and an event is encoded when a client is ready for it. Beyond the limit, the
//! slowest watches of the caller that is furthest behind end. Watches also end if one burst has too many
//! events for all masks together, by default over a million.

use std::sync::Arc;
use std::task::Waker;

use crossbeam::utils::CachePadded;

use super::containers::{ContainerFields, ContainerHub, ContainerWatcher};
use super::history::{History, HistoryLimits};
use super::info::WatcherInfo;
use super::listed::{ListEntry, ListedWatch};
use super::metadata::{MetadataHub, MetadataRequest, MetadataWatcher};
use super::options::WatchOptions;
use super::publisher::Publisher;
use super::registry::{Registration, Registry};
use super::start::{DeletedPods, StartContent, WatchStart};
use super::stats::HubStats;
use super::sync::{AtomicU64, Mutex, MutexGuard};
use super::view::View;
use super::wakers::{WakerId, Wakers};
use super::watcher::Watcher;
use crate::access::{Exhausted, Resource};
use crate::pod::{ArcCell, ByteMeter, Revision, Snapshot, SnapshotCursor};

/// Why a watch cannot be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    /// The caller's share of watches or field masks is used up, or the server has reached its limit.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The history does not have all changes after this revision.
    #[error("the history does not have all changes after revision {0}")]
    Expired(Revision),
    /// The server shuts down.
    #[error("the server is shutting down")]
    Closed,
}

/// Opens watches. Workers share it through clones.
#[derive(Debug, Clone)]
pub struct Hub {
    state: Arc<HubState>,
}

#[derive(Debug)]
pub(super) struct HubState {
    pub(super) snapshot: Arc<ArcCell<Snapshot>>,
    pub(super) containers: Arc<ContainerHub>,
    pub(super) metadata: MetadataHub,
    pub(super) meter: ByteMeter,
    pub(super) max_pinned_bytes: usize,
    registry: Mutex<Registry>,
    pub(super) wakers: Wakers,
    /// All events up to this revision are in the logs. The publisher writes it.
    pub(super) published: CachePadded<AtomicU64>,
    pub(super) stats: HubStats,
}

impl Hub {
    /// Creates the hub. The store publishes to `snapshot`, and `meter` counts the memory of pods and
    /// messages.
    ///
    /// Slow watches keep old pods and messages in memory. When these need more than `max_pinned_bytes`, the
    /// hub ends the slowest watches.
    #[must_use]
    pub fn new(
        snapshot: Arc<ArcCell<Snapshot>>,
        meter: ByteMeter,
        max_pinned_bytes: usize,
    ) -> (Self, Publisher) {
        Self::with_history(snapshot, meter, max_pinned_bytes, HistoryLimits::default())
    }

    /// Creates the hub with limits for its history.
    pub(super) fn with_history(
        snapshot: Arc<ArcCell<Snapshot>>,
        meter: ByteMeter,
        max_pinned_bytes: usize,
        limits: HistoryLimits,
    ) -> (Self, Publisher) {
        let history = History::new(limits);
        let state = Arc::new(HubState {
            metadata: MetadataHub::new(snapshot.clone()),
            snapshot,
            containers: Arc::new(ContainerHub::new()),
            meter,
            max_pinned_bytes,
            registry: Mutex::new(Registry::new(history.start.clone())),
            wakers: Wakers::new(),
            published: CachePadded::new(AtomicU64::new(0)),
            stats: HubStats::default(),
        });
        (Self { state: state.clone() }, Publisher { state, history })
    }

    /// Opens a watch. It starts with the current snapshot, or with the changes after [`WatchOptions::after`],
    /// and receives all later events.
    ///
    /// # Errors
    /// A limit is reached, the history does not have all those changes, or the server shuts down.
    pub fn subscribe(&self, view: View, options: WatchOptions) -> Result<Watcher, SubscribeError> {
        let WatchOptions { after, queue_capacity, with_deleted, .. } = options;
        let taken_watch = options.share.take(Resource::Watches)?;
        let state = &self.state;
        // Load this before the history: an empty history begins at this revision.
        let current = state.snapshot.load().revision();

        let mut registry = state.registry();
        if registry.is_closed {
            return Err(SubscribeError::Closed);
        }
        // Each additional view makes the store encode every event once more, so new masks count against the
        // caller's share. Views of whole pods do not: there are few, and no caller should be able to block
        // them for others.
        let is_new_mask = !view.mask().is_all() && !registry.contains(&view);
        let taken_mask = if is_new_mask { Some(options.share.take(Resource::Masks)?) } else { None };
        let registration = Arc::new(Registration::new(registry.next_id(), view, options, taken_watch));
        let view_log = registry.insert(registration.clone(), taken_mask, &state.meter);
        let resumed = after.map(|after| (after, registry.history.clone()));
        drop(registry);

        // The order of the next steps matters (see the module documentation).
        let reader = view_log.log.reader();
        let (content, revision) = match resumed {
            None => {
                let snapshot = state.snapshot.load_full();
                let revision = snapshot.revision();
                let deleted = with_deleted.then(|| DeletedPods::new(snapshot.clone()));
                (StartContent::Pods(SnapshotCursor::new(snapshot), deleted), revision)
            }
            Some((after, history)) => {
                let Some(missed) = history.changes_after(after, current) else {
                    state.registry().remove(&registration);
                    return Err(SubscribeError::Expired(after));
                };
                let revision = missed.until;
                (StartContent::Changes(missed), revision)
            }
        };

        registration.set_oldest(after.unwrap_or(revision).0);
        let start = WatchStart::new(content, &view_log);
        Ok(Watcher::new(state.clone(), registration, view_log, reader, start, revision, queue_capacity))
    }

    /// Opens a watch of containers. It wakes `waker` whenever it may have new events.
    pub(crate) fn subscribe_to_containers(
        &self,
        options: WatchOptions,
        fields: ContainerFields,
        waker: &Waker,
    ) -> Result<ContainerWatcher, SubscribeError> {
        ContainerWatcher::open(self.state.clone(), options, fields, waker)
    }

    /// What the watches of containers share.
    pub fn containers(&self) -> &Arc<ContainerHub> {
        &self.state.containers
    }

    /// Opens a watch of namespaces and the Node. It wakes `waker` whenever it may have new events.
    pub(crate) fn subscribe_to_metadata(
        &self,
        options: &WatchOptions,
        request: MetadataRequest,
        waker: &Waker,
    ) -> Result<MetadataWatcher, SubscribeError> {
        MetadataWatcher::open(self.state.clone(), options, request, waker)
    }

    /// What the watches of namespaces and the Node share.
    pub fn metadata(&self) -> &MetadataHub {
        &self.state.metadata
    }

    /// Wakes `waker` after each publication until [`Hub::remove_waker`]. Each watch registers the waker of
    /// its worker, but the hub wakes each worker only once.
    pub fn add_waker(&self, waker: &Waker) -> WakerId {
        self.state.wakers.add(waker)
    }

    /// Undoes one [`Hub::add_waker`].
    pub(crate) fn remove_waker(&self, id: WakerId) {
        self.state.wakers.remove(id);
    }

    /// Ends all watches because the server shuts down, and rejects new ones.
    pub fn close(&self) {
        self.state.registry().close();
        self.state.containers.close();
        self.state.metadata.close();
        self.state.wakers.wake();
    }

    /// Adds a watch that another module serves to the list of open watches.
    #[must_use]
    pub fn add_to_list(&self, watch: Arc<dyn ListedWatch>) -> ListEntry {
        ListEntry::new(self.state.clone(), watch)
    }

    /// Lists the open watches, the oldest first.
    #[must_use]
    pub fn watchers(&self) -> Vec<WatcherInfo> {
        self.state.registry().infos()
    }

    /// The number of open watches.
    #[must_use]
    pub fn watcher_count(&self) -> usize {
        self.state.registry().watcher_count()
    }

    /// The number of different views among the open watches.
    #[must_use]
    pub fn view_count(&self) -> usize {
        self.state.registry().view_count()
    }

    /// The memory that only watches keep.
    #[must_use]
    pub fn pinned_bytes(&self) -> u64 {
        let state = &self.state;
        let history_bytes = state.stats.history_bytes();
        let kept_by_others = state.snapshot.load().held_bytes() as u64 + history_bytes;
        let now = (state.meter.bytes() as u64).saturating_sub(kept_by_others);
        // The meter also has the pods that the store is about to publish. But only a publication pins memory.
        now.min(state.stats.pinned_at_publication())
    }

    /// The counters of the hub.
    #[must_use]
    pub fn stats(&self) -> &HubStats {
        &self.state.stats
    }
}

impl HubState {
    /// Locks the registry.
    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().expect("no holder of the registry panics")
    }
}
