//! The loop of a worker: wait, accept a client, and serve the connections that have something to do.
//!
//! Each worker has its own thread and driver. A round of the loop opens at most one connection, and does a
//! limited amount of work for each caller. So a connection that becomes ready is served soon, whatever other
//! clients do.

use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use rustix::io::Errno;

use super::accept::{AcceptedClient, ClientAcceptor};
use super::counters::{CloseReason, SharedCounters};
use super::driver::{Driver, OrphanedConnection, RECEIVE_BYTES, Slot};
use super::epoll::EpollDriver;
use super::notifier::WorkerNotifier;
use super::page_send::{SendBufferUsage, send_buffer};
use super::ring::UringDriver;
use super::send_buffers::SendBuffers;
use super::state::{ReactorPhase, ReactorState};
use super::table::ConnectionTable;
use super::{Accept, Protocol};

/// How long the kernel may take to release closed connections when the worker ends.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// One worker and its connections.
pub(super) struct Worker<A: Accept> {
    index: usize,
    state: Arc<ReactorState>,
    accept: Arc<A>,
    notifier: Arc<WorkerNotifier>,
    waker: Waker,
    counters: SharedCounters,
    pub(super) table: ConnectionTable<A::Protocol>,
    pub(super) send_buffers: SendBuffers,
    /// Only the first worker has one.
    acceptor: Option<ClientAcceptor>,
    /// For received bytes, between the driver and a protocol.
    pub(super) received: Vec<u8>,
    is_draining: bool,
}

/// How many connections of a failed ring continue with epoll, and how many were closed.
pub(super) struct AdoptedConnections {
    pub(super) kept: usize,
    pub(super) closed: usize,
}

impl<A: Accept> Worker<A> {
    pub(super) fn new(
        index: usize,
        state: Arc<ReactorState>,
        accept: Arc<A>,
        acceptor: Option<ClientAcceptor>,
    ) -> Self {
        let notifier = Arc::clone(&state.workers[index].notifier);
        Self {
            index,
            accept,
            waker: Waker::from(Arc::clone(&notifier)),
            notifier,
            counters: Arc::clone(&state.workers[index].counters),
            table: ConnectionTable::new(state.config.send_stall),
            send_buffers: SendBuffers::new(state.config.send_buffer_bytes),
            state,
            acceptor,
            received: vec![0; RECEIVE_BYTES],
            is_draining: false,
        }
    }

    /// Starts to accept clients, if this is the accepting worker.
    pub(super) fn start_accepting(&mut self, driver: &mut impl Driver) {
        if let Some(acceptor) = &mut self.acceptor {
            acceptor.start(driver);
        }
    }

    /// Serves connections until the reactor is shut down.
    ///
    /// # Errors
    /// Fails if the driver fails. After [`Worker::close_ring`] and [`Worker::adopt`], the worker can run with
    /// another one.
    pub(super) fn run(&mut self, driver: &mut impl Driver) -> Result<(), Errno> {
        loop {
            let timeout = self.next_timeout();
            driver.wait(timeout)?;
            self.table.now = Instant::now();
            self.counters.rounds.add(1);

            // Queue the connections that have something to do.
            driver.dispatch(&mut self.table);
            let is_notified = self.notifier.take_notification();
            if is_notified {
                self.counters.wakes.add(1);
                self.read_messages(driver);
                self.table.wake();
            }
            self.accept_client(driver);
            self.table.expire(|slot| send_buffer(driver.socket(slot)).map_or(0, SendBufferUsage::free_bytes));

            self.take_turns(driver)?;
            if self.is_drained() {
                return self.finish(driver);
            }
        }
    }

    /// Whether the reactor stops, and this worker has no connection left, not even one that it has yet to
    /// open.
    fn is_drained(&self) -> bool {
        self.is_draining && self.table.open() == 0 && !self.state.has_connection(self.index)
    }

    /// Decides how long to sleep. If this is not zero, other threads must wake this one from now on.
    fn next_timeout(&self) -> Option<Duration> {
        let can_accept = self.acceptor.as_ref().is_some_and(ClientAcceptor::can_accept);
        let has_work = self.table.has_queued() || can_accept || self.state.has_connection(self.index);
        if has_work || !self.notifier.try_sleep() {
            return Some(Duration::ZERO);
        }
        let retry = self.acceptor.as_ref().and_then(|acceptor| acceptor.retry_at);
        let timer = [self.table.next_timer(), retry].into_iter().flatten().min()?;
        // Read the clock, because the time of this round is older than the work of the round.
        Some(timer.saturating_duration_since(Instant::now()))
    }

    /// Handles what the owner of the reactor has changed.
    fn read_messages(&mut self, driver: &mut impl Driver) {
        if let Some(acceptor) = &mut self.acceptor
            && let Some(sockets) = self.state.take_listening()
        {
            acceptor.replace_sockets(sockets, driver);
        }
        if self.state.take_recheck(self.index) {
            self.recheck();
        }
        match self.state.phase.load() {
            ReactorPhase::Running => {}
            ReactorPhase::NotAccepting => self.stop_accepting(driver),
            ReactorPhase::Draining => self.drain(driver),
            ReactorPhase::Closing => {
                self.drain(driver);
                for slot in self.table.slots() {
                    self.close(slot, CloseReason::Cut, driver);
                }
            }
        }
    }

