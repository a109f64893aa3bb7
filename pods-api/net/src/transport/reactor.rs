//! Starts and stops the workers, and owns the listening sockets.
//!
//! The [`Reactor`] has no thread of its own. Its owner must call [`Reactor::check_listener`] regularly, from
//! a thread that may wait for the file system.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError, bounded};

use super::Accept;
use super::SocketRole;
use super::counters::ReactorStatus;
use super::listener::{BindError, Listener, Rebound};
use super::resources::ReactorResources;
use super::start::{StartError, WorkerThread};
use super::state::{ReactorPhase, ReactorState};
use pods_api_process::lock;
use pods_api_process::supervisor::spawn_thread;

/// How often the owner looks whether the accepting worker has stopped. That takes one round of its loop.
const STOP_POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The value of `--transport`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TransportMode {
    /// Use io_uring if the system allows it, otherwise epoll.
    Auto,
    /// Fail to start without io_uring.
    #[value(name = "io_uring")]
    IoUring,
    /// Use epoll.
    Epoll,
}

/// The workers, and the limits of connections.
#[derive(Clone, Debug)]
pub struct ReactorConfig {
    /// The number of threads that serve connections.
    pub workers: usize,
    /// How the workers transfer bytes.
    pub transport: TransportMode,
    /// The most open connections, of all workers together. The server closes further connections at once.
    pub max_connections: usize,
    /// A connection is closed if its peer reads nothing for this time, while there is data to read.
    ///
    /// The server notices that a slow peer reads when it has read 256 KiB, or three quarters of a small send
    /// buffer.
    pub send_stall: Duration,
    /// The usual send buffer of a connection in bytes, for SO_SNDBUF. The kernel doubles this value. A few
    /// connections that have much to send get a larger buffer.
    pub send_buffer_bytes: usize,
}

impl Default for ReactorConfig {
    fn default() -> Self {
        Self {
            workers: std::thread::available_parallelism().map_or(1, usize::from).min(2),
            transport: TransportMode::Auto,
            max_connections: 1024,
            send_stall: Duration::from_secs(60),
            send_buffer_bytes: 16 * 1024,
        }
    }
}

/// How the reactor has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownOutcome {
    /// Whether every connection has finished in time. The others were closed.
    pub in_time: bool,
    /// Whether a worker has panicked.
    pub has_panicked: bool,
}

/// The running workers and their listening sockets. Dropping it closes all connections at once.
#[derive(Debug)]
pub struct Reactor {
    state: Arc<ReactorState>,
    /// Locked while the owner checks or removes the listener, or changes the second socket.
    sockets: Mutex<OwnedListeners>,
    workers: Vec<JoinHandle<()>>,
    /// Disconnected when all workers have ended. No worker sends anything.
    ends: Receiver<()>,
}

/// The sockets where clients connect.
#[derive(Debug, Default)]
struct OwnedListeners {
    /// `None` until the server accepts connections, and after the shutdown has begun.
    listener: Option<Listener>,
    /// See [`Reactor::set_second_socket`].
    second: Option<Arc<OwnedFd>>,
}

/// Reports the status of a reactor, also after it has stopped.
#[derive(Clone, Debug)]
pub struct ReactorMonitor(Arc<ReactorState>);

impl ReactorMonitor {
    /// Returns the current status.
    #[must_use]
    pub fn status(&self) -> ReactorStatus {
        self.0.status()
    }

    /// Why a worker copies large answers into its sockets. `None` if all send references to pages.
    pub fn copy_reason(&self) -> Option<String> {
        self.0.copy_reason.describe()
    }

    /// Returns a function for each worker that makes it run a round, and returns the number of its rounds
    /// before that.
    pub fn pings(&self) -> impl Iterator<Item = (String, impl FnMut() -> u64 + use<>)> {
        self.0.workers.iter().enumerate().map(|(index, worker)| {
            let notifier = worker.notifier.clone();
            let counters = worker.counters.clone();
            let ping = move || {
                let rounds = counters.read().rounds;
                notifier.notify();
                rounds
            };
            (thread_name(index), ping)
        })
    }
}

impl Reactor {
    /// Starts a thread for each worker, and waits until all have started. They have no clients until
    /// [`Reactor::set_listener`]. After an error, dropping the reactor stops the threads that already run.
    ///
    /// # Errors
    /// Fails if a worker cannot start, for example because `--transport io_uring` was given and io_uring
    /// cannot be used.
    pub fn spawn_waiting<A: Accept>(
        accept: &Arc<A>,
        ReactorResources { config, workers, copy_reason }: ReactorResources,
    ) -> Result<Self, StartError> {
        let state = Arc::new(
            ReactorState::new(config, copy_reason).map_err(|cause| StartError::Worker(cause.into()))?,
        );
        let (end, ends) = bounded(1);
        let mut reactor =
            Self { sockets: Mutex::default(), workers: Vec::new(), ends, state: Arc::clone(&state) };

        let (started, starts) = bounded(state.workers.len());
        for (index, resources) in workers.into_iter().enumerate() {
            let worker = WorkerThread {
                index,
                state: Arc::clone(&state),
                accept: Arc::clone(accept),
                started: Some(started.clone()),
                _end: end.clone(),
            };
            let thread = spawn_thread(&thread_name(index), move || worker.run(resources));
            reactor.workers.push(thread.map_err(StartError::Worker)?);
        }

        // Now only the workers have senders. So `starts` closes when all workers have started, and `ends`
        // when all have ended.
        drop(end);
        drop(started);
        let mut running = 0;
        for start in starts {
            start?;
            running += 1;
        }
        if running < state.workers.len() {
            return Err(StartError::Worker(std::io::Error::other("a worker has panicked")));
        }
        Ok(reactor)
    }

