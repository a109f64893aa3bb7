//! The registry of open watches and their logs.
//!
//! Each open watch has a [`Registration`]. The watch's worker updates the counters in it, which other threads
//! read.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use crossbeam::utils::CachePadded;

use super::entry::LogEntry;
use super::history::HistoryStart;
use super::info::{WatchKind, WatcherId, WatcherInfo};
use super::listed::ListedWatch;
use super::log::Log;
use super::options::WatchOptions;
use super::start_cache::CurrentStartCache;
use super::sync::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use super::view::View;
use crate::access::{Peer, Share, Taken};
use crate::pod::{ByteMeter, Selector};

/// Why a watch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EndReason {
    /// The client was too slow. It gets RESOURCE_EXHAUSTED, `watch client channel closed`.
    Lagged = 1,
    /// The server shuts down. The client gets UNAVAILABLE.
    Shutdown = 2,
}

/// The value of [`WatchCounters::oldest`] if the watch keeps nothing in memory.
pub(super) const PINS_NOTHING: u64 = u64::MAX;

/// One open watch.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) id: WatcherId,
    pub(super) view: View,
    pub(super) selector: Option<Arc<Selector>>,
    pub(super) coalesce: bool,
    caller: Peer,
    opened: Instant,
    /// The part of the caller's share that this watch uses.
    taken: Taken,
    /// Padded to a separate cache line, because the worker writes to it with each message.
    pub(super) counters: CachePadded<WatchCounters>,
}

/// The state that the worker publishes about its watch, and the hub's request to end the watch.
///
/// All accesses are relaxed, because the values are independent of each other. The hub wakes the workers
/// after a request, so they read it then.
#[derive(Debug, Default)]
pub(super) struct WatchCounters {
    pub(super) sent: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) pending: AtomicU64,
    /// The revision of the oldest event or snapshot that the watch keeps in memory, or [`PINS_NOTHING`].
    oldest: AtomicU64,
    is_synced: AtomicBool,
    /// An [`EndReason`], or 0.
    requested_end: AtomicU8,
}

impl Registration {
    /// Describes a new watch. `taken` is its part of the caller's share.
    pub(super) fn new(id: WatcherId, view: View, options: WatchOptions, taken: Taken) -> Self {
        Self {
            id,
            view,
            selector: options.selector,
            coalesce: options.coalesce,
            caller: options.caller,
            opened: Instant::now(),
            taken,
            counters: CachePadded::new(WatchCounters {
                oldest: AtomicU64::new(PINS_NOTHING),
                ..WatchCounters::default()
            }),
        }
    }

    /// Returns why the worker must end the watch. `None` if the hub has not asked for it.
    pub(super) fn requested_end(&self) -> Option<EndReason> {
        match self.counters.requested_end.load(Ordering::Relaxed) {
            0 => None,
            1 => Some(EndReason::Lagged),
            _ => Some(EndReason::Shutdown),
        }
    }

    /// Asks the worker to end the watch.
    pub(super) fn request_end(&self, reason: EndReason) {
        self.counters.requested_end.store(reason as u8, Ordering::Relaxed);
    }

    /// Identifies the caller: all its watches have the same share.
    pub(super) fn caller_id(&self) -> *const Share {
        Arc::as_ptr(self.taken.share())
    }

    /// Publishes the oldest revision that this watch keeps in memory, or [`PINS_NOTHING`].
    pub(super) fn set_oldest(&self, oldest: u64) {
        self.counters.oldest.store(oldest, Ordering::Relaxed);
    }

    /// Returns how many revisions the oldest state that the watch keeps in memory is behind the newest one.
    /// `None` if the watch keeps no state in memory.
    pub(super) fn revisions_behind(&self, newest: u64) -> Option<u64> {
        let oldest = self.counters.oldest.load(Ordering::Relaxed);
        (oldest != PINS_NOTHING).then(|| newest.saturating_sub(oldest))
    }

    pub(super) fn set_synced(&self) {
        self.counters.is_synced.store(true, Ordering::Relaxed);
    }

