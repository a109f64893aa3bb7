//! The interface between the reactor and the protocol that it serves.
//!
//! A [`Protocol`] is the state machine of one connection. It belongs to one worker thread and does no I/O:
//! the worker passes it the received bytes and the time, and sends the bytes that it returns.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::{Buf as _, Bytes};

use super::budget::{CallerId, WorkBudget};
use super::short_queue::ShortQueue;

/// Bytes to send, in order. The driver sends them with one vectored write.
#[derive(Debug, Default)]
pub struct Outgoing {
    chunks: ShortQueue<Bytes>,
    bytes: usize,
    /// Whether the driver copies the bytes even if it could send their pages.
    pub must_be_copied: bool,
}

impl Outgoing {
    /// Appends a chunk. Ignores an empty one.
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// The number of bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Whether there is nothing to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// The chunks, in order.
    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        self.chunks.iter()
    }

    /// Removes the first `sent` bytes.
    pub fn advance(&mut self, mut sent: usize) {
        self.bytes -= sent;
        while sent > 0 {
            let Some(first) = self.chunks.front_mut() else { return };
            if sent < first.len() {
                first.advance(sent);
                return;
            }
            sent -= first.len();
            self.chunks.pop_front();
        }
    }
}

/// The state machine of one connection. Every method runs on the connection's worker thread and must not
/// block.
pub trait Protocol {
    /// The caller whose budget this connection uses. Never changes.
    fn caller(&self) -> CallerId;

    /// Whether the connection accepts more bytes now. If not, the worker receives nothing more until
    /// [`Protocol::process`] has done the work that the client has already sent.
    fn accepts_bytes(&self) -> bool;

    /// Decodes received bytes. [`Protocol::process`] does the work that they ask for.
    fn receive(&mut self, bytes: &[u8], now: Instant);

    /// Handles the end of the received bytes: the peer has closed its side of the connection.
    fn receive_end(&mut self, now: Instant);

    /// Records that other threads may have new data for the connection: log entries for watches, or responses
    /// of services. The worker calls this after its [`Waker`] was woken, if [`Protocol::wants_wake`].
    fn wake(&mut self);

    /// Whether the connection has watches or waits for responses. If not, the worker does not call
    /// [`Protocol::wake`], so that an event costs nothing on this connection.
    fn wants_wake(&self) -> bool;

    /// Does the work that is due: requests, new data and deadlines. Adds bytes to send to `out`, which is
    /// `None` while the driver still sends earlier ones. Stops when the budget is spent.
    fn process(&mut self, out: Option<&mut Outgoing>, budget: &mut WorkBudget, now: Instant);

    /// Whether [`Protocol::process`] has left work that it could do now, even without the socket.
    fn is_behind(&self) -> bool;

    /// Whether [`Protocol::process`] has something to do as soon as the socket has taken all bytes. If not,
    /// the worker does not call it then.
    fn waits_for_socket(&self) -> bool;

    /// When [`Protocol::process`] must be called next, even if nothing else happens.
    fn deadline(&self) -> Option<Instant>;

    /// Records that the worker closes the connection because the peer has stopped reading.
    fn record_stall(&mut self);

    /// Checks whether the peer may keep the connection, when the owner of the reactor asks for it. Returns
    /// whether [`Protocol::process`] has something to do as a result.
    fn recheck(&mut self, _now: Instant) -> bool {
        false
    }

    /// Starts a graceful shutdown: rejects new work, and finishes or ends the rest. Then
    /// [`Protocol::is_done`] returns true.
    fn shutdown(&mut self, now: Instant);

    /// Whether the connection can be closed once the driver has sent all bytes.
    fn is_done(&self) -> bool;
}

/// The listening socket at which a client has connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketRole {
    /// That of the [`Listener`](super::Listener).
    Main,
    /// That of [`Reactor::set_second_socket`](super::Reactor::set_second_socket).
    Second,
}

/// Creates the [`Protocol`] of each accepted connection. All workers share it.
pub trait Accept: Send + Sync + 'static {
    /// The state machine of one connection.
    type Protocol: Protocol;

    /// Starts a connection. `socket` is only for reading the credentials of the peer. Any thread can use
    /// `waker` to make the worker call [`Protocol::wake`]. Waking costs a system call only while the worker
    /// sleeps.
    fn accept(
        self: &Arc<Self>,
        socket: BorrowedFd<'_>,
        role: SocketRole,
        waker: &Waker,
        now: Instant,
    ) -> Self::Protocol;
}
