//! Accepts clients, and distributes them over the workers.
//!
//! The first worker accepts for all. If each worker polled the listening socket, the kernel would always wake
//! the same one first, and that worker would get most connections. So the accepting worker gives each
//! connection to the worker with the fewest.
//!
//! It accepts one client in each round of its loop. So clients that connect in large numbers do not delay
//! connected ones, and those that wait need no descriptors of the server.
//!
//! At `--max-connections`, it accepts and refuses clients, so that they get an error instead of a timeout.
//! Without free descriptors or memory, it leaves them in the backlog: such a shortage usually passes quickly,
//! and a refused gRPC client would back off for up to two minutes.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::SocketFlags;

use super::SocketRole;
use super::driver::Driver;
use super::state::ReactorState;

/// How often to try again when there are no descriptors or no memory. The worker also tries again as soon as
/// a connection closes. The interval is for descriptors and memory that other parts of the process release.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The least time between two warnings that accepting is paused.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The clients that wait at the listening sockets. Belongs to the accepting worker.
#[derive(Debug)]
pub(super) struct ClientAcceptor {
    state: Arc<ReactorState>,
    /// The listening sockets, the one to try next first.
    sockets: VecDeque<ListeningSocket>,
    /// Whether the driver reports new clients.
    is_listening: bool,
    /// Whether clients may be waiting.
    pub(super) has_clients: bool,
    /// When to call [`ClientAcceptor::accept`] again, while accepting is paused. Clients wait in the backlog
    /// until then.
    pub(super) retry_at: Option<Instant>,
    /// The worker to consider first for the next connection, so that workers with equally many connections
    /// take turns.
    next_worker: usize,
    /// When the last warning about a pause was logged.
    warned_at: Option<Instant>,
}

/// A connection that no worker has opened yet.
#[derive(Debug)]
pub(super) struct AcceptedClient {
    pub(super) socket: OwnedFd,
    pub(super) role: SocketRole,
}

#[derive(Debug)]
struct ListeningSocket {
    socket: Arc<OwnedFd>,
    role: SocketRole,
    /// Whether another socket has replaced this one, which then is only kept for the clients that already
    /// wait.
    is_replaced: bool,
}

impl ClientAcceptor {
    pub(super) fn new(state: Arc<ReactorState>) -> Self {
        Self {
            state,
            sockets: VecDeque::new(),
            is_listening: false,
            has_clients: true,
            retry_at: None,
            next_worker: 0,
            warned_at: None,
        }
    }

    /// Starts to accept, with a new driver or new sockets.
    pub(super) fn start(&mut self, driver: &mut impl Driver) {
        let current = self.sockets.iter().filter(|listening| !listening.is_replaced);
        let current: Vec<_> = current.map(|listening| listening.socket.clone()).collect();
        let result = driver.listen(&current);
        self.is_listening = result.is_ok();
        self.has_clients = true;
        match result {
            Ok(()) => self.resume(),
            Err(cause) => self.pause(cause, Instant::now()),
        }
    }

    /// Accepts at these sockets from now on. Also accepts the clients that already wait at the replaced ones.
    pub(super) fn replace_sockets(
        &mut self,
        sockets: Vec<(Arc<OwnedFd>, SocketRole)>,
        driver: &mut impl Driver,
    ) {
        for old in &mut self.sockets {
            old.is_replaced = !sockets.iter().any(|(socket, _)| Arc::ptr_eq(&old.socket, socket));
        }
        for (socket, role) in sockets {
            if !self.sockets.iter().any(|old| Arc::ptr_eq(&old.socket, &socket)) {
                self.sockets.push_back(ListeningSocket { socket, role, is_replaced: false });
            }
        }
        self.start(driver);
    }

