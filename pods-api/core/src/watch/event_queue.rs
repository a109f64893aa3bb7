//! The events that wait for the client, in a watch of containers or of metadata. The worker of the client's
//! connection owns the queue.
//!
//! A slow watch ends or coalesces by the rules of [`Watcher`](super::Watcher).
//!
//! Such a watch remembers what it has sent. That memory counts with its caller's unread answers, as its queue
//! does. When the caller has used up that share, each of its watches ends that holds more than an equal part.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use pods_api_net::transport::WorkBudget;
use pods_api_process::lock;
use pods_api_wire::Mask;

use super::hub::HubState;
use super::{
    EndReason, ListEntry, ListedWatch, SubscribeError, WatchKind, WatchOptions, WatcherId, WatcherInfo,
};
use crate::access::{Resource, Taken};

/// An estimate of the memory for a queued event without its message, or for an ID that a watch remembers.
const ENTRY_BYTES: usize = 128;

/// A watch that keeps its events in an [`EventQueue`].
pub(crate) trait QueuedWatch {
    type Message: prost::Message;

    /// Queues what has been published. The worker calls this after each publication, even if the client does
    /// not read. Returns `false` if the rest has to wait for the caller's next turn.
    fn fill(&mut self, budget: &mut WorkBudget) -> bool;

    /// Returns the next event. `None` if the worker must wait for one.
    ///
    /// # Errors
    /// The watch has ended.
    fn next_event(&mut self) -> Result<Option<Arc<Self::Message>>, EndReason>;

    /// Counts the watch as dropped, once.
    fn count_stalled(&self);
}

/// An event in a queue.
pub(super) trait QueuedEvent: Clone {
    /// A newer event with the same key makes an older one needless.
    type Key: Hash + Eq;

    fn key(&self) -> Self::Key;

    /// The memory that it keeps.
    fn held_bytes(&self) -> usize;
}

/// The queue of an open watch. It keeps the watch in its caller's share and in the list of watches.
#[derive(Debug)]
pub(super) struct EventQueue<E> {
    hub: Arc<HubState>,
    events: VecDeque<E>,
    /// The watch is slow if the queue is longer. It includes the start, or the burst that found the queue
    /// empty.
    slow_after: usize,
    capacity: usize,
    /// Whether the watch has ended, because it was slow.
    is_lagged: bool,
    listed: Arc<ListedQueue>,
    /// The memory of the events and of the remembered IDs, in the caller's share.
    bytes: Taken,
    remembered_ids: usize,
    entry: ListEntry,
    _watch: Taken,
}

/// The worker writes it, and the control thread reads it for the list of watches.
#[derive(Debug)]
struct ListedQueue(Mutex<WatcherInfo>);

impl ListedWatch for ListedQueue {
    fn info(&self, id: WatcherId) -> WatcherInfo {
        WatcherInfo { id, ..lock(&self.0).clone() }
    }
}

impl<E: QueuedEvent> EventQueue<E> {
    pub(super) fn open(
        hub: Arc<HubState>,
        options: &WatchOptions,
        kind: WatchKind,
    ) -> Result<Self, SubscribeError> {
        let taken = options.share.take(Resource::Watches)?;
        let listed = Arc::new(ListedQueue(Mutex::new(WatcherInfo {
            id: WatcherId(0),
            kind,
            fields: Mask::All,
            selector: options.selector.clone(),
            coalesce: options.coalesce,
            caller: options.caller.clone(),
            opened: Instant::now(),
            synced: false,
            sent: 0,
            sent_bytes: 0,
            pending: 0,
        })));
        Ok(Self {
            entry: ListEntry::new(hub.clone(), listed.clone()),
            hub,
            events: VecDeque::new(),
            slow_after: 0,
            capacity: options.queue_capacity,
            is_lagged: false,
            listed,
            bytes: options.share.take_none(Resource::Bytes),
            remembered_ids: 0,
            _watch: taken,
        })
    }

