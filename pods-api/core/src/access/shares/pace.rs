//! Sets the pace at which a thread with one task for each connection works for a caller.
//!
//! A caller can have hundreds of connections, each with many requests. Two rules keep it from crowding out the
//! others:
//!
//! - **It works in turns.** When its turn is over, its tasks queue, and the next turn begins after the runtime
//!   has polled the sockets and run the other tasks. A caller that is alone hardly notices that, because a new
//!   turn also begins whenever the thread has been idle.
//! - **It gets the next part of an answer when there is room for it.** Each part counts in its share until the
//!   socket has taken it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_process::lock;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::{Resource, Share, Taken};

/// For how long a caller can begin further work. Changing turns costs a system call and some microseconds.
const TURN: Duration = Duration::from_millis(1);

/// A task that is no longer polled keeps its place in the queue. After this time, the others pass it.
const MAX_QUEUE_WAIT: Duration = Duration::from_secs(5);

/// How often a waiting answer looks for room. Only the caller's own parts notify it, but other callers and
/// gRPC return bytes, too.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// Counts how often a thread has had nothing to do. Only that thread uses it.
#[derive(Debug, Clone, Default)]
pub struct IdleCount(Arc<AtomicU64>);

/// A part of an answer that the socket has not taken yet. Dropping it returns its bytes to the share.
#[derive(Debug)]
pub struct UnreadPart(Taken);

/// The state of one caller. Only the thread `http` uses it, so all accesses are relaxed.
#[derive(Debug, Default)]
pub(super) struct Pace {
    turn: Mutex<Option<Turn>>,
    /// The tasks that wait for a turn, in the order of their arrival.
    queue: tokio::sync::Mutex<()>,
    unread_parts: AtomicUsize,
    part_is_read: Notify,
}

#[derive(Debug, Clone, Copy)]
struct Turn {
    /// The [`IdleCount`] at its start.
    idle_count: u64,
    end: Instant,
}

impl IdleCount {
    /// Call this before the thread sleeps.
    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Turn {
    fn begin(idle: &IdleCount) -> Self {
        Self { idle_count: idle.get(), end: Instant::now() + TURN }
    }
}

impl Share {
    /// Whether the thread may work for the caller now. Begins a turn if it has been idle since the last one.
    pub fn has_turn(&self, idle: &IdleCount) -> bool {
        let mut turn = lock(&self.pace.turn);
        match *turn {
            Some(Turn { idle_count, end }) if idle_count == idle.get() => Instant::now() < end,
            _ => {
                *turn = Some(Turn::begin(idle));
                true
            }
        }
    }

    /// Waits until the thread may work for the caller.
    pub async fn until_turn(&self, idle: &IdleCount) {
        let _first_in_queue = timeout(MAX_QUEUE_WAIT, self.pace.queue.lock()).await;
        if !self.has_turn(idle) {
            tokio::task::yield_now().await;
            *lock(&self.pace.turn) = Some(Turn::begin(idle));
        }
    }

    /// Whether another part of an answer may be made.
    ///
    /// A caller without an unread part always gets one. So a client that reads keeps its watches while other
    /// callers have used up the limit for all.
    pub fn has_room_for_part(&self) -> bool {
        self.pace.unread_parts.load(Ordering::Relaxed) == 0 || self.reached_limit(Resource::Bytes).is_none()
    }

    /// Waits until [`Share::has_room_for_part`]. The server closes a connection whose client reads nothing for a
    /// while, so that ends this wait at the latest.
    pub async fn until_room_for_part(&self) {
        loop {
            let part_is_read = self.pace.part_is_read.notified();
            if self.has_room_for_part() {
                return;
            }
            let _ = timeout(ROOM_INTERVAL, part_is_read).await;
        }
    }

    /// Counts a part of an answer. `resource` is one of the two for bytes.
    pub fn count_part(self: &Arc<Self>, resource: Resource, bytes: usize) -> UnreadPart {
        let mut taken = self.take_none(resource);
        taken.set(bytes);
        self.pace.unread_parts.fetch_add(1, Ordering::Relaxed);
        UnreadPart(taken)
    }
}

impl Drop for UnreadPart {
    fn drop(&mut self) {
        self.0.set(0);
        let pace = &self.0.share.pace;
        pace.unread_parts.fetch_sub(1, Ordering::Relaxed);
        pace.part_is_read.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::access::{PeerKey, RateConfig, ResourceLimits, Shares};

    #[tokio::test(start_paused = true)]
    async fn turn_ends_after_its_time_and_begins_again_after_a_wait_or_a_sleep_of_the_thread() {
        let (share, idle) = (Share::alone(), IdleCount::default());
        assert!(share.has_turn(&idle));
        tokio::time::advance(TURN).await;
        assert!(!share.has_turn(&idle));
        assert!(share.until_turn(&idle).now_or_never().is_none(), "the other tasks come first");
        share.until_turn(&idle).await;
        assert!(share.has_turn(&idle));

        tokio::time::advance(TURN).await;
        idle.increment();
        assert!(share.has_turn(&idle));
    }

    #[tokio::test(start_paused = true)]
    async fn task_that_is_no_longer_polled_does_not_block_its_caller() {
        let (share, idle) = (Share::alone(), IdleCount::default());
        assert!(share.has_turn(&idle));
        tokio::time::advance(TURN).await;
        let mut abandoned = Box::pin(share.until_turn(&idle));
        assert!(abandoned.as_mut().now_or_never().is_none());

        timeout(2 * MAX_QUEUE_WAIT, share.until_turn(&idle)).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn caller_that_reads_gets_one_part_at_a_time_while_others_have_used_up_the_limit() {
        let limits = ResourceLimits { bytes: 1000, ..ResourceLimits::default() };
        let shares = Shares::new(limits, RateConfig::default());
        let of = |uid| shares.of(&PeerKey::User(uid));
        let unread = [1, 2, 3, 4].map(|uid| of(uid).count_part(Resource::Bytes, 250));
        assert!(!of(1).has_room_for_part());

        let reader = of(5);
        assert!(reader.has_room_for_part());
        let part = reader.count_part(Resource::Bytes, 1);
        let mut room = Box::pin(reader.until_room_for_part());
        assert!(room.as_mut().now_or_never().is_none());
        drop(part);
        assert!(room.now_or_never().is_some());

        // The wait also ends when the others return their bytes.
        let _part = reader.count_part(Resource::Bytes, 1);
        let mut room = Box::pin(reader.until_room_for_part());
        assert!(room.as_mut().now_or_never().is_none());
        drop(unread);
        timeout(2 * ROOM_INTERVAL, room).await.unwrap();
    }
}
