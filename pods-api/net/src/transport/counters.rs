//! The counters of the workers, and the status of the reactor for other threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam::utils::CachePadded;
use rustix::io::Errno;

use super::probe::RingError;

/// A counter that only its worker changes, so that it needs no atomic addition. Any thread can read it.
#[derive(Debug, Default)]
pub struct WorkerCounter(AtomicU64);

impl WorkerCounter {
    pub(super) fn add(&self, count: usize) {
        // Relaxed, because the counter is independent of other memory.
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(count as u64), Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Why a connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The protocol has finished.
    Finished,
    /// The peer has closed it.
    PeerGone,
    /// The peer has read nothing for too long.
    Stalled,
    /// The server has stopped, and the connection did not finish in time.
    Cut,
    /// The kernel has reported an error.
    Failed,
    /// The worker's io_uring has failed, and the connection could not continue with epoll.
    DriverFailed,
}

impl CloseReason {
    /// Every reason, in the order of [`TransportCounters::closed`].
    pub const ALL: [Self; 6] =
        [Self::Finished, Self::PeerGone, Self::Stalled, Self::Cut, Self::Failed, Self::DriverFailed];

    /// The reason for closing a connection whose socket has reported an error.
    pub(super) fn of_error(error: Errno) -> Self {
        if matches!(error, Errno::PIPE | Errno::CONNRESET) {
            return Self::PeerGone;
        }
        tracing::debug!(%error, "a connection failed");
        Self::Failed
    }

    /// The reason as a metric label.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Finished => "finished",
            Self::PeerGone => "peer_gone",
            Self::Stalled => "stalled",
            Self::Cut => "cut",
            Self::Failed => "failed",
            Self::DriverFailed => "driver_failed",
        }
    }
}

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The counters of a worker since its start.
        #[derive(Clone, Debug, Default)]
        pub struct TransportCounters<T = u64> {
            $($(#[doc = $doc])+ pub $name: T,)+
            /// Closed connections, in the order of [`CloseReason::ALL`].
            pub closed: [T; CloseReason::ALL.len()],
        }

        impl TransportCounters<WorkerCounter> {
            pub(super) fn read(&self) -> TransportCounters {
                TransportCounters {
                    $($name: self.$name.get(),)+
                    closed: std::array::from_fn(|index| self.closed[index].get()),
                }
            }
        }
    };
}

counters! {
    /// Accepted connections. Only the accepting worker counts them.
    accepted,
    /// Connections that were closed at once because there were too many.
    refused,
    /// Times that accepting was paused because there were no file descriptors or no memory.
    accept_pauses,
    /// Connections that this worker has served.
    connections,
    /// Received bytes.
    bytes_received,
    /// Sent bytes.
    bytes_sent,
    /// The sent bytes of which the socket got no copy.
    bytes_sent_as_pages,
    /// System calls that transfer bytes or wait.
    system_calls,
    /// Rounds of the worker's loop.
    rounds,
    /// Rounds that began with a notification from another thread.
    wakes,
    /// Completions that did not fit into the completion queue. Only with io_uring.
    completion_overflows,
}

impl<T> TransportCounters<T> {
    /// Connections that were closed for this reason.
    pub fn closed_for(&self, reason: CloseReason) -> &T {
        &self.closed[reason as usize]
    }
}

/// The counters of a worker, on cache lines that no other thread writes to.
pub(super) type SharedCounters = Arc<CachePadded<TransportCounters<WorkerCounter>>>;

/// How a worker transfers bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverKind {
    /// With its own io_uring.
    IoUring,
    /// With epoll.
    Epoll,
}

impl DriverKind {
    /// The name in `--transport` and in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

/// The current status of the reactor.
#[derive(Clone, Debug)]
pub struct ReactorStatus {
    /// Whether the server accepts clients: the accepting worker runs, and has descriptors and memory.
    pub accepting: bool,
    /// The number of open connections.
    pub connections: usize,
    /// The status of each worker.
    pub workers: Vec<WorkerStatus>,
}

/// The current status of a worker.
#[derive(Clone, Debug)]
pub struct WorkerStatus {
    /// Whether its thread runs. If not, and the reactor was not shut down, it has panicked.
    pub is_running: bool,
    /// How it transfers bytes.
    pub driver: DriverKind,
    /// Why it does not use io_uring, although it should.
    pub refusal: Option<Arc<RingError>>,
    /// The number of connections that are open or will be opened.
    pub connections: usize,
    /// Its counters.
    pub counters: TransportCounters,
}
