//! The operations of a ring, and the memory that the kernel uses for them.
//!
//! The kernel writes received bytes into a buffer of the connection. For a send it reads the bytes, an array
//! of their addresses, and a message header. All of this belongs to the connection's [`RingSocket`], which
//! the ring keeps until the last operation has completed, even if the connection has been removed.

#![allow(unsafe_code, reason = "hands addresses to the kernel")]

use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};

use io_uring::types::{CancelBuilder, Fd};
use io_uring::{cqueue, opcode, squeue};
use rustix::io::Errno;

use super::Outgoing;
use super::driver::{OrphanedConnection, RECEIVE_BYTES, Slot};

/// The most chunks that one operation sends. An HTTP/2 connection rarely has more to send at a time.
const VECTORS: usize = 64;

/// IORING_RECVSEND_POLL_FIRST: the kernel waits for bytes before it tries to receive them. When a connection
/// starts to receive, the client has rarely sent its next request yet, so the attempt would be in vain.
const POLL_FIRST: u16 = 1;

/// What a completion belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RingOperation {
    /// A multishot poll of the worker's event descriptor.
    Notification,
    /// A multishot poll of the listening socket with this number.
    Listen(u32),
    /// A receive of a connection.
    Receive(Slot),
    /// A send of a connection.
    Send(Slot),
    /// A poll of a connection whose socket has no room for more pages. It takes the place of a send.
    Writable(Slot),
    /// A multishot poll of a connection that is half closed, for the other half.
    Hangup(Slot),
    /// The cancellation of all operations of a connection.
    Cancel(Slot),
    /// The cancellation of a [`RingOperation::Listen`].
    StopListening,
}

impl RingOperation {
    /// Encodes the operation as the user data of its entry.
    pub(super) fn encode(self) -> u64 {
        let (kind, number) = match self {
            Self::Notification => (0, 0),
            Self::Listen(number) => (1, number),
            Self::Receive(slot) => (2, slot.0),
            Self::Send(slot) => (3, slot.0),
            Self::Hangup(slot) => (4, slot.0),
            Self::Cancel(slot) => (5, slot.0),
            Self::StopListening => (6, 0),
            Self::Writable(slot) => (7, slot.0),
        };
        (kind << 32) | u64::from(number)
    }

    /// Decodes the user data of a completion.
    pub(super) fn decode(user_data: u64) -> Self {
        let number = user_data as u32;
        match user_data >> 32 {
            0 => Self::Notification,
            1 => Self::Listen(number),
            2 => Self::Receive(Slot(number)),
            3 => Self::Send(Slot(number)),
            4 => Self::Hangup(Slot(number)),
            5 => Self::Cancel(Slot(number)),
            6 => Self::StopListening,
            7 => Self::Writable(Slot(number)),
            _ => unreachable!("the kernel returns user data unchanged"),
        }
    }
}

/// The result of an operation.
#[derive(Clone, Copy)]
pub(super) struct Completion {
    pub(super) operation: RingOperation,
    pub(super) result: Result<u32, Errno>,
    /// Whether the operation continues, and more completions will follow.
    pub(super) has_more: bool,
}

impl From<cqueue::Entry> for Completion {
    fn from(entry: cqueue::Entry) -> Self {
        Self {
            operation: RingOperation::decode(entry.user_data()),
            result: u32::try_from(entry.result()).map_err(|_| Errno::from_raw_os_error(-entry.result())),
            has_more: cqueue::more(entry.flags()),
        }
    }
}

/// A connection's socket, and the memory of its operations.
pub(super) struct RingSocket {
    pub(super) socket: OwnedFd,
    /// While a send is in flight, only its completion changes this.
    pub(super) outgoing: Outgoing,
    /// Whether a send is in flight.
    pub(super) is_sending: bool,
    /// Whether a receive is in flight.
    pub(super) is_receiving: bool,
    pub(super) in_flight: InFlight,
    /// The result of the last receive: the number of bytes in `buffer`, or 0 if the peer has closed its side.
    /// `None` while a receive is in flight, and after the worker has taken the end.
    pub(super) received: Option<usize>,
    /// Has [`RECEIVE_BYTES`]. The kernel writes to it while a receive is in flight.
    buffer: Vec<u8>,
    /// Whether the connection has been removed. The entry remains until its operations have completed.
    pub(super) is_removed: bool,
    message: Option<Box<VectoredMessage>>,
}

/// The number of a socket's operations that have not completed. No sanitizer sees the kernel use freed
/// memory, so a debug build checks that a socket is dropped only without them.
pub(super) struct InFlight(pub(super) u32);

impl Drop for InFlight {
    fn drop(&mut self) {
        debug_assert!(
            self.0 == 0 || std::thread::panicking(),
            "the kernel still uses the memory of a socket"
        );
    }
}

/// What a vectored send needs besides the bytes. Boxed, because the slab moves its entries.
struct VectoredMessage {
    header: libc::msghdr,
    vectors: [libc::iovec; VECTORS],
}

impl RingSocket {
    pub(super) fn new(socket: OwnedFd) -> Self {
        Self {
            socket,
            outgoing: Outgoing::default(),
            is_sending: false,
            is_receiving: false,
            in_flight: InFlight(0),
            received: None,
            buffer: vec![0; RECEIVE_BYTES],
            is_removed: false,
            message: None,
        }
    }

