//! The io_uring driver: one ring, which the worker enters once in each round of its loop.
//!
//! Only the worker's thread submits operations (IORING_SETUP_SINGLE_ISSUER), and the kernel does their work
//! in this thread, without interrupting it. [`RingSleep`] says when.
//!
//! If a ring fails, its worker continues with epoll. With deferred work, the completion queue then has all
//! earlier transfers, so the connections stay. Without it, they stay if the kernel still cancels their
//! operations.
//!
//! The driver does not use these features:
//!
//! - Multishot receives and accepts, which take all that clients offer before the worker can serve others.
//! - Direct descriptors, because reading the credentials of a peer needs a real one.
//! - `MSG_WAITALL`, which hides whether a slow peer makes progress.
//! - One wait for a send and the next request, which misses the request if the send does not complete at
//!   once.

#![allow(unsafe_code, reason = "hands operations to the kernel")]

use std::collections::VecDeque;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use io_uring::types::{CancelBuilder, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, opcode, squeue};
use rustix::io::Errno;
use slab::Slab;

use super::Outgoing;
use super::counters::{CloseReason, SharedCounters};
use super::direct_send::send_directly;
use super::driver::{Driver, Handler, OrphanedConnection, Received, Sending, Slot};
use super::notifier::WorkerNotifier;
use super::operation::{Completion, RingOperation, RingSocket, poll_entry};
use super::page_send::{PageSender, UnsentBytes};
use super::probe::{DisabledRing, RingError, errno};
use super::sleep::{RingSleep, poll_ring};

/// How long the cancellation of the operations of a failed ring may take.
const CANCEL_TIMEOUT: Timespec = Timespec::new().nsec(100_000_000);

/// An io_uring and its connections.
pub(super) struct UringDriver {
    // The first field, so that it is dropped first: the kernel must stop using the memory before it is freed.
    ring: IoUring,
    sockets: Slab<RingSocket>,
    /// The listening sockets, each with the number of its [`RingOperation::Listen`].
    listening: Vec<(u32, Arc<OwnedFd>)>,
    next_listening: u32,
    notifier: Arc<WorkerNotifier>,
    /// Operations for which the submission queue had no space.
    backlog: VecDeque<squeue::Entry>,
    /// The operations since the last successful submission, in order.
    queued: Vec<RingOperation>,
    sleep: RingSleep,
    /// Empty except in `dispatch`. Kept, so that its memory is allocated only once.
    completions: Vec<Completion>,
    /// The number of completions that the kernel has dropped.
    overflows: u32,
    pages: PageSender,
    counters: SharedCounters,
}

/// How the bytes that cannot be sent as pages get into a socket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyMode {
    /// With a system call of their own. An operation of the ring sends what the socket does not take.
    AtOnce,
    /// With an operation of the ring, which shares its submission with others.
    InRing,
}

impl UringDriver {
    /// Gives a ring to the calling thread. No other thread can use it. Takes `pages` only if that succeeds.
    pub(super) fn new(
        ring: DisabledRing,
        pages: &mut PageSender,
        notifier: Arc<WorkerNotifier>,
        counters: SharedCounters,
    ) -> Result<Self, RingError> {
        let (ring, sleep) = ring.enable()?;
        let mut driver = Self {
            ring,
            sockets: Slab::new(),
            listening: Vec::new(),
            next_listening: 0,
            notifier,
            backlog: VecDeque::new(),
            queued: Vec::new(),
            sleep,
            completions: Vec::new(),
            overflows: 0,
            pages: PageSender::default(),
            counters,
        };
        driver.poll_notifier();
        // Some seccomp filters allow creating a ring, but not entering it. So enter it once before it has
        // connections.
        driver.wait(Some(Duration::ZERO)).map_err(|cause| RingError::explain("io_uring_enter", cause))?;
        driver.pages = std::mem::take(pages);
        Ok(driver)
    }

    /// Returns the sender of pages, for the driver that replaces this one.
    pub(super) fn take_pages(&mut self) -> PageSender {
        std::mem::take(&mut self.pages)
    }

