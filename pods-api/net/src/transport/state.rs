//! The state that the workers and the owner of the reactor share.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crossbeam::atomic::AtomicCell;
use crossbeam::queue::ArrayQueue;
use crossbeam::utils::CachePadded;
use rustix::io::Errno;

use super::SocketRole;
use super::accept::AcceptedClient;
use super::counters::{DriverKind, ReactorStatus, SharedCounters, WorkerStatus};
use super::notifier::WorkerNotifier;
use super::page_send::CopyReason;
use super::probe::RingError;
use super::reactor::ReactorConfig;
use pods_api_process::lock;

/// The sockets at which clients connect.
pub(super) type ListeningSockets = Vec<(Arc<OwnedFd>, SocketRole)>;

/// The phase of the reactor.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReactorPhase {
    /// The workers accept and serve connections.
    Running,
    /// The workers accept no more connections, and serve the open ones as before.
    NotAccepting,
    /// The workers accept no more connections, and ask the open ones to finish.
    Draining,
    /// The workers close all connections.
    Closing,
}

/// The shared state.
#[derive(Debug)]
pub(super) struct ReactorState {
    pub(super) config: ReactorConfig,
    pub(super) copy_reason: Arc<CopyReason>,
    pub(super) workers: Box<[WorkerState]>,
    /// The owner changes it with [`ReactorState::set_phase`].
    pub(super) phase: AtomicCell<ReactorPhase>,
    /// Whether clients can connect. The accepting worker writes it.
    is_accepting: AtomicBool,
    /// Whether the accepting worker has stopped for good. It sets this, and the owner waits for it.
    pub(super) has_stopped_accepting: AtomicBool,
    /// Whether a connection has closed while accepting was paused. Any worker sets it, and the accepting one
    /// clears it.
    has_released: AtomicBool,
    /// New listening sockets, from the owner to the accepting worker. Locked only to move them.
    listening: Mutex<Option<ListeningSockets>>,
}

/// The part of the state that belongs to one worker.
#[derive(Debug)]
pub(super) struct WorkerState {
    pub(super) notifier: Arc<WorkerNotifier>,
    /// Accepted sockets, from the accepting worker. They already count in `open`. The queue has space for as
    /// many connections as the server may have. If it is full nevertheless, the accepting worker closes the
    /// socket.
    inbox: ArrayQueue<AcceptedClient>,
    /// The number of connections of the worker. The accepting worker increases it, and the worker itself
    /// decreases it.
    open: CachePadded<AtomicUsize>,
    pub(super) counters: SharedCounters,
    /// Whether the worker must recheck its connections. The owner sets it, and the worker clears it.
    must_recheck: AtomicBool,
    /// Cleared when the thread ends.
    is_running: AtomicBool,
    /// The driver, and why it is not io_uring. The worker writes it when it changes drivers.
    driver: Mutex<(DriverKind, Option<Arc<RingError>>)>,
}

impl ReactorState {
    pub(super) fn new(config: ReactorConfig, copy_reason: Arc<CopyReason>) -> Result<Self, Errno> {
        let worker = |_| {
            Ok(WorkerState {
                notifier: Arc::new(WorkerNotifier::new()?),
                inbox: ArrayQueue::new(config.max_connections.max(1)),
                open: CachePadded::default(),
                counters: Arc::default(),
                must_recheck: AtomicBool::new(false),
                is_running: AtomicBool::new(true),
                driver: Mutex::new((DriverKind::Epoll, None)),
            })
        };
        Ok(Self {
            workers: (0..config.workers.max(1)).map(worker).collect::<Result<_, Errno>>()?,
            config,
            copy_reason,
            phase: AtomicCell::new(ReactorPhase::Running),
            is_accepting: AtomicBool::new(false),
            has_stopped_accepting: AtomicBool::new(false),
            has_released: AtomicBool::new(false),
            listening: Mutex::new(None),
        })
    }

    /// Sets the phase, and notifies every worker.
    pub(super) fn set_phase(&self, phase: ReactorPhase) {
        self.phase.store(phase);
        for worker in &self.workers {
            worker.notifier.notify();
        }
    }

    /// Asks every worker to recheck its connections.
    pub(super) fn request_recheck(&self) {
        for worker in &self.workers {
            // Pairs with the swap in `take_recheck`, so that the worker sees what the owner has changed.
            worker.must_recheck.store(true, Ordering::Release);
            worker.notifier.notify();
        }
    }