    /// Takes the connection out of a ring that has failed. Its operations have been cancelled, or closing the
    /// ring will cancel them.
    pub(super) fn into_orphan(mut self, slot: Slot) -> OrphanedConnection {
        std::mem::forget(self.in_flight);
        let received = match self.received {
            Some(length) => {
                self.buffer.truncate(length);
                self.buffer
            }
            None => {
                // It is not certain when the kernel stops using the buffer, so never free it.
                std::mem::forget(self.buffer);
                Vec::new()
            }
        };
        OrphanedConnection { slot, socket: self.socket, received, outgoing: self.outgoing }
    }

    /// Closes the socket, and never frees the memory that the kernel may still use.
    pub(super) fn leak(self) {
        std::mem::forget((self.outgoing, self.buffer, self.message, self.in_flight));
    }

    fn fd(&self) -> Fd {
        Fd(self.socket.as_raw_fd())
    }

    /// Exchanges the buffer with received bytes for another one of the same size.
    pub(super) fn exchange_buffer(&mut self, buffer: &mut Vec<u8>) {
        assert_eq!(buffer.len(), RECEIVE_BYTES, "the kernel can write this many bytes");
        debug_assert!(!self.is_receiving, "the kernel still writes to the buffer");
        std::mem::swap(&mut self.buffer, buffer);
    }

    /// Receives into the buffer. No other receive may be in flight.
    pub(super) fn receive_entry(&mut self) -> squeue::Entry {
        debug_assert!(!self.is_receiving, "the kernel still writes to the buffer");
        self.is_receiving = true;
        opcode::Recv::new(self.fd(), self.buffer.as_mut_ptr(), RECEIVE_BYTES as u32)
            .ioprio(POLL_FIRST)
            .build()
    }

    /// Waits until the peer, which has closed its side, also stops reading. A single-shot poll would complete
    /// at once, because the kernel always adds EPOLLRDHUP, which is already set. So this poll reports each
    /// change, and its first report only says what is known.
    pub(super) fn hangup_entry(&self) -> squeue::Entry {
        opcode::PollAdd::new(self.fd(), libc::POLLHUP as u32).multi(true).build()
    }

    /// Waits until the socket is writable, or the peer has closed its side.
    pub(super) fn writable_entry(&self) -> squeue::Entry {
        opcode::PollAdd::new(self.fd(), libc::POLLOUT as u32).build()
    }

    /// Cancels all operations on the socket.
    pub(super) fn cancel_entry(&self) -> squeue::Entry {
        opcode::AsyncCancel2::new(CancelBuilder::fd(self.fd()).all()).build()
    }

    /// Sends the first chunks of `outgoing`. The entry refers to the memory of this socket, so neither may be
    /// freed or changed before the completion.
    pub(super) fn send_entry(&mut self) -> squeue::Entry {
        debug_assert!(!self.is_sending, "the kernel still reads the message");
        self.is_sending = true;
        let fd = self.fd();
        let mut chunks = self.outgoing.chunks();
        let first = chunks.next().expect("there is something to send");
        let Some(second) = chunks.next() else {
            // If the chunk is longer than the length field allows, later operations send its rest.
            let length = u32::try_from(first.len()).unwrap_or(u32::MAX);
            return opcode::Send::new(fd, first.as_ptr(), length).flags(libc::MSG_NOSIGNAL).build();
        };

        // Several chunks need a message with a vector for each.
        let message = self.message.get_or_insert_with(VectoredMessage::new);
        let mut count = 0;
        for chunk in [first, second].into_iter().chain(chunks).take(VECTORS) {
            message.vectors[count] =
                libc::iovec { iov_base: chunk.as_ptr().cast_mut().cast(), iov_len: chunk.len() };
            count += 1;
        }
        message.header.msg_iov = message.vectors.as_mut_ptr();
        message.header.msg_iovlen = count as _;
        opcode::SendMsg::new(fd, &raw const message.header).flags(libc::MSG_NOSIGNAL as u32).build()
    }
}

impl VectoredMessage {
    fn new() -> Box<Self> {
        // SAFETY: both are plain C structures of integers and pointers, for which zero is a valid value: no
        // address, no control data, no vectors. Some C libraries have private padding fields, so the fields
        // cannot be listed.
        unsafe { Box::<Self>::new_zeroed().assume_init() }
    }
}

/// Reports each time that a descriptor becomes readable.
pub(super) fn poll_entry(descriptor: RawFd) -> squeue::Entry {
    opcode::PollAdd::new(Fd(descriptor), libc::POLLIN as u32).multi(true).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_identifies_the_operation() {
        for number in [0, 1, u32::MAX] {
            let slot = Slot(number);
            for operation in [
                RingOperation::Notification,
                RingOperation::Listen(number),
                RingOperation::Receive(slot),
                RingOperation::Send(slot),
                RingOperation::Writable(slot),
                RingOperation::Hangup(slot),
                RingOperation::Cancel(slot),
                RingOperation::StopListening,
            ] {
                assert_eq!(RingOperation::decode(operation.encode()), operation);
            }
        }
    }
}
