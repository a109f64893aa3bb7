//! Decides which message a watch sends next.
//!
//! A watch starts with the pods of one snapshot, or with the changes that its client has missed
//! ([`WatchStart`]). Then it sends later events in order. [`Watcher::fill`] moves the positions of new log
//! entries into the watch's queue, also during the start.
//!
//! **If the queue is full** when another event arrives, the watch is slow. It sends the events in its queue,
//! and ends with [`EndReason::Lagged`]. There are two exceptions:
//!
//! - If the client asked for coalescing, or the watch has not finished its start, the watch continues with
//!   the newest state of each changed pod. After it has sent these, it returns to single events.
//! - A burst of events can be larger than the queue. It does not make the watch slow if the watch had sent
//!   all events before. The rest of the burst waits in the log, and only events after the burst count.
//!
//! The worker of the client's connection owns the watch. Other threads read only the counters in its
//! [`Registration`].

use std::sync::Arc;

use super::entry::LogEntry;
use super::hub::HubState;
use super::log::LogReader;
use super::message::EventMessage;
use super::pending::{PendingEvents, queued_event};
use super::registry::{EndReason, PINS_NOTHING, Registration, ViewLog};
use super::start::WatchStart;
use super::sync::Ordering;
use crate::pod::{Revision, Selector};

/// A client that receives revisions gets a message with only the current revision if, for this many changes,
/// it has received no event with a revision. Otherwise its last revision would expire while its selector or
/// its mask hides all changes.
const REVISION_INTERVAL: u64 = 64;

/// What to send next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// This message.
    Message(EventMessage),
    /// Nothing until the store publishes again.
    Idle,
    /// The end of the stream. All later calls return it again.
    End(EndReason),
}

/// An open watch. Dropping it closes the watch.
#[derive(Debug)]
pub struct Watcher {
    hub: Arc<HubState>,
    registration: Arc<Registration>,
    log: Arc<ViewLog>,
    /// A copy of the selector in the registration, which is often not in the processor's caches.
    selector: Option<Arc<Selector>>,
    phase: WatchPhase,
    events: PendingEvents,
    queue_capacity: usize,
    /// Reads new entries. `None` once the watch reads no more events, so that it keeps no part of the log in
    /// memory.
    tail: Option<LogReader<LogEntry>>,
    /// A full queue makes the watch slow only if the log has more entries than this. Set while the queue is
    /// empty, to the end of the current burst plus the capacity of the queue.
    slow_after: u64,
    /// The client has all changes up to this revision, or will have them after the start.
    revision: Revision,
    /// After how many further changes the client gets a message with only a revision.
    revision_interval: u64,
}

#[derive(Debug)]
enum WatchPhase {
    Starting(WatchStart),
    Live,
    Ended(EndReason),
}

impl Watcher {
    pub(super) fn new(
        hub: Arc<HubState>,
        registration: Arc<Registration>,
        log: Arc<ViewLog>,
        reader: LogReader<LogEntry>,
        start: WatchStart,
        revision: Revision,
        queue_capacity: usize,
    ) -> Self {
        Self {
            hub,
            selector: registration.selector.clone(),
            registration,
            log,
            phase: WatchPhase::Starting(start),
            events: PendingEvents::new(reader.clone()),
            queue_capacity: queue_capacity.max(1),
            tail: Some(reader),
            slow_after: 0,
            revision,
            revision_interval: REVISION_INTERVAL,
        }
    }

    /// The client has all changes up to this revision. Of a new watch, it will have them after the start.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The number of events that wait after the start. Does not include events that were published after the
    /// last [`Watcher::fill`].
    #[must_use]
    pub fn pending(&self) -> usize {
        self.events.len()
    }

    /// Reads new events from the log. The worker calls this after each publication, even if the client does
    /// not read. If there are no new events, it takes two loads.
    pub fn fill(&mut self) {
        if let Some(mut tail) = self.tail.take() {
            let keeps_reading = self.read_events(&mut tail);
            if keeps_reading {
                self.tail = Some(tail);
            }
            self.registration.counters.pending.store(self.pending() as u64, Ordering::Relaxed);
        }
        // This comes last, because the publisher asks for the end before it leaves events out of a log. A
        // watch that has read a later entry sees the request, and so never sends an event after the gap.
        self.end_if_requested();
    }

