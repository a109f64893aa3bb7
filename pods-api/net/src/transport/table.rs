//! The connections of one worker: their protocols, which of them have something to do, and their timers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::budget::WorkBudget;
use super::counters::CloseReason;
use super::driver::{Handler, Slot};
use super::turns::{QueueId, Turns};
use super::{Outgoing, Protocol};

/// A peer that has freed so much of its send buffer has not stalled, although a huge buffer is not writable
/// yet.
const PROGRESS_BYTES: usize = 256 * 1024;

/// The least time between two timers of a connection, so that one whose deadline stays in the past cannot
/// occupy the worker.
const TIMER_INTERVAL: Duration = Duration::from_millis(1);

/// A connection without its socket, which belongs to the driver.
pub(super) struct WorkerConnection<P> {
    /// Boxed, so that the rest of all connections is close together in memory. An event for a thousand
    /// watches changes it for each of them.
    pub(super) protocol: Box<P>,
    /// Why the connection must close. `None` if it can continue.
    pub(super) closing: Option<CloseReason>,
    /// Whether the driver has received bytes, or the end.
    pub(super) is_readable: bool,
    /// Whether the worker must call [`Protocol::wake`], because another thread has woken it.
    pub(super) is_woken: bool,
    /// Whether the protocol has something to do when everything has been sent.
    pub(super) waits_for_socket: bool,
    /// While bytes are being sent, the time of the last progress.
    pub(super) sending_since: Option<Instant>,
    /// How much of the send buffer was free at that time.
    free_bytes: usize,
    /// The queue of the caller.
    queue: QueueId,
    is_queued: bool,
    /// The index in [`ConnectionTable::wakeable`], if the connection is there.
    wakeable: Option<usize>,
    /// The time of the entry in [`ConnectionTable::timers`], if there is one.
    timer: Option<Instant>,
}

/// All connections of a worker.
pub(super) struct ConnectionTable<P> {
    /// By slot.
    connections: Vec<Option<WorkerConnection<P>>>,
    open: usize,
    /// The connections that have something to do. Each is queued at most once.
    turns: Turns,
    /// The connections for which [`Protocol::wants_wake`] is true.
    wakeable: Vec<Slot>,
    /// At most one entry for each connection. It can be earlier than the deadline, which may have moved.
    timers: BTreeSet<(Instant, Slot)>,
    send_stall: Duration,
    /// The time of this round.
    pub(super) now: Instant,
    /// Whether clients have connected in this round.
    pub(super) has_clients: bool,
}

impl<P: Protocol> ConnectionTable<P> {
    pub(super) fn new(send_stall: Duration) -> Self {
        Self {
            connections: Vec::new(),
            open: 0,
            turns: Turns::default(),
            wakeable: Vec::new(),
            timers: BTreeSet::new(),
            send_stall,
            now: Instant::now(),
            has_clients: false,
        }
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }

