//! Events that a watch has read from the log and not sent yet.
//!
//! Only the worker that owns the watch accesses them, so they need neither locks nor atomics.

use std::collections::VecDeque;

use super::coalesced::CoalescedPods;
use super::entry::LogEntry;
use super::log::LogReader;
use crate::pod::{ChangeKind, Selector};

/// Events that a watch has read from the log and not sent yet.
#[derive(Debug)]
pub(super) enum PendingEvents {
    /// The position of each event in the log. `head` keeps the entries from the first position on in memory.
    Queued { positions: VecDeque<u64>, head: LogReader<LogEntry> },
    /// The newest state of each changed pod.
    Coalesced(CoalescedPods),
}

impl Default for PendingEvents {
    /// Keeps no part of the log in memory.
    fn default() -> Self {
        Self::Coalesced(CoalescedPods::default())
    }
}

impl PendingEvents {
    /// Creates an empty queue. `head` is where the watch reads the log.
    pub(super) fn new(head: LogReader<LogEntry>) -> Self {
        Self::Queued { positions: VecDeque::new(), head }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Queued { positions, .. } => positions.len(),
            Self::Coalesced(pods) => pods.len(),
        }
    }

    /// Keeps no old entries in memory if nothing is pending. `tail` is where the watch reads the log.
    pub(super) fn release_sent(&mut self, tail: &LogReader<LogEntry>) {
        if let Self::Queued { positions, head } = self
            && positions.is_empty()
        {
            head.catch_up_with(tail);
        }
    }

    /// Replaces the queued events by the newest state of each pod.
    pub(super) fn coalesce(&mut self, selector: Option<&Selector>) {
        let Self::Queued { positions, head } = self else { return };
        let mut pods = CoalescedPods::default();
        for position in positions {
            let (entry, kind) = queued_event(head, *position, selector);
            pods.add(&entry.change, kind);
        }
        *self = Self::Coalesced(pods);
    }
}

/// Returns the entry at a queued position, and the kind of event that it is for the client.
pub(super) fn queued_event<'a>(
    head: &'a mut LogReader<LogEntry>,
    position: u64,
    selector: Option<&Selector>,
) -> (&'a LogEntry, ChangeKind) {
    head.seek(position);
    let entry = head.peek().expect("the queue contains positions of appended entries");
    (entry, entry.kind_for(selector).expect("only events for the client are queued"))
}