    /// Closes a ring that has failed. Returns the connections that have lost no bytes, and closes the others.
    pub(super) fn abandon(mut self, handler: &mut impl Handler) -> Vec<OrphanedConnection> {
        // The kernel can refuse to enter a ring, but still accept this call. Without deferred work, its
        // success decides which connections can continue.
        let cancelled =
            self.ring.submitter().register_sync_cancel(Some(CANCEL_TIMEOUT), CancelBuilder::any());
        tracing::debug!(?cancelled, "cancelled the operations of a failed ring");
        self.dispatch(handler);
        self.cancel_unsubmitted(handler);

        let mut orphans = Vec::new();
        for (index, socket) in std::mem::take(&mut self.sockets) {
            // A deferred operation transfers bytes only in `enter`, which has failed. The completions of all
            // earlier transfers have just been processed. Without deferred work, the kernel may transfer
            // bytes right now.
            let has_lost_nothing = socket.in_flight.0 == 0 || self.sleep == RingSleep::Enter;
            if has_lost_nothing && !socket.is_removed {
                orphans.push(socket.into_orphan(Slot(index as u32)));
            } else {
                socket.leak();
            }
        }
        orphans
    }

    /// Completes the operations that were never submitted, as cancelled. The kernel cannot cancel them,
    /// because it does not know them.
    fn cancel_unsubmitted(&mut self, handler: &mut impl Handler) {
        let unsubmitted = self.ring.submission().len() + self.backlog.len();
        // They are the last ones that were queued.
        let first = self.queued.len().saturating_sub(unsubmitted);
        for operation in self.queued.split_off(first) {
            self.complete(Completion { operation, result: Err(Errno::CANCELED), has_more: false }, handler);
        }
    }

    fn poll_notifier(&mut self) {
        let entry = poll_entry(self.notifier.as_fd().as_raw_fd());
        self.push(entry, RingOperation::Notification);
    }

    fn poll_listening(&mut self, socket: Arc<OwnedFd>) {
        let number = self.next_listening;
        self.next_listening = number.wrapping_add(1);
        self.push(poll_entry(socket.as_raw_fd()), RingOperation::Listen(number));
        self.listening.push((number, socket));
    }

    /// Queues an operation. The next `submit` or `wait` starts it.
    fn push(&mut self, entry: squeue::Entry, operation: RingOperation) {
        let entry = entry.user_data(operation.encode());
        self.queued.push(operation);
        if self.backlog.is_empty() && self.try_push(&entry) {
            return;
        }
        self.backlog.push_back(entry);
        // Submit, to make room. If that fails, the next `wait` returns the same error.
        let _ = self.enter(0, None);
    }

