//! The epoll driver, for kernels and containers that do not allow io_uring.
//!
//! The driver uses edge-triggered events: epoll reports received bytes once, and the worker reads them when
//! it serves the connection. The driver asks for writable sockets only after a socket was full. Otherwise,
//! epoll would report an event each time that a client reads.

use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::Timespec;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::RecvFlags;
use slab::Slab;

use super::Outgoing;
use super::counters::{CloseReason, SharedCounters, TransportCounters, WorkerCounter};
use super::direct_send::send_directly;
use super::driver::{Driver, Handler, OrphanedConnection, Received, Sending, Slot};
use super::notifier::WorkerNotifier;
use super::page_send::{PageSender, UnsentBytes};

/// The most events that one call returns.
const EVENTS: usize = 1024;

/// The event data of the worker's event descriptor and of listening sockets. The event data of a connection
/// is its slot, which is smaller.
const NOTIFICATION: u64 = u64::MAX;
const LISTENING: u64 = u64::MAX - 1;

/// An epoll set and its connections.
pub(super) struct EpollDriver {
    set: OwnedFd,
    events: Vec<Event>,
    sockets: Slab<EpollSocket>,
    listening: Vec<Arc<OwnedFd>>,
    pages: PageSender,
    counters: SharedCounters,
}

#[derive(Debug)]
struct EpollSocket {
    socket: OwnedFd,
    outgoing: Outgoing,
    /// Whether the socket was full, so that the rest of `outgoing` must wait.
    is_blocked: bool,
    /// Whether epoll reports when the socket is writable.
    is_write_reported: bool,
    peer: RemoteEnd,
    /// Whether the worker has received everything that the peer sent.
    has_ended: bool,
}

/// How much of a connection the peer has closed. The socket may still have bytes that the peer sent before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemoteEnd {
    Open,
    /// The peer sends no more, but may still read.
    HalfClosed,
    /// The peer has closed both sides, or the socket has failed.
    Closed,
}

impl EpollSocket {
    fn new(socket: OwnedFd, outgoing: Outgoing) -> Self {
        Self {
            is_blocked: !outgoing.is_empty(),
            is_write_reported: !outgoing.is_empty(),
            socket,
            outgoing,
            peer: RemoteEnd::Open,
            has_ended: false,
        }
    }

    fn register(&self, set: &OwnedFd, slot: Slot) -> Result<(), Errno> {
        epoll::add(set, &self.socket, EventData::new_u64(slot.0.into()), self.interest())
    }

    fn interest(&self) -> EventFlags {
        let mut interest = EventFlags::IN | EventFlags::RDHUP | EventFlags::ET;
        interest.set(EventFlags::OUT, self.is_blocked);
        interest
    }

    /// Sends `outgoing` until everything is sent or the socket is full. Returns the number of sent bytes.
    fn send(
        &mut self,
        pages: &mut PageSender,
        counters: &TransportCounters<WorkerCounter>,
    ) -> Result<usize, Errno> {
        let before = self.outgoing.len();
        let unsent = pages.send(self.socket.as_fd(), &mut self.outgoing, counters);
        if unsent == UnsentBytes::Copy {
            send_directly(self.socket.as_fd(), &mut self.outgoing, counters)?;
        }
        self.is_blocked = !self.outgoing.is_empty();
        Ok(before - self.outgoing.len())
    }
}

impl EpollDriver {
    pub(super) fn new(
        notifier: &WorkerNotifier,
        pages: PageSender,
        counters: SharedCounters,
    ) -> Result<Self, Errno> {
        let set = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        // Edge-triggered, because the count of the event descriptor is never read.
        epoll::add(&set, notifier, EventData::new_u64(NOTIFICATION), EventFlags::IN | EventFlags::ET)?;
        Ok(Self {
            set,
            events: Vec::with_capacity(EVENTS),
            sockets: Slab::new(),
            listening: Vec::new(),
            pages,
            counters,
        })
    }

    /// Continues with the connections of a driver that has failed. They keep their slots. This driver must
    /// not have any connections yet.
    pub(super) fn adopt(&mut self, orphans: Vec<OrphanedConnection>) {
        let mut registered = Vec::new();
        for orphan in orphans {
            let socket = EpollSocket::new(orphan.socket, orphan.outgoing);
            match socket.register(&self.set, orphan.slot) {
                Ok(()) => registered.push((orphan.slot.index(), socket)),
                Err(error) => tracing::warn!(%error, "could not keep a connection"),
            }
        }
        self.sockets = registered.into_iter().collect();
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.sockets.contains(slot.index())
    }

    /// Asks epoll to report when a socket is writable, but only while the socket is full.
    fn update_interest(&mut self, slot: Slot) -> Result<(), Errno> {
        let socket = &mut self.sockets[slot.index()];
        if socket.is_write_reported != socket.is_blocked {
            self.counters.system_calls.add(1);
            socket.is_write_reported = socket.is_blocked;
            epoll::modify(&self.set, &socket.socket, EventData::new_u64(slot.0.into()), socket.interest())?;
        }
        Ok(())
    }

