//! Counts a forwarded answer in its caller's share while the client does not read it.
//!
//! The windows are large enough for a distant API server, so one unread answer can hold megabytes. When a
//! caller has used up its share, its connections that read nothing close first. Those that read slowly close
//! only if that is not enough.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_core::access::{Exhausted, Resource, Share, Taken};
use pods_api_process::lock;
use tokio::time::sleep;

use super::transport::Backlog;
use pods_api_kubernetes::network::BlockedSince;

/// What the buffers of HTTP, TLS and the client's socket hold when they are full.
const BUFFER_BYTES: usize = 256 << 10;

/// How often the bytes of a blocked connection are counted.
const INTERVAL: Duration = Duration::from_millis(200);

/// For how many intervals a client that reads slowly can be beyond the share.
const SLOW_INTERVALS: usize = 5;

/// The last forwarded answer of a connection, and the share that pays for it. Only the connection's task
/// locks it.
#[derive(Default)]
pub(super) struct UnreadAnswer(Mutex<Option<(Backlog, Arc<Share>)>>);

impl UnreadAnswer {
    pub(super) fn set(&self, backlog: Backlog, share: Arc<Share>) {
        *lock(&self.0) = Some((backlog, share));
    }

    /// Counts the unread bytes of a forwarded response against the caller's share of memory, while writes to
    /// the client block. `blocked_since` has the time since which the socket has taken no bytes, or `None` if
    /// no write waits.
    ///
    /// Completes when the share is used up and the connection must close: after one interval if the client
    /// reads nothing, and after several if it reads slowly.
    pub(super) async fn until_over_share(&self, mut blocked_since: BlockedSince) -> Exhausted {
        let mut intervals_over_share = 0;
        loop {
            let is_blocked = blocked_since.borrow_and_update().is_some();
            let counted = if is_blocked { self.count() } else { None };
            let Some(taken) = counted else {
                // No write waits, or there is no forwarded response. Wait until the socket's state changes.
                let is_socket_gone = blocked_since.changed().await.is_err();
                if is_socket_gone {
                    return std::future::pending().await;
                }
                continue;
            };
            // The bytes count in the share until `taken` is dropped. The next round measures them again.
            sleep(INTERVAL).await;

            let Some(since) = *blocked_since.borrow() else {
                // The client has caught up.
                intervals_over_share = 0;
                continue;
            };
            let reads_nothing = since.elapsed() >= INTERVAL;
            // The check fails if the share is exceeded.
            match taken.check() {
                Ok(()) => intervals_over_share = 0,
                Err(limit) if reads_nothing || intervals_over_share >= SLOW_INTERVALS => return limit,
                Err(_) => intervals_over_share += 1,
            }
        }
    }

    /// Takes the unread bytes from the share, until the result is dropped. `None` if there is no answer.
    fn count(&self) -> Option<Taken> {
        let (Backlog(bytes), share) = lock(&self.0).clone()?;
        let mut taken = share.take_none(Resource::Bytes);
        taken.set(BUFFER_BYTES + bytes());
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_answers_end_until_the_rest_fits_into_the_share() {
        let share = Share::alone();
        let connect = || {
            let (answer, (socket, blocked_since)) =
                (UnreadAnswer::default(), watch::channel(Some(Instant::now())));
            answer.set(Backlog(Arc::new(|| 10 << 20)), share.clone());
            (socket, tokio::spawn(async move { answer.until_over_share(blocked_since).await }))
        };
        let (slow, stalled) = (connect(), [(); 20].map(|()| connect()));
        for _ in 0..100 {
            sleep(INTERVAL / 3).await;
            slow.0.send_replace(Some(Instant::now()));
        }
        assert!(!slow.1.is_finished());
        assert_eq!(
            stalled.iter().filter(|(_, task)| !task.is_finished()).count(),
            5,
            "six answers fit into 64 MiB"
        );
    }
}
