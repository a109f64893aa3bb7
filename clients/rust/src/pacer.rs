//! Spaces the calls of a client after the server's rate limit has rejected one. Otherwise, all tasks would
//! try again at the same moment, and all but one would be rejected again.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tonic_types::StatusExt as _;

use crate::Error;

/// Calls are no longer paced when they have fallen this far behind the server's rate.
const SLACK: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// One task holds it while it waits for the next turn. The others wait for it in order.
    line: tokio::sync::Mutex<()>,
    /// `None` while calls are not paced.
    pace: Mutex<Option<Pace>>,
}

#[derive(Debug)]
struct Pace {
    next: Instant,
    /// The longest delay that the server has asked for, which is about the time between two calls that it
    /// allows.
    interval: Duration,
}

impl Pacer {
    /// Makes a call at its turn, and repeats it while the rate limit rejects it.
    pub(crate) async fn run<T, F>(&self, call: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        loop {
            let line = self.line.lock().await;
            while let Some(turn) = self.take_turn() {
                sleep_until(turn).await;
            }
            drop(line);
            let result = call().await;
            let Err(Error::Call(status)) = &result else { return result };
            let Some(delay) = status.get_details_retry_info().and_then(|info| info.retry_delay) else {
                return result;
            };
            let mut pace = self.pace();
            let interval = pace.as_ref().map_or(delay, |pace| pace.interval.max(delay));
            *pace = Some(Pace { next: Instant::now() + delay, interval });
        }
    }

    /// Takes the next turn if it has come. Otherwise, returns its time.
    fn take_turn(&self) -> Option<Instant> {
        let mut pace = self.pace();
        let now = Instant::now();
        pace.take_if(|pace| pace.next + SLACK < now);
        let pace = pace.as_mut()?;
        if now < pace.next {
            return Some(pace.next);
        }
        pace.next += pace.interval;
        None
    }

    fn pace(&self) -> MutexGuard<'_, Option<Pace>> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::JoinSet;
    use tonic::{Code, Status};
    use tonic_types::ErrorDetails;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tasks_take_turns_at_the_rate_limit() {
        const INTERVAL: Duration = Duration::from_millis(50);
        let (pacer, start) = (Arc::new(Pacer::default()), Instant::now());
        let (server, mut tasks) = (Arc::new(Mutex::new((start, 0))), JoinSet::new());
        for _ in 0..400 {
            let (pacer, server) = (pacer.clone(), server.clone());
            let call = move || {
                let (next, rejected) = &mut *server.lock().unwrap();
                if *next <= Instant::now() {
                    *next = Instant::now() + INTERVAL;
                    return std::future::ready(Ok(()));
                }
                *rejected += 1;
                let details = ErrorDetails::with_retry_info(Some(*next - Instant::now()));
                std::future::ready(Err(Error::Call(Status::with_error_details(
                    Code::ResourceExhausted,
                    "",
                    details,
                ))))
            };
            tasks.spawn(async move {
                for _ in 0..4 {
                    pacer.run(&call).await.unwrap();
                }
            });
        }
        tasks.join_all().await;
        assert!(server.lock().unwrap().1 <= 400 && start.elapsed() <= 1600 * INTERVAL);
    }
}
