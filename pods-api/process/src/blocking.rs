//! Runs blocking calls on threads that exist from the start.
//!
//! tokio starts a thread for such a call, and panics if the node has no free PID. Each kind of call has
//! threads of its own here, so a stalled disk delays no DNS lookup. A call that finds them all busy waits in
//! its task. A caller that has a deadline uses [`Blocking::run_within`].

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crossbeam::channel::{self, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::supervisor::spawn_thread;

type Call = Box<dyn FnOnce() + Send>;

/// The threads of each kind, by its number.
static POOLS: [OnceLock<Pool>; 4] = [const { OnceLock::new() }; 4];

/// A kind of blocking call.
#[derive(Debug, Clone, Copy)]
pub enum Blocking {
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
    /// One for each thread. A caller takes it, and the thread returns it.
    permits: Arc<Semaphore>,
}

impl Blocking {
    /// Starts the threads of this kind, unless they have been started before.
    pub fn start(self) -> io::Result<()> {
        let (name, threads) = match self {
            Self::Disk => ("disk", 1),
            Self::Credentials => ("credentials", 1),
            Self::Dns => ("dns", 2),
            Self::Other => ("blocking", 3),
        };
        let (calls, queue) = channel::unbounded::<Call>();
        let pool = Pool { calls, permits: Semaphore::new(threads).into() };
        let was_started = POOLS[self as usize].set(pool).is_err();
        if was_started {
            return Ok(());
        }

        for queue in std::iter::repeat_n(queue, threads) {
            spawn_thread(name, move || {
                for call in queue {
                    call();
                }
            })?;
        }
        Ok(())
    }

    /// Runs a call, and returns its result. If the call panics, this never returns, and the supervisor ends
    /// the process.
    pub async fn run<T: Send + 'static>(self, call: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.free_thread().await;
        self.run_on(permit, call).await
    }

    /// As [`Blocking::run`], but returns `None` after `limit`, or if no thread becomes free in the first half
    /// of it.
    ///
    /// If calls arrive faster than they end, each would otherwise start just before its deadline. The threads
    /// would be busy all the time, and no caller would get a result.
    pub async fn run_within<T: Send + 'static>(
        self,
        limit: Duration,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        queue_and_run(limit, self.free_thread(), |permit| self.run_on(permit, call)).await
    }

    /// Waits for a free thread, and reserves it. Returns `None` if this kind has no threads.
    async fn free_thread(self) -> Option<OwnedSemaphorePermit> {
        let pool = POOLS[self as usize].get()?;
        let permit = pool.permits.clone().acquire_owned().await;
        Some(permit.expect("nothing closes the semaphore"))
    }

    /// Runs a call on the thread that [`Blocking::free_thread`] has reserved, or on a new one if this kind
    /// has no threads. The reservation lasts until the call ends, even if the caller no longer waits.
    async fn run_on<T: Send + 'static>(
        self,
        thread: Option<OwnedSemaphorePermit>,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let Some(permit) = thread else { return run_on_new_thread(call).await };
        let (sender, result) = oneshot::channel();
        self.submit(move || {
            // The caller may have timed out.
            let _ = sender.send(call());
            drop(permit);
        });
        match result.await {
            Ok(result) => result,
            // The call has panicked, and the supervisor ends the process.
            Err(_) => std::future::pending().await,
        }
    }

    /// Queues a call, and does not wait. The caller must not queue another one before this one has begun.
    /// Without threads, runs it at once.
    pub fn submit(self, call: impl FnOnce() + Send + 'static) {
        match POOLS[self as usize].get() {
            Some(pool) => {
                // This fails only if all threads have panicked.
                let _ = pool.calls.send(Box::new(call));
            }
            None => call(),
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "commands and tests start no threads in advance")]
async fn run_on_new_thread<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(call).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => std::future::pending().await,
    }
}

/// Waits for `queue` for half of `limit`, and then for `run` for the rest.
async fn queue_and_run<P, F: Future>(
    limit: Duration,
    queue: impl Future<Output = P>,
    run: impl FnOnce(P) -> F,
) -> Option<F::Output> {
    let deadline = Instant::now() + limit;
    let permit = timeout(limit / 2, queue).await.ok()?;
    timeout_at(deadline, run(permit)).await.ok()
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn overloaded_thread_keeps_delivering_results() {
        let thread = Arc::new(Semaphore::new(1));
        // As on a thread, a call goes on if its caller leaves.
        let slow_call = |permit| {
            tokio::spawn(async move {
                sleep(2 * SECOND).await;
                drop(permit);
            })
        };
        let call_at = async |second| {
            sleep(second * SECOND).await;
            queue_and_run(10 * SECOND, thread.clone().acquire_owned(), slow_call).await
        };
        let results = join_all((0..100).map(call_at)).await;
        let late_successes = results[60..].iter().flatten().count();
        assert!(late_successes >= 20, "{late_successes} of the last 40 calls");
    }
}