    /// Starts to accept the clients of a listener.
    pub fn set_listener(&self, listener: Listener) {
        let mut sockets = self.sockets();
        sockets.listener = Some(listener);
        self.state.give_listening(sockets.all());
    }

    /// Calls `visit` with the listener, if there is one.
    pub fn visit_listener(&self, visit: impl FnOnce(&Listener)) {
        if let Some(listener) = &self.sockets().listener {
            visit(listener);
        }
    }

    /// Lets the workers call [`Protocol::recheck`](super::Protocol::recheck) of each connection soon.
    pub fn recheck_connections(&self) {
        self.state.request_recheck();
    }

    /// Drops the listener, and asks every connection to finish. Returns when no worker accepts connections
    /// any more, or at `deadline`. Clients that wait at a socket stay there, for another process that has it.
    pub fn stop_accepting(&self, deadline: Instant) {
        // Remove the socket first, so that no new client connects to a server that stops.
        drop(std::mem::take(&mut *self.sockets()));

        // A worker that drains ends with its last connection, so it must not get another one afterwards.
        if matches!(self.state.phase.load(), ReactorPhase::Running) {
            self.state.set_phase(ReactorPhase::NotAccepting);
        }
        while self.can_still_accept() && Instant::now() < deadline {
            std::thread::sleep(STOP_POLL_INTERVAL);
        }
        self.state.set_phase(ReactorPhase::Draining);
    }

    /// Whether the accepting worker runs, and has not stopped accepting for good.
    fn can_still_accept(&self) -> bool {
        !self.state.has_stopped_accepting.load(Ordering::Acquire) && self.state.is_running(0)
    }

    /// Creates a monitor, which works even after the reactor has stopped.
    #[must_use]
    pub fn monitor(&self) -> ReactorMonitor {
        ReactorMonitor(self.state.clone())
    }

    /// Checks whether the listening socket is still at its path, and binds it again if not. See
    /// [`Listener::check`].
    ///
    /// # Errors
    /// See [`Listener::check`].
    pub fn check_listener(&self) -> Result<Option<Rebound>, BindError> {
        let mut sockets = self.sockets();
        let Some(listener) = &mut sockets.listener else { return Ok(None) };
        let rebound = listener.check()?;
        if rebound.is_some() {
            self.state.give_listening(sockets.all());
        }
        Ok(rebound)
    }

    /// Sets or removes a second listening socket. Open connections continue.
    pub fn set_second_socket(&self, socket: Option<Arc<OwnedFd>>) {
        let mut sockets = self.sockets();
        sockets.second = socket;
        self.state.give_listening(sockets.all());
    }

    fn sockets(&self) -> MutexGuard<'_, OwnedListeners> {
        lock(&self.sockets)
    }

    /// Stops accepting, removes the socket, and lets the connections finish. Closes those that take longer
    /// than `timeout`.
    pub fn shutdown(mut self, timeout: Duration) -> ShutdownOutcome {
        self.stop(timeout)
    }

    fn stop(&mut self, timeout: Duration) -> ShutdownOutcome {
        let deadline = Instant::now() + timeout;
        self.stop_accepting(deadline);
        let in_time = self.wait_for_workers(deadline);
        if !in_time {
            self.state.set_phase(ReactorPhase::Closing);
        }

        let mut has_panicked = false;
        for worker in self.workers.drain(..) {
            if worker.join().is_err() {
                has_panicked = true;
            }
        }
        self.state.close_unopened();
        ShutdownOutcome { in_time, has_panicked }
    }

    /// Waits until all workers have ended. Returns false if one still runs at `deadline`.
    fn wait_for_workers(&self, deadline: Instant) -> bool {
        loop {
            match self.ends.recv_deadline(deadline) {
                Ok(()) => {}
                Err(RecvTimeoutError::Disconnected) => return true,
                Err(RecvTimeoutError::Timeout) => return false,
            }
        }
    }
}

impl OwnedListeners {
    fn all(&self) -> Vec<(Arc<OwnedFd>, SocketRole)> {
        let main = self.listener.as_ref().map(|listener| (listener.socket(), SocketRole::Main));
        let second = self.second.clone().map(|socket| (socket, SocketRole::Second));
        main.into_iter().chain(second).collect()
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        if !self.workers.is_empty() {
            self.stop(Duration::ZERO);
        }
    }
}

fn thread_name(worker: usize) -> String {
    format!("pods-io-{worker}")
}