    pub(super) fn take_recheck(&self, worker: usize) -> bool {
        let must_recheck = &self.workers[worker].must_recheck;
        // Each event wakes the worker, so the usual case only reads.
        must_recheck.load(Ordering::Relaxed) && must_recheck.swap(false, Ordering::Acquire)
    }

    /// Gives an accepted socket to another worker.
    pub(super) fn give_connection(&self, worker: usize, client: AcceptedClient) {
        let state = &self.workers[worker];
        if state.inbox.push(client).is_err() {
            self.workers[0].counters.refused.add(1);
            self.count_closed(worker);
            return;
        }
        state.notifier.notify();
    }

    pub(super) fn take_connection(&self, worker: usize) -> Option<AcceptedClient> {
        self.workers[worker].inbox.pop()
    }

    /// Whether [`ReactorState::take_connection`] has more.
    pub(super) fn has_connection(&self, worker: usize) -> bool {
        !self.workers[worker].inbox.is_empty()
    }

    /// Closes accepted sockets that no worker has opened, after all workers have ended.
    pub(super) fn close_unopened(&self) {
        for worker in 0..self.workers.len() {
            while self.take_connection(worker).is_some() {
                self.count_closed(worker);
            }
        }
    }

    /// Gives the accepting worker new listening sockets, which replace the old ones.
    pub(super) fn give_listening(&self, sockets: ListeningSockets) {
        *lock(&self.listening) = Some(sockets);
        self.workers[0].notifier.notify();
    }

    pub(super) fn take_listening(&self) -> Option<ListeningSockets> {
        lock(&self.listening).take()
    }

    // The atomic operations from here on are relaxed, because each value is independent of other memory. Data
    // that belongs together goes through a notifier, a queue or a mutex.

    /// Sets whether clients can connect. Returns the previous value.
    pub(super) fn set_accepting(&self, is_accepting: bool) -> bool {
        self.is_accepting.swap(is_accepting, Ordering::Relaxed)
    }

    /// Returns whether a connection has closed while accepting was paused, and since the last call.
    pub(super) fn take_released(&self) -> bool {
        self.has_released.swap(false, Ordering::Relaxed)
    }

    /// The number of connections of all workers.
    pub(super) fn open(&self) -> usize {
        self.workers.iter().map(|worker| worker.open.load(Ordering::Relaxed)).sum()
    }

    pub(super) fn open_at(&self, worker: usize) -> usize {
        self.workers[worker].open.load(Ordering::Relaxed)
    }

    pub(super) fn count_opened(&self, worker: usize) {
        self.workers[worker].open.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a closed connection. If accepting is paused, the accepting worker tries again.
    pub(super) fn count_closed(&self, worker: usize) {
        self.workers[worker].open.fetch_sub(1, Ordering::Relaxed);
        if !self.is_accepting.load(Ordering::Relaxed) {
            self.has_released.store(true, Ordering::Relaxed);
            self.workers[0].notifier.notify();
        }
    }

    pub(super) fn is_running(&self, worker: usize) -> bool {
        self.workers[worker].is_running.load(Ordering::Relaxed)
    }

    pub(super) fn set_ended(&self, worker: usize) {
        self.workers[worker].is_running.store(false, Ordering::Relaxed);
    }

    pub(super) fn set_driver(&self, worker: usize, kind: DriverKind, refusal: Option<Arc<RingError>>) {
        *lock(&self.workers[worker].driver) = (kind, refusal);
    }

    pub(super) fn status(&self) -> ReactorStatus {
        let workers: Vec<_> = self.workers.iter().map(WorkerState::status).collect();
        ReactorStatus {
            accepting: self.is_accepting.load(Ordering::Relaxed) && workers[0].is_running,
            connections: workers.iter().map(|worker| worker.connections).sum(),
            workers,
        }
    }
}

impl WorkerState {
    fn status(&self) -> WorkerStatus {
        let (driver, refusal) = lock(&self.driver).clone();
        WorkerStatus {
            is_running: self.is_running.load(Ordering::Relaxed),
            driver,
            refusal,
            connections: self.open.load(Ordering::Relaxed),
            counters: self.counters.read(),
        }
    }
}