    /// Counts the watch as dropped. For a watch that is closed because its client does not read.
    pub(crate) fn count_stalled(&self) {
        // A slow watch was counted when it stopped reading the log.
        if self.tail.is_some() {
            self.hub.stats.count_dropped();
        }
    }

    /// Returns what to send next.
    #[allow(clippy::should_implement_trait)] // After `Idle` there can be more, so a watch is not an iterator.
    pub fn next(&mut self) -> Next {
        self.next_within(0)
    }

    /// Like [`Watcher::next`], but can join the messages of an initial sync, up to `max_bytes`. HTTP/2 counts
    /// them as one part of the body, which the client must read within its time limit for stalled streams.
    pub(crate) fn next_within(&mut self, max_bytes: usize) -> Next {
        self.end_if_requested();
        loop {
            match &mut self.phase {
                WatchPhase::Starting(start) => {
                    let selector = self.selector.as_deref();
                    if let Some((messages, count)) = start.next(&self.log, selector, &self.hub, max_bytes) {
                        return self.count_sent(messages, count);
                    }
                    let is_initial_sync = start.is_initial_sync();
                    if let Some(message) = self.finish_start(is_initial_sync) {
                        return self.count_sent(message, 1);
                    }
                }
                WatchPhase::Live => {
                    if let Some(message) = self.next_pending() {
                        return self.count_sent(message, 1);
                    }
                    // A slow watch has stopped reading the log, and ends when it has sent its queue.
                    if self.tail.is_none() {
                        self.end(EndReason::Lagged);
                        continue;
                    }

                    // Load the revision first, so that `fill` reads all events up to it.
                    let published = self.published();
                    self.fill();
                    let has_sent_all = self.pending() == 0 && self.tail.is_some();
                    if has_sent_all {
                        return match self.revision_message(published) {
                            Some(message) => self.count_sent(message, 1),
                            None => Next::Idle,
                        };
                    }
                }
                WatchPhase::Ended(reason) => return Next::End(*reason),
            }
        }
    }

    /// Makes the watch live. Returns the message that ends an initial sync, if the client expects one.
    fn finish_start(&mut self, is_initial_sync: bool) -> Option<EventMessage> {
        self.phase = WatchPhase::Live;
        self.registration.set_synced();
        if self.pending() == 0 {
            self.registration.set_oldest(PINS_NOTHING);
        }
        if is_initial_sync {
            return self.log.view.initial_sync_complete(self.revision);
        }
        // The selector may have hidden the last changes, so the client needs a revision soon.
        self.revision_interval = 1;
        None
    }

    /// Counts messages that are sent now, and returns them.
    fn count_sent(&self, message: EventMessage, count: usize) -> Next {
        let counters = &self.registration.counters;
        for (counter, amount) in
            [(&counters.sent, count as u64), (&counters.sent_bytes, message.len() as u64)]
        {
            // Only this worker writes the counters, so they need no atomic addition.
            counter.store(counter.load(Ordering::Relaxed) + amount, Ordering::Relaxed);
        }
        Next::Message(message)
    }

    /// Returns a revision up to which the log has all events. `None` if the client receives no revisions.
    fn published(&self) -> Option<Revision> {
        // Pairs with the release store in `Publisher::publish`.
        self.log.view.has_revisions().then(|| Revision(self.hub.published.load(Ordering::Acquire)))
    }

    /// Returns a message with only the revision `published` if the client has not received a revision for
    /// long. The client must have received all events up to that revision.
    fn revision_message(&mut self, published: Option<Revision>) -> Option<EventMessage> {
        let published = published?;
        let is_due = published.0 >= self.revision.0 + self.revision_interval;
        if !is_due {
            return None;
        }
        self.revision = published;
        self.revision_interval = REVISION_INTERVAL;
        Some(self.log.view.revision_only(self.revision))
    }