    pub(super) fn id(&self) -> WatcherId {
        self.entry.id
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn is_lagged(&self) -> bool {
        self.is_lagged
    }

    /// Adds an event of a burst. Call [`EventQueue::end_burst`] after the last one.
    pub(super) fn push(&mut self, event: E) {
        self.bytes.set(self.bytes.amount() + ENTRY_BYTES + event.held_bytes());
        self.events.push_back(event);
    }

    /// Counts this number of IDs, which the watch remembers, in the caller's share.
    pub(super) fn set_remembered_ids(&mut self, count: usize) {
        if count != self.remembered_ids {
            self.bytes.set(self.bytes.amount() + count * ENTRY_BYTES - self.remembered_ids * ENTRY_BYTES);
            self.remembered_ids = count;
        }
    }

    /// Ends or coalesces the watch if it is slow. `waiting_before` is the length of the queue before the
    /// burst.
    pub(super) fn end_burst(&mut self, waiting_before: usize) {
        // A client that reads at once has no queue, but each of its watches remembers its IDs.
        if self.bytes.is_beyond_part_of_one_watch((self.remembered_ids + self.events.len()) * ENTRY_BYTES) {
            return self.end_as_slow();
        }
        if self.events.len() == waiting_before {
            return;
        }

        // A burst of any size is allowed if the client had read all events before it.
        let was_empty = waiting_before == 0;
        let is_slow = !was_empty && self.events.len() > self.slow_after;
        let may_coalesce = || {
            let info = lock(&self.listed.0);
            info.coalesce || !info.synced
        };
        let is_over_share = || !was_empty && self.bytes.check().is_err();
        if (is_slow && !may_coalesce()) || is_over_share() {
            self.end_as_slow();
        } else if is_slow {
            self.coalesce();
            self.recount_bytes();
        }

        if was_empty || is_slow {
            self.slow_after = self.events.len() + self.capacity;
        }
        lock(&self.listed.0).pending = self.events.len() as u64;
    }

    /// Takes the next event. Call [`EventQueue::count_sent`] with its message. `is_closed` is whether the
    /// server shuts down.
    pub(super) fn pop(&mut self, is_closed: bool) -> Result<Option<E>, EndReason> {
        match self.events.pop_front() {
            Some(event) => {
                self.bytes.set(self.bytes.amount().saturating_sub(ENTRY_BYTES + event.held_bytes()));
                Ok(Some(event))
            }
            None if self.is_lagged => Err(EndReason::Lagged),
            None if is_closed => Err(EndReason::Shutdown),
            None => Ok(None),
        }
    }

    /// Updates the list of watches. `is_marker` is whether the message ends the initial sync.
    pub(super) fn count_sent(&self, message: &impl prost::Message, is_marker: bool) {
        let mut info = lock(&self.listed.0);
        if is_marker {
            info.synced = true;
        }
        info.sent += 1;
        info.sent_bytes += message.encoded_len() as u64;
        info.pending = self.events.len() as u64;
    }

    /// Counts the watch as dropped, once.
    pub(super) fn count_stalled(&self) {
        if !self.is_lagged {
            self.hub.stats.count_dropped();
        }
    }

    fn end_as_slow(&mut self) {
        self.count_stalled();
        self.is_lagged = true;
        self.events = VecDeque::new();
        self.recount_bytes();
    }

    /// Keeps only the newest event of each key, in the place of its oldest.
    fn coalesce(&mut self) {
        let mut newest: HashMap<_, _> =
            self.events.iter().map(|event| (event.key(), event.clone())).collect();
        self.events = self.events.iter().filter_map(|event| newest.remove(&event.key())).collect();
        self.hub.stats.count_coalesced();
    }

    fn recount_bytes(&mut self) {
        let held_bytes: usize = self.events.iter().map(E::held_bytes).sum();
        self.bytes.set((self.remembered_ids + self.events.len()) * ENTRY_BYTES + held_bytes);
    }
}