    fn info(&self) -> WatcherInfo {
        WatcherInfo {
            id: self.id,
            kind: WatchKind::Pods(self.view.contract()),
            fields: self.view.mask().clone(),
            selector: self.selector.clone(),
            coalesce: self.coalesce,
            caller: self.caller.clone(),
            opened: self.opened,
            synced: self.counters.is_synced.load(Ordering::Relaxed),
            sent: self.counters.sent.load(Ordering::Relaxed),
            sent_bytes: self.counters.sent_bytes.load(Ordering::Relaxed),
            pending: self.counters.pending.load(Ordering::Relaxed),
        }
    }
}

/// The log of a view.
#[derive(Debug)]
pub(super) struct ViewLog {
    pub(super) view: View,
    pub(super) log: Log<LogEntry>,
    pub(super) start_cache: CurrentStartCache,
    /// What the view's mask takes from the share of the caller that used it first. `None` for a view of whole
    /// pods.
    _taken: Option<Taken>,
}

/// All open watches and their logs, and the start of the history. The hub guards it with a mutex, which
/// nobody holds while encoding messages.
#[derive(Debug)]
pub(super) struct Registry {
    /// Whether new watches are rejected.
    pub(super) is_closed: bool,
    /// The log of each view, and the number of its watches.
    logs: HashMap<View, (Arc<ViewLog>, usize)>,
    /// A copy of the logs, so that the store's thread does not lock the mutex while it appends.
    pub(super) log_list: Arc<[Arc<ViewLog>]>,
    watchers: HashMap<WatcherId, Arc<Registration>>,
    /// The watches that other modules serve.
    pub(super) listed: HashMap<WatcherId, Arc<dyn ListedWatch>>,
    last_id: u64,
    pub(super) history: HistoryStart,
}

impl Registry {
    pub(super) fn new(history: HistoryStart) -> Self {
        Self {
            is_closed: false,
            logs: HashMap::new(),
            log_list: Arc::default(),
            watchers: HashMap::new(),
            listed: HashMap::new(),
            last_id: 0,
            history,
        }
    }

    pub(super) fn watchers(&self) -> impl Iterator<Item = &Arc<Registration>> {
        self.watchers.values()
    }

    pub(super) fn watcher_count(&self) -> usize {
        self.watchers.len() + self.listed.len()
    }

    pub(super) fn view_count(&self) -> usize {
        self.logs.len()
    }

    pub(super) fn contains(&self, view: &View) -> bool {
        self.logs.contains_key(view)
    }

    pub(super) fn infos(&self) -> Vec<WatcherInfo> {
        let listed = self.listed.iter().map(|(id, watch)| watch.info(*id));
        let mut infos: Vec<_> = self.watchers.values().map(|watcher| watcher.info()).chain(listed).collect();
        infos.sort_by_key(|info| info.id);
        infos
    }

    pub(super) fn next_id(&mut self) -> WatcherId {
        self.last_id += 1;
        WatcherId(self.last_id)
    }

    /// Adds a watch and returns the log of its view. Creates the log for the first watch of a view. `taken`
    /// is what the view's mask then takes from the caller's share, and `meter` counts the log's memory.
    pub(super) fn insert(
        &mut self,
        registration: Arc<Registration>,
        taken: Option<Taken>,
        meter: &ByteMeter,
    ) -> Arc<ViewLog> {
        let view = &registration.view;
        if !self.logs.contains_key(view) {
            let log = Arc::new(ViewLog {
                view: view.clone(),
                log: Log::counted_in(meter.clone()),
                start_cache: CurrentStartCache::new(),
                _taken: taken,
            });
            self.logs.insert(view.clone(), (log, 0));
            self.update_log_list();
        }
        let (log, watchers) = self.logs.get_mut(view).expect("inserted above if it was missing");
        *watchers += 1;
        let log = log.clone();
        self.watchers.insert(registration.id, registration);
        log
    }

    /// Removes a watch. Removes the log with the last watch of its view.
    pub(super) fn remove(&mut self, registration: &Registration) {
        self.watchers.remove(&registration.id);
        let Some((_, watchers)) = self.logs.get_mut(&registration.view) else { return };
        *watchers -= 1;
        if *watchers == 0 {
            self.logs.remove(&registration.view);
            self.update_log_list();
        }
    }

    /// Asks all workers to end their watches, and rejects new ones.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        for watcher in self.watchers() {
            watcher.request_end(EndReason::Shutdown);
        }
    }

    fn update_log_list(&mut self) {
        self.log_list = self.logs.values().map(|(log, _)| log.clone()).collect();
    }
}