    /// Adds a connection, and queues it, because the protocol may have something to send.
    pub(super) fn insert(&mut self, slot: Slot, protocol: P) {
        let connection = WorkerConnection {
            queue: self.turns.join(protocol.caller()),
            protocol: Box::new(protocol),
            closing: None,
            is_readable: false,
            is_woken: false,
            waits_for_socket: false,
            sending_since: None,
            free_bytes: 0,
            is_queued: false,
            wakeable: None,
            timer: None,
        };
        if self.connections.len() <= slot.index() {
            self.connections.resize_with(slot.index() + 1, || None);
        }
        let previous = self.connections[slot.index()].replace(connection);
        debug_assert!(previous.is_none(), "a slot is reused only after its connection was removed");
        self.open += 1;
        self.enqueue(slot);
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Option<Box<P>> {
        let connection = self.connections[slot.index()].take()?;
        self.open -= 1;
        self.turns.leave(connection.queue);
        if let Some(timer) = connection.timer {
            self.timers.remove(&(timer, slot));
        }
        if let Some(index) = connection.wakeable {
            self.remove_wakeable(index);
        }
        Some(connection.protocol)
    }

    pub(super) fn get_mut(&mut self, slot: Slot) -> Option<&mut WorkerConnection<P>> {
        self.connections.get_mut(slot.index())?.as_mut()
    }

    /// The slots of all connections.
    pub(super) fn slots(&self) -> Vec<Slot> {
        let occupied = self.connections.iter().enumerate().filter(|(_, connection)| connection.is_some());
        occupied.map(|(index, _)| Slot(index as u32)).collect()
    }

    /// Queues a connection, unless it is queued already.
    pub(super) fn enqueue(&mut self, slot: Slot) {
        if let Some(connection) = self.connections[slot.index()].as_mut()
            && !connection.is_queued
        {
            connection.is_queued = true;
            self.turns.push(connection.queue, slot);
        }
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether another connection follows the one that is being served.
    pub(super) fn has_next(&self) -> bool {
        self.turns.has_connections()
    }

    /// The number of callers whose connections are queued.
    pub(super) fn queued_callers(&self) -> usize {
        self.turns.callers()
    }

    /// Takes the next connection of the caller whose turn it is.
    pub(super) fn next_connection(&mut self) -> Option<Slot> {
        loop {
            let slot = self.turns.pop()?;
            // The connection may have closed since it was queued.
            if let Some(connection) = self.get_mut(slot)
                && connection.is_queued
            {
                connection.is_queued = false;
                return Some(slot);
            }
        }
    }

    /// Ends the turn of a caller.
    pub(super) fn next_caller(&mut self) {
        self.turns.next_caller();
    }

    /// Queues every connection that wants to be woken, after another thread has woken the worker.
    pub(super) fn wake(&mut self) {
        for index in 0..self.wakeable.len() {
            let slot = self.wakeable[index];
            if let Some(connection) = self.get_mut(slot) {
                connection.is_woken = true;
            }
            self.enqueue(slot);
        }
    }

    /// Updates a connection's entries in the lists of timers and of connections to wake, after its protocol
    /// has changed.
    pub(super) fn update(&mut self, slot: Slot) {
        self.update_wakeable(slot);
        self.update_timer(slot);
    }

    /// Adds a connection to [`ConnectionTable::wakeable`] or removes it, as its protocol wants.
    fn update_wakeable(&mut self, slot: Slot) {
        let Some(connection) = self.connections[slot.index()].as_mut() else { return };
        match (connection.protocol.wants_wake(), connection.wakeable) {
            (true, None) => {
                connection.wakeable = Some(self.wakeable.len());
                // Another thread may have woken the worker since the protocol looked for new data. That
                // wake-up did not include this connection, so wake it now.
                connection.is_woken = true;
                self.wakeable.push(slot);
                self.enqueue(slot);
            }
            (false, Some(index)) => {
                connection.wakeable = None;
                self.remove_wakeable(index);
            }
            (true, Some(_)) | (false, None) => {}
        }
    }

    /// Sets the timer of a connection to its next deadline, unless the timer expires by then anyway.
    fn update_timer(&mut self, slot: Slot) {
        let Some(connection) = self.connections[slot.index()].as_mut() else { return };
        let Some(deadline) = connection.next_deadline(self.send_stall) else { return };
        // If the deadline has moved to a later time, keep the timer. Most calls then need no change of the
        // tree.
        if connection.timer.is_some_and(|timer| timer <= deadline) {
            return;
        }

        let timer = deadline.max(self.now + TIMER_INTERVAL);
        if let Some(old_timer) = connection.timer {
            self.timers.remove(&(old_timer, slot));
        }
        connection.timer = Some(timer);
        self.timers.insert((timer, slot));
    }

    fn remove_wakeable(&mut self, index: usize) {
        self.wakeable.swap_remove(index);
        if let Some(&moved) = self.wakeable.get(index)
            && let Some(connection) = self.get_mut(moved)
        {
            connection.wakeable = Some(index);
        }
    }

    /// When the next timer expires.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(timer, _)| *timer)
    }

    /// Queues the connections whose timers have expired. Their turns set new timers. `free_bytes` returns the
    /// room in a send buffer.
    pub(super) fn expire(&mut self, free_bytes: impl Fn(Slot) -> usize) {
        let now = self.now;
        while let Some(&(timer, slot)) = self.timers.first()
            && timer <= now
        {
            self.timers.pop_first();
            let send_stall = self.send_stall;
            let Some(connection) = self.get_mut(slot) else { continue };
            connection.timer = None;
            let is_send_overdue = connection.closing.is_none()
                && connection.stalls_at(send_stall).is_some_and(|deadline| deadline <= now);
            if is_send_overdue {
                connection.check_progress(free_bytes(slot), now);
            }
            self.enqueue(slot);
        }
    }
}

impl<P: Protocol> WorkerConnection<P> {
    /// Whether the driver has something for the protocol, and the protocol takes it now.
    pub(super) fn can_receive(&self) -> bool {
        self.is_readable && self.closing.is_none() && self.protocol.accepts_bytes()
    }

    /// Passes a wake-up on to the protocol, and lets it do its work. See [`Protocol::process`].
    #[inline]
    pub(super) fn process(&mut self, out: Option<&mut Outgoing>, budget: &mut WorkBudget, now: Instant) {
        if self.is_woken {
            self.is_woken = false;
            self.protocol.wake();
        }
        self.protocol.process(out, budget, now);
        self.waits_for_socket = self.protocol.waits_for_socket();
    }

    /// Handles a send that is overdue. If the peer has freed enough of the send buffer, it gets more time.
    /// Otherwise, the connection must close.
    fn check_progress(&mut self, free_bytes: usize, now: Instant) {
        let has_progressed = free_bytes >= self.free_bytes + PROGRESS_BYTES;
        self.free_bytes = free_bytes;
        if has_progressed {
            self.sending_since = Some(now);
        } else {
            self.closing = Some(CloseReason::Stalled);
            self.protocol.record_stall();
        }
    }

    fn stalls_at(&self, send_stall: Duration) -> Option<Instant> {
        self.sending_since.map(|since| since + send_stall)
    }

    fn next_deadline(&self, send_stall: Duration) -> Option<Instant> {
        let stall = self.stalls_at(send_stall);
        [stall, self.protocol.deadline()].into_iter().flatten().min()
    }
}

impl<P: Protocol> Handler for ConnectionTable<P> {
    fn on_clients(&mut self) {
        self.has_clients = true;
    }

    fn on_readable(&mut self, slot: Slot) {
        if let Some(connection) = self.get_mut(slot) {
            connection.is_readable = true;
            self.enqueue(slot);
        }
    }

    fn on_sent(&mut self, slot: Slot, bytes: usize, is_complete: bool) {
        let now = self.now;
        let Some(connection) = self.get_mut(slot) else { return };
        if is_complete {
            connection.sending_since = None;
            connection.free_bytes = 0;
            if connection.waits_for_socket {
                self.enqueue(slot);
            }
        } else if bytes > 0 {
            connection.sending_since = Some(now);
            connection.free_bytes = 0;
        }
    }

    fn on_end(&mut self, slot: Slot, reason: CloseReason) {
        let Some(connection) = self.get_mut(slot) else { return };
        connection.closing.get_or_insert(reason);
        self.enqueue(slot);
    }
}
