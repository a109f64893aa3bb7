//! Publishes changes to the history and to the logs of all views, and limits the memory that slow watches
//! keep.
//!
//! The limit counts all that only the logs and their watches keep: old states of pods, messages, and the
//! slots of the logs. Three rules enforce it.
//!
//! 1. What only saves time stays within half of the limit. Beyond that, an entry gets no message, so that
//!    each watch encodes the event when its client is ready for it. The logs then also drop what has been
//!    read.
//! 2. One publication can fill the other half with slots. If that is not enough, the watches of the remaining
//!    logs end.
//! 3. While the limit is exceeded, the slowest watches end.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;

use super::entry::LogEntry;
use super::history::History;
use super::hub::HubState;
use super::log::Log;
use super::message::EventMessage;
use super::registry::{EndReason, ViewLog};
use super::sync::Ordering;
use crate::pod::{EventSink, PodChange, Snapshot};

/// Publishes changes to the watches. There is only one, which the store's thread owns.
#[derive(Debug)]
pub struct Publisher {
    pub(super) state: Arc<HubState>,
    pub(super) history: History,
}

/// How far the watches of one caller are behind.
#[derive(Default)]
struct CallerLag {
    /// The sum of the squares of the revisions that each watch is behind. The square makes one watch that is
    /// far behind heavier than a thousand that lack only the last event.
    weight: u64,
    /// How many revisions the slowest watch is behind.
    slowest: u64,
}

impl EventSink for Publisher {
    /// Appends the changes to the history and to the log of each view, and then wakes the workers.
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        // The order of these steps matters (see `hub`).
        self.history.record(changes);
        self.history.start.published = snapshot.revision();
        let mut registry = self.state.registry();
        let logs = registry.log_list.clone();
        let old_start = mem::replace(&mut registry.history, self.history.start.clone());
        drop(registry);
        // This can free many evicted changes, so it happens without the lock.
        drop(old_start);

        let kept_by_others = snapshot.held_bytes() + self.history.bytes;
        self.append(&logs, changes, kept_by_others);
        // Pairs with the acquire load in `Watcher::next`: all events up to this revision are in the logs.
        self.state.published.store(snapshot.revision().0, Ordering::Release);

        self.limit_pinned_bytes(snapshot, kept_by_others);
        let changed_pods = changes.iter().map(|change| change.record().uid());
        self.state.containers.note_changes(changed_pods.chain(&snapshot.reindexed));
        self.state.metadata.note_changes(snapshot, changes);
        if !changes.is_empty() {
            self.state.wakers.wake();
        }
    }
}

impl Publisher {
    /// Appends the changes to each log. `kept_by_others` is the part of the meter that is not pinned.
    fn append(&self, logs: &[Arc<ViewLog>], changes: &[Arc<PodChange>], kept_by_others: usize) {
        let meter = &self.state.meter;
        let half_limit = self.state.max_pinned_bytes / 2;
        let mut free_slots = half_limit / Log::<LogEntry>::SLOT_BYTES;
        let mut is_short_of_room = false;
        for log in logs {
            for change in changes {
                // A message has about the size of its pod at most.
                let has_room = meter.bytes() + change.record().held_bytes() <= kept_by_others + half_limit;
                let entry = if has_room {
                    LogEntry::new(log.view.event(change).map(EventMessage::into_frame), change)
                } else {
                    is_short_of_room = true;
                    LogEntry::without_message(&log.view, change)
                };
                let Some(mut entry) = entry else { continue };

                if free_slots == 0 {
                    self.end_watches_of(log);
                    break;
                }
                free_slots -= 1;
                entry.count_in(meter);
                log.log.append(entry);
            }
        }

        if is_short_of_room {
            for log in logs {
                log.log.close_segment();
            }
        }
    }

    /// Ends all watches of a log that will lack events. A watch that opens afterwards has them in its start.
    fn end_watches_of(&self, log: &ViewLog) {
        let registry = self.state.registry();
        for watch in registry.watchers().filter(|watch| watch.view == log.view) {
            watch.request_end(EndReason::Lagged);
        }
    }

    /// Measures the memory that only watches keep, and ends slow watches if it is too much.
    fn limit_pinned_bytes(&self, snapshot: &Snapshot, kept_by_others: usize) {
        let pinned = self.state.meter.bytes().saturating_sub(kept_by_others);
        self.state.stats.set_memory(pinned, self.history.bytes);
        if pinned > self.state.max_pinned_bytes {
            self.end_slowest_watches(snapshot.revision().0);
        }
    }

    /// Chooses the caller whose watches are furthest behind the revision `newest`, and ends only the slowest
    /// of these, so that other callers do not lose their watches.
    ///
    /// Does nothing while watches that were asked to end have not freed their memory.
    fn end_slowest_watches(&self, newest: u64) {
        let registry = self.state.registry();
        // Each watch that keeps memory, and how many revisions it is behind.
        let slow = || registry.watchers().filter_map(|watch| Some((watch, watch.revisions_behind(newest)?)));
        if slow().any(|(watch, _)| watch.requested_end().is_some()) {
            return;
        }

        let mut callers = HashMap::<_, CallerLag>::new();
        for (watch, behind) in slow() {
            let lag = callers.entry(watch.caller_id()).or_default();
            lag.weight = lag.weight.saturating_add(behind.saturating_mul(behind));
            lag.slowest = lag.slowest.max(behind);
        }
        let Some((caller, lag)) = callers.into_iter().max_by_key(|(_, lag)| lag.weight) else { return };

        // End all watches that are about as slow as the slowest. They keep the same events in memory, so
        // ending only one would free nothing.
        let limit = lag.slowest - lag.slowest / 8;
        for (watch, behind) in slow() {
            if watch.caller_id() == caller && behind >= limit {
                watch.request_end(EndReason::Lagged);
            }
        }
    }
}