    /// Accepts no more clients.
    pub(super) fn stop(self, driver: &mut impl Driver) {
        if let Err(error) = driver.listen(&[]) {
            tracing::debug!(%error, "could not stop listening");
        }
        self.state.set_accepting(false);
        // Pairs with the acquire load in `Reactor::stop_accepting`: all accepted sockets are with their
        // workers.
        self.state.has_stopped_accepting.store(true, Ordering::Release);
    }

    /// Whether [`ClientAcceptor::accept`] can do something now.
    pub(super) fn can_accept(&self) -> bool {
        self.has_clients && self.retry_at.is_none()
    }

    /// Accepts a client, if one waits and accepting is not paused.
    pub(super) fn accept(&mut self, now: Instant, driver: &mut impl Driver) -> Option<AcceptedClient> {
        if self.stays_paused(now) || !self.has_clients {
            return None;
        }
        if !self.is_listening {
            self.start(driver);
            return None;
        }
        self.try_sockets(now)
    }

    /// Whether accepting is paused, and it is too early to try again. It is never too early if a connection
    /// has closed since the last call.
    fn stays_paused(&self, now: Instant) -> bool {
        let Some(retry_at) = self.retry_at else { return false };
        let has_released = self.state.take_released();
        !has_released && now < retry_at
    }

    /// Tries the listening sockets in turn, and returns the first client. Pauses if accepting fails.
    fn try_sockets(&mut self, now: Instant) -> Option<AcceptedClient> {
        for _ in 0..self.sockets.len() {
            let listening = self.sockets.pop_front()?;
            let role = listening.role;
            // `splice` has no flag that keeps a socket from blocking.
            let accepted =
                rustix::net::accept_with(&listening.socket, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK);
            // A replaced socket is kept only until no more clients wait there.
            let is_obsolete = listening.is_replaced && matches!(accepted, Err(Errno::AGAIN));
            if !is_obsolete {
                self.sockets.push_back(listening);
            }

            match accepted {
                Err(Errno::AGAIN) => {}
                // The client has gone. Others may be waiting.
                Err(Errno::INTR | Errno::CONNABORTED) => return None,
                Err(cause) => {
                    self.pause(cause, now);
                    return None;
                }
                Ok(socket) => {
                    self.resume();
                    return Some(AcceptedClient { socket, role });
                }
            }
        }

        // No socket has a client.
        self.has_clients = false;
        self.resume();
        None
    }

    /// Ends a pause, because there are descriptors and memory.
    fn resume(&mut self) {
        self.retry_at = None;
        self.state.set_accepting(true);
    }

    /// Accepts nothing for a while, because there are no descriptors or no memory.
    fn pause(&mut self, cause: Errno, now: Instant) {
        self.retry_at = Some(now + RETRY_INTERVAL);
        let was_accepting = self.state.set_accepting(false);
        if !was_accepting {
            return;
        }

        self.state.workers[0].counters.accept_pauses.add(1);
        // At the limit, each connection that closes lets another one in. This ends one pause and starts the
        // next, so do not warn each time.
        let is_warning_due = self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        if is_warning_due {
            self.warned_at = Some(now);
            tracing::warn!(
                error = %cause,
                "accepting connections is paused: raise the limit of open files (RLIMIT_NOFILE), or find out which \
                 process uses them up"
            );
        }
    }

    /// Chooses the worker for an accepted connection, and counts the connection there. `None` if there are
    /// too many connections. Close the new one then, so that its client does not wait for a timeout.
    pub(super) fn choose_worker(&mut self) -> Option<usize> {
        let counters = &self.state.workers[0].counters;
        counters.accepted.add(1);
        if self.state.open() >= self.state.config.max_connections {
            counters.refused.add(1);
            return None;
        }

        let workers = self.state.workers.len();
        let in_turn = (0..workers).map(|offset| (self.next_worker + offset) % workers);
        let running = in_turn.filter(|worker| self.state.is_running(*worker));
        let worker = running.min_by_key(|worker| self.state.open_at(*worker))?;
        self.next_worker = (worker + 1) % workers;
        self.state.count_opened(worker);
        Some(worker)
    }
}
