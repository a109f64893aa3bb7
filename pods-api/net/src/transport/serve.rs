//! Serves the connections that have something to do, and limits the work for each caller.

use std::time::Instant;

use rustix::io::Errno;

use super::budget::WorkBudget;
use super::counters::CloseReason;
use super::driver::{Driver, Received, Sending, Slot};
use super::table::WorkerConnection;
use super::worker::Worker;
use super::{Accept, Protocol};

/// What serving a connection costs in addition to the bytes, mainly for system calls. This and
/// [`RECEIVED_BYTE_COST`] are in the unit of [`WorkBudget`].
const TURN_COST: usize = 8 * 1024;

/// What a received byte costs. A client can send frames of ten bytes, each of which takes 0.1 µs.
const RECEIVED_BYTE_COST: usize = 32;

/// The number of sends to start before submitting them. If a worker submitted the sends for a thousand
/// watches at once, the first client would wait until the worker has served the last one. If it submitted
/// each send on its own, the system calls would cost more than the sends.
pub(super) const SENDS_PER_SUBMISSION: usize = 16;

impl<A: Accept> Worker<A> {
    /// Serves the queued connections of each caller until the caller's budget is spent.
    pub(super) fn take_turns(&mut self, driver: &mut impl Driver) -> Result<(), Errno> {
        let mut unsubmitted_sends = 0;
        for _ in 0..self.table.queued_callers() {
            let mut budget = WorkBudget::default();
            while !budget.is_spent()
                && let Some(slot) = self.table.next_connection()
            {
                let is_alone = unsubmitted_sends == 0 && !self.table.has_next();
                let has_started_send = self.serve(slot, is_alone, &mut budget, driver);
                if has_started_send {
                    unsubmitted_sends += 1;
                }
                if unsubmitted_sends == SENDS_PER_SUBMISSION {
                    unsubmitted_sends = 0;
                    driver.submit()?;
                }
            }
            self.table.next_caller();
        }
        Ok(())
    }

    /// Gives a connection its turn: receives bytes, lets the protocol work, and sends the result. Closes the
    /// connection if it has ended, and queues it again if it has more to do.
    ///
    /// Returns whether a send has started, which the next submission includes. `is_alone` is whether that
    /// submission has no other send.
    fn serve(
        &mut self,
        slot: Slot,
        is_alone: bool,
        budget: &mut WorkBudget,
        driver: &mut impl Driver,
    ) -> bool {
        let now = self.table.now;
        let Some(connection) = self.table.get_mut(slot) else { return false };
        // Spent at the end, so that every connection can do a part of its work in each of its turns.
        let mut cost = TURN_COST;

        if connection.can_receive() {
            let received_bytes = receive(connection, slot, &mut self.received, now, driver);
            cost += RECEIVED_BYTE_COST * received_bytes;
        }
        if let Some(reason) = connection.closing {
            // The protocol may have to end a thousand watches.
            budget.spend(WorkBudget::ROUND);
            self.close(slot, reason, driver);
            return false;
        }

        connection.process(driver.outgoing(slot), budget, now);
        let mut has_more_work = connection.is_readable || connection.protocol.is_behind();

        // This is `None` while the driver still sends earlier bytes.
        let bytes_to_send = driver.outgoing(slot).map(|outgoing| outgoing.len());
        if bytes_to_send == Some(0) && connection.protocol.is_done() {
            budget.spend(cost);
            self.close(slot, CloseReason::Finished, driver);
            return false;
        }

        let mut has_started_send = false;
        if let Some(length @ 1..) = bytes_to_send {
            cost += length;
            self.send_buffers.assign(slot, length, now, driver);
            let sending = if is_alone { driver.send_alone(slot) } else { driver.send(slot) };
            match sending {
                Ok(Sending::Done) if connection.waits_for_socket => has_more_work = true,
                Ok(Sending::Done) => {}
                Ok(Sending::Started) => {
                    connection.sending_since = Some(now);
                    has_started_send = true;
                }
                Err(error) => {
                    self.close(slot, CloseReason::of_error(error), driver);
                    return false;
                }
            }
        }

        budget.spend(cost);
        if has_more_work {
            self.table.enqueue(slot);
        }
        self.table.update(slot);
        has_started_send
    }
}

/// Passes received bytes to the protocol of a connection. Returns how many.
fn receive<P: Protocol>(
    connection: &mut WorkerConnection<P>,
    slot: Slot,
    buffer: &mut Vec<u8>,
    now: Instant,
    driver: &mut impl Driver,
) -> usize {
    connection.is_readable = false;
    match driver.receive(slot, buffer) {
        Ok(Received::Nothing) => {}
        Ok(Received::Bytes { length, has_more }) => {
            connection.is_readable = has_more;
            connection.protocol.receive(&buffer[..length], now);
            return length;
        }
        Ok(Received::End) => connection.protocol.receive_end(now),
        Ok(Received::Closed) => connection.closing = Some(CloseReason::PeerGone),
        Err(error) => connection.closing = Some(CloseReason::of_error(error)),
    }
    0
}
