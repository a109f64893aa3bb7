//! Runs blocking calls on threads that exist from the start.
//!
//! tokio starts a thread for such a call, and panics if the node has no free PID. Each kind of call has threads of its own here, so a
//! stalled disk delays no DNS lookup. A call that finds them all busy waits in its task, where a timeout can cancel it.

use std::io;
use std::sync::{Arc, OnceLock};

use crossbeam::channel::{self, Sender};
use tokio::sync::{Semaphore, oneshot};

use super::supervisor::spawn_thread;

type Call = Box<dyn FnOnce() + Send>;

/// The threads of each kind, by its number.
static POOLS: [OnceLock<Pool>; 4] = [const { OnceLock::new() }; 4];

/// A kind of blocking call.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Blocking {
    /// The state directory, and the files for clients. There is one thread, so calls run in their order.
    Disk,
    /// The files of the credentials, and their plugin.
    Credentials,
    Dns,
    /// Termination messages, and the end of the process.
    Other,
}

struct Pool {
    /// Has a call for each permit, and one of each caller of [`Blocking::submit`]. The threads receive them.
    calls: Sender<Call>,
    /// One for each thread. [`Blocking::run`] takes it, and the thread returns it.
    permits: Arc<Semaphore>,
}

impl Blocking {
    /// Starts the threads of this kind.
    pub(crate) fn start(self) -> io::Result<()> {
        let (name, threads) = match self {
            Self::Disk => ("disk", 1),
            Self::Credentials => ("credentials", 1),
            Self::Dns => ("dns", 2),
            Self::Other => ("blocking", 3),
        };
        let (calls, queue) = channel::unbounded::<Call>();
        if POOLS[self as usize].set(Pool { calls, permits: Semaphore::new(threads).into() }).is_err() {
            return Ok(());
        }
        std::iter::repeat_n(queue, threads)
            .try_for_each(|queue| spawn_thread(name, move || queue.iter().for_each(|call| call())).map(drop))
    }

    /// Runs a call, and returns its result. If the call panics, this never returns, and the supervisor ends the process.
    pub(crate) async fn run<T: Send + 'static>(self, call: impl FnOnce() -> T + Send + 'static) -> T {
        let Some(pool) = POOLS[self as usize].get() else {
            #[allow(clippy::disallowed_methods, reason = "commands and tests start no threads in advance")]
            return match tokio::task::spawn_blocking(call).await {
                Ok(result) => result,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => std::future::pending().await,
            };
        };
        let (permit, (sender, result)) = (pool.permits.clone().acquire_owned().await, oneshot::channel());
        self.submit(move || drop((sender.send(call()), permit)));
        match result.await {
            Ok(result) => result,
            Err(_) => std::future::pending().await,
        }
    }

    /// Queues a call, and does not wait. The caller must not queue another one before this one has begun. Without threads, runs it
    /// at once.
    pub(crate) fn submit(self, call: impl FnOnce() + Send + 'static) {
        match POOLS[self as usize].get() {
            // This fails only if all threads have panicked.
            Some(pool) => drop(pool.calls.send(Box::new(call))),
            None => call(),
        }
    }
}
