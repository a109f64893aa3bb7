//! Publishes changes to the history and to the logs of all views, and limits the memory that slow watches keep.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;

use super::entry::LogEntry;
use super::history::History;
use super::hub::HubState;
use super::message::EventMessage;
use super::registry::EndReason;
use super::sync::Ordering;
use crate::pod::{EventSink, PodChange, Snapshot};

/// Publishes changes to the watches. There is only one, which the store's thread owns.
#[derive(Debug)]
pub struct Publisher {
    pub(super) state: Arc<HubState>,
    pub(super) history: History,
}

impl EventSink for Publisher {
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        // The order of these steps matters (see `hub`).
        self.history.record(changes);
        let mut registry = self.state.registry();
        let logs = registry.log_list.clone();
        let old_start = mem::replace(&mut registry.history, self.history.start.clone());
        drop(registry);
        // This can free many evicted changes, so it happens without the lock.
        drop(old_start);
        for log in logs.iter() {
            for change in changes {
                let message = log.view.event(change).map(EventMessage::into_frame);
                if let Some(entry) = LogEntry::new(message, change, &self.state.meter) {
                    log.log.append(entry);
                }
            }
        }
        // Pairs with the acquire load in `Watcher::next`: all events up to this revision are in the logs.
        self.state.published.store(snapshot.revision().0, Ordering::Release);
        self.limit_pinned_bytes(snapshot);
        self.state
            .containers
            .note_changes(changes.iter().map(|change| change.record().uid()).chain(&snapshot.reindexed));
        if !changes.is_empty() {
            self.state.wakers.wake();
        }
    }
}

impl Publisher {
    /// Ends slow watches if they keep too much memory.
    ///
    /// Chooses the caller whose watches are furthest behind, and ends only the slowest of these, so that other callers
    /// do not lose their watches. Does nothing while watches that were asked to end have not freed their memory.
    fn limit_pinned_bytes(&self, snapshot: &Snapshot) {
        let kept_by_others = snapshot.held_bytes() + self.history.bytes;
        let pinned = self.state.meter.bytes().saturating_sub(kept_by_others);
        self.state.stats.set_memory(pinned, self.history.bytes);
        if pinned <= self.state.max_pinned_bytes {
            return;
        }
        let registry = self.state.registry();
        let newest = snapshot.revision().0;
        let slow = || registry.watchers().filter_map(|watch| Some((watch, watch.revisions_behind(newest)?)));
        if slow().any(|(watch, _)| watch.requested_end().is_some()) {
            return;
        }
        // The weight of each caller, and how far its slowest watch is behind.
        let mut callers = HashMap::<_, (u64, u64)>::new();
        for (watch, behind) in slow() {
            let (weight, slowest) = callers.entry(watch.caller_id()).or_default();
            // The square makes one watch that is far behind heavier than a thousand that lack only the last event.
            *weight = weight.saturating_add(behind.saturating_mul(behind));
            *slowest = behind.max(*slowest);
        }
        let heaviest = callers.into_iter().max_by_key(|(_, (weight, _))| *weight);
        let Some((caller, (_, slowest))) = heaviest else { return };
        // End all watches that are about as slow as the slowest. They keep the same events in memory, so ending only
        // one would free nothing.
        let limit = slowest - slowest / 8;
        slow()
            .filter(|(watch, behind)| watch.caller_id() == caller && *behind >= limit)
            .for_each(|(watch, _)| watch.request_end(EndReason::Lagged));
    }
}
