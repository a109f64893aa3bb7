//! The thread of a worker. Chooses the driver, and reports to the reactor when the worker has started and
//! ended.

use std::sync::Arc;

use crossbeam::channel::Sender;
use rustix::io::Errno;

use super::Accept;
use super::accept::ClientAcceptor;
use super::counters::DriverKind;
use super::driver::Driver;
use super::epoll::EpollDriver;
use super::page_send::PageSender;
use super::probe::RingError;
use super::reactor::TransportMode;
use super::resources::WorkerResources;
use super::ring::UringDriver;
use super::state::{ReactorState, WorkerState};
use super::worker::{AdoptedConnections, Worker};

/// The reactor could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `--transport io_uring` was given, but io_uring cannot be used.
    #[error("io_uring cannot be used (--transport io_uring)")]
    IoUring(#[source] Arc<RingError>),
    /// epoll does not work.
    #[error("could not set up epoll")]
    Epoll(#[source] Errno),
    /// A thread or its descriptors could not be created.
    #[error("could not start a worker")]
    Worker(#[source] std::io::Error),
}

/// The thread of a worker, with what it needs to start. Dropped when the thread ends, also after a panic.
pub(super) struct WorkerThread<A> {
    pub(super) index: usize,
    pub(super) state: Arc<ReactorState>,
    pub(super) accept: Arc<A>,
    /// For one message: whether the worker has started.
    pub(super) started: Option<Sender<Result<(), StartError>>>,
    /// Never sends. The reactor waits until all senders are dropped.
    pub(super) _end: Sender<()>,
}

impl<A> Drop for WorkerThread<A> {
    fn drop(&mut self) {
        self.state.set_ended(self.index);
    }
}

impl<A: Accept> WorkerThread<A> {
    /// Runs the worker until it ends. Creates it here, because its protocols belong to this thread.
    pub(super) fn run(mut self, WorkerResources { mut pages, ring }: WorkerResources) {
        pods_api_process::scheduling::ask_for_short_slice();
        let Some(ring) = ring else { return self.run_epoll(pages, None) };

        let WorkerState { notifier, counters, .. } = &self.state.workers[self.index];
        let driver = match ring {
            Ok(ring) => UringDriver::new(ring, &mut pages, Arc::clone(notifier), Arc::clone(counters)),
            Err(refusal) => Err(refusal),
        };
        match driver {
            Ok(driver) => self.run_ring(driver),
            Err(refusal) if self.state.config.transport == TransportMode::Auto => {
                self.run_epoll(pages, Some(Arc::new(refusal)));
            }
            Err(refusal) => self.report_start(Err(StartError::IoUring(Arc::new(refusal)))),
        }
    }

    /// Runs the worker with io_uring. If the ring fails, continues with epoll, and keeps the connections that
    /// have lost no bytes.
    fn run_ring(&mut self, mut ring: UringDriver) {
        let mut worker = self.start_worker(&mut ring, DriverKind::IoUring, None);
        let Err(cause) = worker.run(&mut ring) else { return };

        let refusal = Arc::new(RingError::explain("io_uring_enter", cause));
        let pages = ring.take_pages();
        // Close the ring before epoll gets the sockets. Otherwise, the ring could still receive some of their
        // bytes.
        let orphans = worker.close_ring(ring);
        let mut epoll = match self.create_epoll(pages) {
            Ok(epoll) => epoll,
            Err(cause) => return self.log_failure(cause),
        };
        let AdoptedConnections { kept, closed } = worker.adopt(orphans, &mut epoll);
        tracing::warn!(
            worker = self.index,
            %refusal,
            kept,
            closed,
            "io_uring failed; connections use epoll now"
        );
        self.state.set_driver(self.index, DriverKind::Epoll, Some(refusal));

        if let Err(cause) = worker.run(&mut epoll) {
            self.log_failure(cause);
        }
    }

    /// Runs the worker with epoll from the start. `refusal` is why io_uring cannot be used, if it was tried.
    fn run_epoll(&mut self, pages: PageSender, refusal: Option<Arc<RingError>>) {
        let mut epoll = match self.create_epoll(pages) {
            Ok(epoll) => epoll,
            Err(cause) => return self.report_start(Err(StartError::Epoll(cause))),
        };
        // The reason is the same for all workers, so log it once.
        if self.index == 0
            && let Some(refusal) = &refusal
        {
            log_refusal(refusal);
        }

        let mut worker = self.start_worker(&mut epoll, DriverKind::Epoll, refusal);
        if let Err(cause) = worker.run(&mut epoll) {
            self.log_failure(cause);
        }
    }

    fn create_epoll(&self, pages: PageSender) -> Result<EpollDriver, Errno> {
        let WorkerState { notifier, counters, .. } = &self.state.workers[self.index];
        EpollDriver::new(notifier, pages, Arc::clone(counters))
    }

    fn start_worker(
        &mut self,
        driver: &mut impl Driver,
        kind: DriverKind,
        refusal: Option<Arc<RingError>>,
    ) -> Worker<A> {
        // The first worker accepts for all.
        let acceptor = (self.index == 0).then(|| ClientAcceptor::new(Arc::clone(&self.state)));
        let mut worker = Worker::new(self.index, Arc::clone(&self.state), Arc::clone(&self.accept), acceptor);
        self.state.set_driver(self.index, kind, refusal);
        worker.start_accepting(driver);
        self.report_start(Ok(()));
        worker
    }

    fn report_start(&mut self, result: Result<(), StartError>) {
        if let Some(started) = self.started.take() {
            // If another worker has failed to start, the reactor does not wait for this message any more.
            let _ = started.send(result);
        }
    }

    fn log_failure(&self, cause: Errno) {
        tracing::error!(worker = self.index, error = %cause, "a worker failed; closing its connections");
    }
}

fn log_refusal(refusal: &RingError) {
    const MESSAGE: &str = "io_uring is not available; connections use epoll";
    match refusal {
        RingError::NoMemory { .. } | RingError::Failed { .. } => tracing::warn!(%refusal, "{MESSAGE}"),
        // The container runtime or the operator has chosen this, or the kernel is older.
        _ => tracing::info!(%refusal, "{MESSAGE}"),
    }
}