    /// Adds new entries of the log to the pending events. Returns false if the watch is slow and must end.
    fn read_events(&mut self, tail: &mut LogReader<LogEntry>) -> bool {
        if let PendingEvents::Queued { positions, .. } = &self.events
            && positions.is_empty()
        {
            self.slow_after = self.slow_after_from(tail.position());
        }

        let selector = self.selector.as_deref();
        loop {
            let position = tail.position();
            let Some(entry) = tail.peek() else { break };
            // The start of the watch includes older changes.
            let is_new = entry.change.revision() > self.revision;
            let kind_for_client = if is_new { entry.kind_for(selector) } else { None };
            let Some(kind) = kind_for_client else {
                tail.advance();
                continue;
            };

            let is_live = matches!(self.phase, WatchPhase::Live);
            match &mut self.events {
                PendingEvents::Coalesced(pods) => pods.add(&entry.change, kind),
                PendingEvents::Queued { positions, .. } if positions.len() < self.queue_capacity => {
                    if positions.is_empty() && is_live {
                        self.registration.set_oldest(entry.change.revision().0);
                    }
                    positions.push_back(position);
                }
                // The queue is full.
                PendingEvents::Queued { .. } => {
                    let is_slow = self.log.log.appended() > self.slow_after;
                    if !is_slow {
                        // The rest of the burst waits in the log.
                        return true;
                    }
                    let may_coalesce = self.registration.coalesce || !is_live;
                    if !may_coalesce {
                        self.hub.stats.count_dropped();
                        return false;
                    }
                    self.events.coalesce(selector);
                    self.hub.stats.count_coalesced();
                    // Read the same entry again, to add it to the coalesced pods.
                    continue;
                }
            }
            tail.advance();
        }
        self.events.release_sent(tail);
        true
    }

    /// The length of the log beyond which a watch is slow if its queue was last empty at `position`. A burst
    /// that is in the log already, and does not fit into the queue, does not count.
    fn slow_after_from(&self, position: u64) -> u64 {
        let appended = self.log.log.appended();
        let capacity = self.queue_capacity as u64;
        let is_burst = appended.saturating_sub(position) > capacity;
        let counted_from = if is_burst { appended } else { position };
        counted_from + capacity
    }

    /// Removes the next pending event and returns its message. `None` if nothing is pending.
    fn next_pending(&mut self) -> Option<EventMessage> {
        let view = &self.log.view;
        loop {
            match &mut self.events {
                PendingEvents::Queued { positions, head } => {
                    let Some(position) = positions.pop_front() else {
                        self.registration.set_oldest(PINS_NOTHING);
                        return None;
                    };
                    let (entry, kind) = queued_event(head, position, self.selector.as_deref());
                    self.revision = entry.change.revision();
                    // The next pending event is not older, so this is a lower bound.
                    self.registration.set_oldest(self.revision.0);
                    return Some(entry.message(view, kind));
                }
                PendingEvents::Coalesced(pods) => {
                    let Some(pod) = pods.pop() else {
                        // The client has caught up, so the watch returns to single events.
                        let tail = self.tail.clone().expect("a watch that coalesces reads the whole log");
                        self.registration.set_oldest(PINS_NOTHING);
                        self.events = PendingEvents::new(tail);
                        // The coalesced messages had no revision, so the client needs one soon.
                        self.revision_interval = 1;
                        return None;
                    };
                    if let Some(message) = pod.message(view) {
                        return Some(message);
                    }
                }
            }
        }
    }

    /// Ends the watch if the hub has asked for it.
    fn end_if_requested(&mut self) {
        if !matches!(self.phase, WatchPhase::Ended(_))
            && let Some(reason) = self.registration.requested_end()
        {
            // A slow watch was counted when it stopped reading the log.
            if reason == EndReason::Lagged && self.tail.is_some() {
                self.hub.stats.count_cut_for_memory();
            }
            self.end(reason);
        }
    }

    /// Ends the watch and frees its memory at once, because a client that does not read can keep the stream
    /// open.
    fn end(&mut self, reason: EndReason) {
        self.phase = WatchPhase::Ended(reason);
        self.tail = None;
        self.events = PendingEvents::default();
        self.registration.set_oldest(PINS_NOTHING);
        self.registration.counters.pending.store(0, Ordering::Relaxed);
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.registry().remove(&self.registration);
    }
}