    /// Adds an entry to the submission queue. Returns false if the queue is full.
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        let mut submission = self.ring.submission();
        // SAFETY: entries point only to memory of a `RingSocket`: its receive buffer, its outgoing bytes and
        // its message. The slab keeps these until the operation has completed (`finish_operation`), or leaks
        // them (`drop`).
        unsafe { submission.push(entry) }.is_ok()
    }

    /// Moves operations from the backlog to the submission queue.
    fn refill(&mut self) {
        while let Some(entry) = self.backlog.pop_front() {
            if !self.try_push(&entry) {
                self.backlog.push_front(entry);
                return;
            }
        }
    }

    /// Submits the queued operations, and waits for `wanted` completions. Only [`RingSleep::Enter`] may wait
    /// here.
    fn enter(&mut self, wanted: usize, timeout: Option<Timespec>) -> Result<(), Errno> {
        loop {
            self.counters.system_calls.add(1);
            // Do not wait before the whole backlog has been submitted.
            let wanted_now = if self.backlog.is_empty() { wanted } else { 0 };
            match self.enter_once(wanted_now, timeout.as_ref()) {
                Ok(_) if self.backlog.is_empty() => {
                    self.queued.clear();
                    return Ok(());
                }
                Ok(_) => self.refill(),
                // The time is up, a signal has arrived, or the worker must take completions first, which it
                // does next.
                Err(Errno::TIME | Errno::INTR | Errno::BUSY | Errno::AGAIN) => return Ok(()),
                Err(cause) => return Err(cause),
            }
        }
    }

    /// Submits what is in the submission queue, and waits for `wanted` completions, with one system call.
    fn enter_once(&self, wanted: usize, timeout: Option<&Timespec>) -> Result<usize, Errno> {
        let submitter = self.ring.submitter();
        let entered = if wanted == 0 {
            submitter.submit()
        } else {
            let arguments = match timeout {
                Some(timeout) => SubmitArgs::new().timespec(timeout),
                None => SubmitArgs::new(),
            };
            submitter.submit_with_args_and_flags(wanted, &arguments, EnterFlags::NO_IOWAIT)
        };
        entered.map_err(|error| errno(&error))
    }

    /// Submits the queued operations, and sleeps unless there are completions. So a busy worker makes no
    /// second call.
    fn submit_and_poll(&mut self, timeout: Option<Duration>) -> Result<(), Errno> {
        self.submit()?;
        if self.must_enter() || !self.ring.completion().is_empty() {
            return Ok(());
        }
        self.counters.system_calls.add(1);
        poll_ring(self.ring.as_fd(), timeout)
    }

    /// Whether there are operations to submit, or completions that did not fit into their queue. The kernel
    /// moves those only when the worker enters the ring.
    fn must_enter(&mut self) -> bool {
        let submission = self.ring.submission();
        !self.backlog.is_empty() || !submission.is_empty() || submission.cq_overflow()
    }

    /// Lets the kernel do all deferred work, so that the worker sees all events before it decides which
    /// connections to serve.
    ///
    /// Since Linux 6.13, one call does the work for only 20 operations, and only if it waits for a
    /// completion. So this waits with a timeout of zero while the flag IORING_SQ_TASKRUN is set. Another
    /// thread can set the flag after this one has already done the work, so this also stops after a call that
    /// adds no completion.
    fn finish_deferred_work(&mut self) -> Result<(), Errno> {
        let mut completions_before = None;
        while self.ring.submission().taskrun() {
            let completions = self.ring.completion().len();
            if completions_before == Some(completions) {
                break;
            }
            completions_before = Some(completions);

            let wanted = match self.sleep {
                RingSleep::Enter => 1,
                RingSleep::Poll => 0,
            };
            self.enter(wanted, Some(Timespec::new()))?;
        }
        Ok(())
    }

    /// Starts an operation of a connection.
    fn start(&mut self, slot: Slot, operation: RingOperation, entry: fn(&mut RingSocket) -> squeue::Entry) {
        let socket = &mut self.sockets[slot.index()];
        socket.in_flight.0 += 1;
        let entry = entry(socket);
        self.push(entry, operation);
    }

    fn start_receive(&mut self, slot: Slot) {
        self.start(slot, RingOperation::Receive(slot), RingSocket::receive_entry);
    }

    fn start_send(&mut self, slot: Slot) {
        self.start(slot, RingOperation::Send(slot), RingSocket::send_entry);
    }

    /// Sends the outgoing bytes of a connection. Sends pages at once, because the ring would need another
    /// thread for that. Copies the other bytes as `mode` says.
    fn send_outgoing(&mut self, slot: Slot, mode: CopyMode) -> Result<Sending, Errno> {
        let socket = &mut self.sockets[slot.index()];
        debug_assert!(!socket.is_sending, "the kernel still reads the outgoing bytes");
        let unsent = self.pages.send(socket.socket.as_fd(), &mut socket.outgoing, &self.counters);
        if unsent == UnsentBytes::Wait {
            socket.is_sending = true;
            self.start(slot, RingOperation::Writable(slot), |socket| socket.writable_entry());
            return Ok(Sending::Started);
        }

        if mode == CopyMode::AtOnce {
            send_directly(socket.socket.as_fd(), &mut socket.outgoing, &self.counters)?;
        }
        if socket.outgoing.is_empty() {
            return Ok(Sending::Done);
        }
        self.start_send(slot);
        Ok(Sending::Started)
    }

    fn start_hangup(&mut self, slot: Slot) {
        self.start(slot, RingOperation::Hangup(slot), |socket| socket.hangup_entry());
    }

    /// Counts a completed operation. Frees a removed connection after its last operation.
    fn finish_operation(&mut self, slot: Slot) {
        let socket = &mut self.sockets[slot.index()];
        socket.in_flight.0 -= 1;
        if socket.is_removed && socket.in_flight.0 == 0 {
            self.sockets.remove(slot.index());
        }
    }

    fn complete(&mut self, completion: Completion, handler: &mut impl Handler) {
        let Completion { operation, result, has_more } = completion;
        match operation {
            // The kernel can end a multishot poll at any time, for example if the completion queue was full.
            RingOperation::Notification if !has_more => self.poll_notifier(),
            RingOperation::Notification | RingOperation::StopListening => {}
            RingOperation::Listen(number) => self.complete_listen(number, has_more, handler),
            RingOperation::Receive(slot) => self.complete_receive(slot, result, handler),
            RingOperation::Send(slot) => self.complete_send(slot, result, handler),
            RingOperation::Writable(slot) => self.complete_writable(slot, result, handler),
            RingOperation::Hangup(slot) => self.complete_hangup(slot, result, has_more, handler),
            RingOperation::Cancel(slot) => self.finish_operation(slot),
        }
    }

    fn complete_listen(&mut self, number: u32, has_more: bool, handler: &mut impl Handler) {
        let Some(index) = self.listening.iter().position(|(listening, _)| *listening == number) else {
            return;
        };
        handler.on_clients();
        if !has_more {
            let (_, socket) = self.listening.swap_remove(index);
            self.poll_listening(socket);
        }
    }

    /// Handles the end of a receive. Its bytes stay in the socket's buffer until [`Driver::receive`].
    fn complete_receive(&mut self, slot: Slot, result: Result<u32, Errno>, handler: &mut impl Handler) {
        let socket = &mut self.sockets[slot.index()];
        socket.is_receiving = false;
        match result {
            _ if socket.is_removed => {}
            Ok(length) => {
                let length = length as usize;
                self.counters.bytes_received.add(length);
                socket.received = Some(length);
                handler.on_readable(slot);
            }
            Err(Errno::INTR | Errno::AGAIN) => self.start_receive(slot),
            // `abandon` has cancelled the operation, and the connection may continue with another driver.
            Err(Errno::CANCELED) => {}
            Err(error) => handler.on_end(slot, CloseReason::of_error(error)),
        }
        self.finish_operation(slot);
    }

    /// Handles the end of a send, and starts another one if bytes are left.
    fn complete_send(&mut self, slot: Slot, result: Result<u32, Errno>, handler: &mut impl Handler) {
        let socket = &mut self.sockets[slot.index()];
        socket.is_sending = false;
        match result {
            Ok(sent) => {
                let sent = sent as usize;
                socket.outgoing.advance(sent);
                self.counters.bytes_sent.add(sent);
                if !socket.is_removed {
                    let is_complete = socket.outgoing.is_empty();
                    if !is_complete {
                        self.start_send(slot);
                    }
                    handler.on_sent(slot, sent, is_complete);
                }
            }
            Err(_) if socket.is_removed => {}
            // `abandon` has cancelled the operation, and the connection may continue with another driver.
            Err(Errno::CANCELED) => {}
            Err(Errno::INTR | Errno::AGAIN) => self.start_send(slot),
            Err(error) => handler.on_end(slot, CloseReason::of_error(error)),
        }
        self.finish_operation(slot);
    }

    /// Handles the end of the poll with which a connection has waited for room for more pages.
    fn complete_writable(&mut self, slot: Slot, result: Result<u32, Errno>, handler: &mut impl Handler) {
        let socket = &mut self.sockets[slot.index()];
        socket.is_sending = false;
        match result {
            _ if socket.is_removed => {}
            // `abandon` has cancelled the operation, and the connection may continue with another driver.
            Err(Errno::CANCELED) => {}
            Ok(events) if events & libc::POLLOUT as u32 != 0 => self.resume_send(slot, handler),
            // After the peer has closed its side, each poll completes at once. A send still waits.
            _ => self.start_send(slot),
        }
        self.finish_operation(slot);
    }

    /// Sends more bytes to a socket that has become writable, and reports the progress.
    fn resume_send(&mut self, slot: Slot, handler: &mut impl Handler) {
        let before = self.sockets[slot.index()].outgoing.len();
        match self.send_outgoing(slot, CopyMode::AtOnce) {
            Ok(sending) => {
                let sent = before - self.sockets[slot.index()].outgoing.len();
                handler.on_sent(slot, sent, sending == Sending::Done);
            }
            Err(error) => handler.on_end(slot, CloseReason::of_error(error)),
        }
    }

    /// Handles a report of the poll that waits until a half-closed connection is closed completely.
    /// `has_more` is false if the kernel has ended this poll.
    fn complete_hangup(
        &mut self,
        slot: Slot,
        result: Result<u32, Errno>,
        has_more: bool,
        handler: &mut impl Handler,
    ) {
        match result {
            _ if self.sockets[slot.index()].is_removed => {}
            Ok(events) if events & libc::POLLHUP as u32 != 0 => handler.on_end(slot, CloseReason::PeerGone),
            Ok(_) if !has_more => self.start_hangup(slot),
            _ => {}
        }
        if !has_more {
            self.finish_operation(slot);
        }
    }
}

