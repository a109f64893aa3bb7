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

/// The number of sends to start before submitting them. If a worker submitted the sends for a thousand watches at once,
/// the first client would wait until the worker has served the last one. If it submitted each send on its own, the
/// system calls would cost more than the sends.
pub(super) const SENDS_PER_SUBMISSION: usize = 16;

impl<A: Accept> Worker<A> {
    /// Serves the queued connections of each caller until the caller's budget is spent.
    pub(super) fn take_turns(&mut self, driver: &mut impl Driver) -> Result<(), Errno> {
        let mut started = 0;
        for _ in 0..self.table.queued_callers() {
            let mut budget = WorkBudget::default();
            while !budget.is_spent()
                && let Some(slot) = self.table.next_connection()
            {
                let is_alone = started == 0 && !self.table.has_next();
                started += usize::from(self.serve(slot, is_alone, &mut budget, driver));
                if started == SENDS_PER_SUBMISSION {
                    started = 0;
                    driver.submit()?;
                }
            }
            self.table.next_caller();
        }
        Ok(())
    }

    /// Serves a connection. Returns whether a send has started, which the next submission includes.
    /// `is_alone` is whether that submission has no other send.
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
        if connection.is_readable && connection.closing.is_none() && connection.protocol.accepts_bytes() {
            cost += RECEIVED_BYTE_COST * receive(connection, slot, &mut self.received, now, driver);
        }
        if let Some(reason) = connection.closing {
            // The protocol may have to end a thousand watches.
            budget.spend(WorkBudget::ROUND);
            self.close(slot, reason, driver);
            return false;
        }
        if std::mem::take(&mut connection.is_woken) {
            connection.protocol.wake();
        }
        connection.protocol.process(driver.outgoing(slot), budget, now);
        connection.waits_for_socket = connection.protocol.waits_for_socket();
        let mut has_more = connection.is_readable || connection.protocol.is_behind();
        let mut has_started = false;
        match driver.outgoing(slot).map(|outgoing| outgoing.len()) {
            Some(0) if connection.protocol.is_done() => {
                budget.spend(cost);
                self.close(slot, CloseReason::Finished, driver);
                return false;
            }
            // There is nothing to send, or the driver still sends earlier bytes.
            Some(0) | None => {}
            Some(length) => {
                cost += length;
                self.send_buffers.assign(slot, length, now, driver);
                let sending = if is_alone { driver.send_alone(slot) } else { driver.send(slot) };
                match sending {
                    Ok(Sending::Done) => has_more |= connection.waits_for_socket,
                    Ok(Sending::Started) => {
                        connection.sending_since = Some(now);
                        has_started = true;
                    }
                    Err(error) => {
                        self.close(slot, CloseReason::of_error(error), driver);
                        return false;
                    }
                }
            }
        }
        budget.spend(cost);
        if has_more {
            self.table.enqueue(slot);
        }
        self.table.update(slot);
        has_started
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
