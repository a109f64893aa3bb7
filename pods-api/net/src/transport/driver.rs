//! What a worker needs from the operating system, in terms that io_uring and epoll both support.
//!
//! A driver owns the sockets of one worker and the bytes that it sends. Only the worker's thread uses it.

use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

use super::Outgoing;
use super::counters::CloseReason;

/// The most bytes that a connection receives at a time. Almost every request is smaller.
pub(super) const RECEIVE_BYTES: usize = 2048;

/// The number of a connection within its driver. Reused when nothing refers to the old connection any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

impl Slot {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

/// What [`Driver::receive`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// No bytes. [`Handler::on_readable`] reports the next ones.
    Nothing,
    /// This number of bytes, which are now in the buffer.
    Bytes {
        length: usize,
        /// Whether there may be more. If not, [`Handler::on_readable`] reports the next ones.
        has_more: bool,
    },
    /// The peer sends no more, but may still read.
    End,
    /// The peer has closed the connection.
    Closed,
}

/// What [`Driver::send`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sending {
    /// The socket has taken everything.
    Done,
    /// The driver sends the bytes when it can. [`Handler::on_sent`] reports the progress.
    Started,
}

/// A connection whose driver has failed, and which can continue with another one.
#[derive(Debug)]
pub(super) struct OrphanedConnection {
    pub(super) slot: Slot,
    pub(super) socket: OwnedFd,
    /// Bytes that the protocol has not received yet.
    pub(super) received: Vec<u8>,
    /// Bytes that have not been sent yet.
    pub(super) outgoing: Outgoing,
}

/// Owns sockets and transfers their bytes.
pub(super) trait Driver {
    /// Watches these listening sockets, and no others. [`Handler::on_clients`] reports new clients.
    fn listen(&mut self, sockets: &[Arc<OwnedFd>]) -> Result<(), Errno>;

    /// Adds a connected socket.
    fn add(&mut self, socket: OwnedFd) -> Result<Slot, Errno>;

    /// The socket of a connection, for its options.
    fn socket(&self, slot: Slot) -> BorrowedFd<'_>;

    /// Moves received bytes into `buffer`, which has [`RECEIVE_BYTES`]. Until the worker calls this, the
    /// driver receives nothing more for the connection, so a peer that sends faster must wait.
    ///
    /// # Errors
    /// Fails if the connection has failed. Remove it then.
    fn receive(&mut self, slot: Slot, buffer: &mut Vec<u8>) -> Result<Received, Errno>;

    /// The queue for the next bytes to send. `None` while the driver still sends earlier ones.
    fn outgoing(&mut self, slot: Slot) -> Option<&mut Outgoing>;

    /// Sends the bytes in [`Driver::outgoing`]. There must be some.
    ///
    /// # Errors
    /// Fails if the connection has failed. Remove it then.
    fn send(&mut self, slot: Slot) -> Result<Sending, Errno>;

    /// Like [`Driver::send`], for a send that can share no system call with others.
    fn send_alone(&mut self, slot: Slot) -> Result<Sending, Errno> {
        self.send(slot)
    }

    /// Returns a descriptor that keeps the socket of a connection open. Call [`Driver::remove`] next.
    fn detach(&mut self, slot: Slot) -> Option<OwnedFd> {
        self.socket(slot).try_clone_to_owned().ok()
    }

    /// Closes a connection. The driver reports nothing more about it.
    fn remove(&mut self, slot: Slot);

    /// Starts the requested operations before the next [`Driver::wait`].
    ///
    /// # Errors
    /// Fails if the driver has failed. Then `wait` fails, too.
    fn submit(&mut self) -> Result<(), Errno>;

    /// Starts the requested operations, and waits until something happens. Waits for at most `timeout`, if
    /// there is one.
    fn wait(&mut self, timeout: Option<Duration>) -> Result<(), Errno>;

    /// Reports to `handler` what has happened.
    fn dispatch(&mut self, handler: &mut impl Handler);

    /// Whether there are sockets, including those of removed connections that the kernel still uses.
    fn has_sockets(&self) -> bool;
}

/// Receives the reports of a driver. The slots are those of connections that have not been removed.
pub(super) trait Handler {
    /// Clients may be waiting at a listening socket. The driver does not repeat this report until another
    /// client connects.
    fn on_clients(&mut self);

    /// [`Driver::receive`] has something to return.
    fn on_readable(&mut self, slot: Slot);

    /// The socket has taken `bytes` bytes. `is_complete` means that nothing is left in [`Driver::outgoing`].
    fn on_sent(&mut self, slot: Slot, bytes: usize, is_complete: bool);

    /// The peer has closed the connection, or the socket has failed.
    fn on_end(&mut self, slot: Slot, reason: CloseReason);
}