impl Driver for UringDriver {
    fn listen(&mut self, sockets: &[Arc<OwnedFd>]) -> Result<(), Errno> {
        for (number, _) in std::mem::take(&mut self.listening) {
            let entry = opcode::AsyncCancel::new(RingOperation::Listen(number).encode()).build();
            self.push(entry, RingOperation::StopListening);
        }
        for socket in sockets {
            self.poll_listening(Arc::clone(socket));
        }
        Ok(())
    }

    fn add(&mut self, socket: OwnedFd) -> Result<Slot, Errno> {
        let slot = Slot(self.sockets.insert(RingSocket::new(socket)) as u32);
        self.start_receive(slot);
        Ok(slot)
    }

    fn socket(&self, slot: Slot) -> BorrowedFd<'_> {
        self.sockets[slot.index()].socket.as_fd()
    }

    fn receive(&mut self, slot: Slot, buffer: &mut Vec<u8>) -> Result<Received, Errno> {
        let socket = &mut self.sockets[slot.index()];
        Ok(match socket.received.take() {
            None => Received::Nothing,
            Some(0) => {
                self.start_hangup(slot);
                Received::End
            }
            Some(length) => {
                socket.exchange_buffer(buffer);
                self.start_receive(slot);
                Received::Bytes { length, has_more: false }
            }
        })
    }

    fn outgoing(&mut self, slot: Slot) -> Option<&mut Outgoing> {
        let socket = &mut self.sockets[slot.index()];
        (!socket.is_sending).then_some(&mut socket.outgoing)
    }

    fn send(&mut self, slot: Slot) -> Result<Sending, Errno> {
        self.send_outgoing(slot, CopyMode::InRing)
    }

    /// A plain system call costs less than one that submits a single operation, and its completion needs no
    /// round of the worker's loop. But before a `poll`, the next receive needs a submission anyway, and the
    /// send can share that.
    fn send_alone(&mut self, slot: Slot) -> Result<Sending, Errno> {
        let shares_submission = self.sleep == RingSleep::Poll && self.must_enter();
        let mode = if shares_submission { CopyMode::InRing } else { CopyMode::AtOnce };
        self.send_outgoing(slot, mode)
    }

    fn remove(&mut self, slot: Slot) {
        let socket = &mut self.sockets[slot.index()];
        socket.is_removed = true;
        if socket.in_flight.0 == 0 {
            self.sockets.remove(slot.index());
        } else {
            self.start(slot, RingOperation::Cancel(slot), |socket| socket.cancel_entry());
        }
    }

    fn submit(&mut self) -> Result<(), Errno> {
        if self.must_enter() { self.enter(0, None) } else { Ok(()) }
    }

    fn wait(&mut self, timeout: Option<Duration>) -> Result<(), Errno> {
        if timeout == Some(Duration::ZERO) {
            self.submit()?;
        } else {
            match self.sleep {
                RingSleep::Poll => self.submit_and_poll(timeout)?,
                RingSleep::Enter => self.enter(1, timeout.map(Timespec::from))?,
            }
        }
        self.finish_deferred_work()
    }

    fn dispatch(&mut self, handler: &mut impl Handler) {
        let mut completions = std::mem::take(&mut self.completions);
        let queue = self.ring.completion();
        let overflows = queue.overflow();
        self.counters.completion_overflows.add(overflows.wrapping_sub(self.overflows) as usize);
        self.overflows = overflows;
        completions.extend(queue.map(Completion::from));
        for completion in completions.drain(..) {
            self.complete(completion, handler);
        }
        self.completions = completions;
    }

    fn has_sockets(&self) -> bool {
        !self.sockets.is_empty()
    }
}

impl Drop for UringDriver {
    fn drop(&mut self) {
        // No more completions will arrive, so never free the memory that the kernel may still use. There are
        // sockets only if the ring has failed, or if the kernel did not complete their operations in time.
        for (_, socket) in std::mem::take(&mut self.sockets) {
            socket.leak();
        }
    }
}
