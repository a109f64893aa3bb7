//! The order in which a worker serves its connections.
//!
//! Each caller has a queue of its connections that have something to do. The callers take turns, so a caller
//! with many connections does not delay the others.

use std::collections::VecDeque;

use slab::Slab;

use super::budget::CallerId;
use super::driver::Slot;

/// Identifies the queue of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueId(usize);

/// The queues of all callers of a worker.
#[derive(Debug, Default)]
pub(super) struct Turns {
    queues: Slab<CallerQueue>,
    /// The callers that have queued connections. It is the turn of the first one.
    waiting: VecDeque<QueueId>,
}

#[derive(Debug)]
struct CallerQueue {
    caller: CallerId,
    /// The number of the caller's connections, queued or not.
    connections: usize,
    /// The connections that have something to do.
    slots: VecDeque<Slot>,
    /// Whether [`Turns::waiting`] contains this queue. An emptied queue stays there until the end of its
    /// turn.
    is_waiting: bool,
}

impl Turns {
    /// Adds a connection of a caller. Returns the caller's queue.
    pub(super) fn join(&mut self, caller: CallerId) -> QueueId {
        // A search is cheap compared with opening a connection.
        if let Some((index, queue)) = self.queues.iter_mut().find(|(_, queue)| queue.caller == caller) {
            queue.connections += 1;
            return QueueId(index);
        }
        let queue = CallerQueue { caller, connections: 1, slots: VecDeque::new(), is_waiting: false };
        QueueId(self.queues.insert(queue))
    }

    /// Removes a connection of a caller. If the connection is queued, [`Turns::pop`] still returns its slot.
    pub(super) fn leave(&mut self, id: QueueId) {
        self.queues[id.0].connections -= 1;
        self.remove_unused(id);
    }

    fn remove_unused(&mut self, id: QueueId) {
        let queue = &self.queues[id.0];
        if queue.connections == 0 && !queue.is_waiting {
            self.queues.remove(id.0);
        }
    }

    /// Appends a connection to the queue of its caller.
    pub(super) fn push(&mut self, id: QueueId, slot: Slot) {
        let queue = &mut self.queues[id.0];
        queue.slots.push_back(slot);
        if !queue.is_waiting {
            queue.is_waiting = true;
            self.waiting.push_back(id);
        }
    }

    /// Whether no caller waits for a turn.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a connection is queued.
    pub(super) fn has_connections(&self) -> bool {
        self.waiting.iter().any(|id| !self.queues[id.0].slots.is_empty())
    }

    /// The number of callers that wait for a turn.
    pub(super) fn callers(&self) -> usize {
        self.waiting.len()
    }

    /// Takes the next connection of the caller whose turn it is. `None` if the caller has no more, or if no
    /// caller waits.
    pub(super) fn pop(&mut self) -> Option<Slot> {
        let id = self.waiting.front()?;
        self.queues[id.0].slots.pop_front()
    }

    /// Ends the turn of a caller. Its remaining connections wait until the other callers have had their
    /// turns.
    pub(super) fn next_caller(&mut self) {
        let Some(id) = self.waiting.pop_front() else { return };
        let queue = &mut self.queues[id.0];
        if queue.slots.is_empty() {
            queue.is_waiting = false;
            self.remove_unused(id);
        } else {
            self.waiting.push_back(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_take_turns() {
        let mut turns = Turns::default();
        let [greedy, other] = [1, 2].map(|caller| turns.join(CallerId(caller)));
        assert_eq!(turns.join(CallerId(1)), greedy);
        (0..3).for_each(|slot| turns.push(greedy, Slot(slot)));
        turns.push(other, Slot(3));
        let mut served = Vec::new();
        while !turns.is_empty() {
            served.extend(turns.pop());
            turns.next_caller();
        }
        assert_eq!(served, [0, 3, 1, 2].map(Slot));
    }

    #[test]
    fn connection_queued_during_its_turn_is_served_again() {
        let mut turns = Turns::default();
        let queue = turns.join(CallerId(1));
        turns.push(queue, Slot(0));
        assert_eq!(turns.pop(), Some(Slot(0)));
        turns.push(queue, Slot(0));
        turns.next_caller();
        assert_eq!((turns.callers(), turns.pop()), (1, Some(Slot(0))));
        turns.next_caller();
        assert!(turns.is_empty());
    }

    #[test]
    fn queue_is_removed_with_the_last_connection_of_its_caller() {
        let mut turns = Turns::default();
        let queue = turns.join(CallerId(1));
        turns.push(queue, Slot(0));
        turns.leave(queue);
        assert_eq!(turns.join(CallerId(1)), queue, "the queue stays until the end of the turn");
        turns.leave(queue);
        while !turns.is_empty() {
            turns.pop();
            turns.next_caller();
        }
        assert!(turns.queues.is_empty());
    }
}