    fn recheck(&mut self) {
        let now = self.table.now;
        for slot in self.table.slots() {
            let has_work =
                self.table.get_mut(slot).is_some_and(|connection| connection.protocol.recheck(now));
            if has_work {
                self.table.enqueue(slot);
            }
        }
    }

    fn stop_accepting(&mut self, driver: &mut impl Driver) {
        if let Some(acceptor) = self.acceptor.take() {
            acceptor.stop(driver);
        }
    }

    /// Stops accepting, and asks every connection to finish.
    fn drain(&mut self, driver: &mut impl Driver) {
        if self.is_draining {
            return;
        }
        self.is_draining = true;
        self.stop_accepting(driver);
        let now = self.table.now;
        for slot in self.table.slots() {
            if let Some(connection) = self.table.get_mut(slot) {
                connection.protocol.shutdown(now);
            }
            self.table.enqueue(slot);
        }
    }

    /// Accepts one client, and opens one connection. Opening takes longer than most calls, because the server
    /// reads in /proc who the peer is. So a round opens no more than one.
    fn accept_client(&mut self, driver: &mut impl Driver) {
        if let Some(client) = self.accept_and_distribute(driver) {
            self.open(client, driver);
        } else if let Some(client) = self.state.take_connection(self.index) {
            self.open(client, driver);
        }
    }

    /// Accepts one client, if this is the accepting worker, and chooses a worker for it. Returns the client
    /// only if this worker was chosen.
    fn accept_and_distribute(&mut self, driver: &mut impl Driver) -> Option<AcceptedClient> {
        let acceptor = self.acceptor.as_mut()?;
        if self.table.has_clients {
            self.table.has_clients = false;
            acceptor.has_clients = true;
        }

        let client = acceptor.accept(self.table.now, driver)?;
        // If there are too many connections, dropping the socket refuses the client.
        let worker = acceptor.choose_worker()?;
        if worker == self.index {
            return Some(client);
        }
        self.state.give_connection(worker, client);
        None
    }

    /// Starts to serve a socket. It already counts as a connection of this worker.
    fn open(&mut self, AcceptedClient { socket, role }: AcceptedClient, driver: &mut impl Driver) {
        if matches!(self.state.phase.load(), ReactorPhase::Closing) {
            self.state.count_closed(self.index);
            return;
        }

        let send_buffer = self.state.config.send_buffer_bytes;
        if let Err(error) = rustix::net::sockopt::set_socket_send_buffer_size(&socket, send_buffer) {
            tracing::debug!(%error, "could not set the send buffer of a connection");
        }
        let mut protocol = self.accept.accept(socket.as_fd(), role, &self.waker, self.table.now);
        if self.is_draining {
            protocol.shutdown(self.table.now);
        }

        match driver.add(socket) {
            Ok(slot) => {
                self.table.insert(slot, protocol);
                self.counters.connections.add(1);
            }
            Err(error) => {
                tracing::warn!(%error, "could not serve an accepted connection");
                self.count_closed(CloseReason::Failed);
            }
        }
    }

    pub(super) fn close(&mut self, slot: Slot, reason: CloseReason, driver: &mut impl Driver) {
        if self.table.remove(slot).is_some() {
            self.send_buffers.remove(slot, driver);
            driver.remove(slot);
            self.count_closed(reason);
        }
    }

    fn count_closed(&self, reason: CloseReason) {
        self.counters.closed_for(reason).add(1);
        self.state.count_closed(self.index);
    }

    /// Waits until the kernel has released the closed connections.
    fn finish(&mut self, driver: &mut impl Driver) -> Result<(), Errno> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while driver.has_sockets() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                tracing::warn!(worker = self.index, "the kernel has not released all closed connections");
                break;
            }
            driver.wait(Some(left))?;
            driver.dispatch(&mut self.table);
        }
        Ok(())
    }

    /// Closes a ring that has failed. Returns the connections that can continue.
    pub(super) fn close_ring(&mut self, ring: UringDriver) -> Vec<OrphanedConnection> {
        self.table.now = Instant::now();
        ring.abandon(&mut self.table)
    }

    /// Continues with the `orphans` of a failed ring, and closes the ring's other connections.
    pub(super) fn adopt(
        &mut self,
        orphans: Vec<OrphanedConnection>,
        epoll: &mut EpollDriver,
    ) -> AdoptedConnections {
        let now = self.table.now;
        for orphan in &orphans {
            if let Some(connection) = self.table.get_mut(orphan.slot) {
                connection.protocol.receive(&orphan.received, now);
            }
            self.table.enqueue(orphan.slot);
        }
        epoll.adopt(orphans);

        let mut lost = self.table.slots();
        lost.retain(|slot| !epoll.contains(*slot));
        for slot in &lost {
            self.close(*slot, CloseReason::DriverFailed, epoll);
        }

        self.start_accepting(epoll);
        AdoptedConnections { kept: self.table.open(), closed: lost.len() }
    }
}