    /// Handles an event that reports received bytes, or that the peer has closed one side or both.
    fn report_readable(&mut self, slot: Slot, flags: EventFlags, handler: &mut impl Handler) {
        let socket = &mut self.sockets[slot.index()];
        if flags.intersects(EventFlags::HUP | EventFlags::ERR) {
            socket.peer = RemoteEnd::Closed;
        } else if flags.contains(EventFlags::RDHUP) && socket.peer == RemoteEnd::Open {
            socket.peer = RemoteEnd::HalfClosed;
        }

        if !socket.has_ended {
            handler.on_readable(slot);
        } else if socket.peer == RemoteEnd::Closed {
            handler.on_end(slot, CloseReason::PeerGone);
        }
    }

    /// Handles an event that reports a writable socket. Sends the bytes that had to wait. If there are none,
    /// stops these events.
    fn resume_send(&mut self, slot: Slot, handler: &mut impl Handler) {
        let socket = &mut self.sockets[slot.index()];
        if !socket.is_blocked {
            if let Err(error) = self.update_interest(slot) {
                handler.on_end(slot, CloseReason::of_error(error));
            }
            return;
        }
        match socket.send(&mut self.pages, &self.counters) {
            // Do not update the interest yet, because a connection whose socket was full often has more to
            // send soon.
            Ok(sent) => handler.on_sent(slot, sent, !socket.is_blocked),
            Err(error) => handler.on_end(slot, CloseReason::of_error(error)),
        }
    }
}

impl Driver for EpollDriver {
    fn listen(&mut self, sockets: &[Arc<OwnedFd>]) -> Result<(), Errno> {
        for socket in std::mem::take(&mut self.listening) {
            epoll::delete(&self.set, &socket)?;
        }
        for socket in sockets {
            epoll::add(&self.set, socket, EventData::new_u64(LISTENING), EventFlags::IN | EventFlags::ET)?;
            self.listening.push(Arc::clone(socket));
        }
        Ok(())
    }

    fn add(&mut self, socket: OwnedFd) -> Result<Slot, Errno> {
        let entry = self.sockets.vacant_entry();
        let slot = Slot(entry.key() as u32);
        let socket = EpollSocket::new(socket, Outgoing::default());
        socket.register(&self.set, slot)?;
        entry.insert(socket);
        Ok(slot)
    }

    fn socket(&self, slot: Slot) -> BorrowedFd<'_> {
        self.sockets[slot.index()].socket.as_fd()
    }

    fn receive(&mut self, slot: Slot, buffer: &mut Vec<u8>) -> Result<Received, Errno> {
        let socket = &mut self.sockets[slot.index()];
        self.counters.system_calls.add(1);
        match rustix::net::recv(&socket.socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Ok((_, 0)) => {
                socket.has_ended = true;
                Ok(if socket.peer == RemoteEnd::Closed { Received::Closed } else { Received::End })
            }
            Ok((_, length)) => {
                self.counters.bytes_received.add(length);
                // If the buffer is not full, the socket is empty, and epoll will report the next bytes. But
                // epoll does not report the end again.
                let has_more = length == buffer.len() || socket.peer != RemoteEnd::Open;
                Ok(Received::Bytes { length, has_more })
            }
            Err(Errno::INTR) => Ok(Received::Bytes { length: 0, has_more: true }),
            Err(Errno::AGAIN) => Ok(Received::Nothing),
            Err(cause) => Err(cause),
        }
    }

    fn outgoing(&mut self, slot: Slot) -> Option<&mut Outgoing> {
        let socket = &mut self.sockets[slot.index()];
        (!socket.is_blocked).then_some(&mut socket.outgoing)
    }

    fn send(&mut self, slot: Slot) -> Result<Sending, Errno> {
        let socket = &mut self.sockets[slot.index()];
        socket.send(&mut self.pages, &self.counters)?;
        if !socket.is_blocked {
            return Ok(Sending::Done);
        }
        self.update_interest(slot)?;
        Ok(Sending::Started)
    }

    fn detach(&mut self, slot: Slot) -> Option<OwnedFd> {
        let socket = self.sockets.try_remove(slot.index())?.socket;
        epoll::delete(&self.set, &socket).ok()?;
        Some(socket)
    }

    fn remove(&mut self, slot: Slot) {
        // This closes the only descriptor of the socket, which also removes it from the epoll set. There is
        // no socket after `detach`, or if `adopt` could not register it.
        self.sockets.try_remove(slot.index());
    }

    fn submit(&mut self) -> Result<(), Errno> {
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Duration>) -> Result<(), Errno> {
        let timeout = timeout.and_then(|time| Timespec::try_from(time).ok());
        self.events.clear();
        self.counters.system_calls.add(1);
        match epoll::wait(&self.set, rustix::buffer::spare_capacity(&mut self.events), timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(cause) => Err(cause),
        }
    }

    fn dispatch(&mut self, handler: &mut impl Handler) {
        let mut events = std::mem::take(&mut self.events);
        for event in events.drain(..) {
            let flags = event.flags;
            match event.data.u64() {
                NOTIFICATION => {}
                LISTENING => handler.on_clients(),
                number => {
                    let slot = Slot(number as u32);
                    if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
                        self.report_readable(slot, flags, handler);
                    }
                    if flags.contains(EventFlags::OUT) {
                        self.resume_send(slot, handler);
                    }
                }
            }
        }
        self.events = events;
    }

    fn has_sockets(&self) -> bool {
        !self.sockets.is_empty()
    }
}
