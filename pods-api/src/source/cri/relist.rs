//! Decides whether a runtime without events must be relisted. No I/O and no clock.
//!
//! The kernel reports each new cgroup and each exit. So while it watches all running containers and the node is quiet, a
//! relist would find nothing. What the kernel cannot report follows some news, or concerns a container that is yet to
//! start: a start error can come before the container has a cgroup.

use std::time::{Duration, Instant};

use crate::pod::status::awaits_start;
use crate::pod::{Revision, Snapshot};

/// How long relists continue after the last news. The runtime shows a change some time after the kernel.
const QUIET_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Relist {
    /// The longest time without a relist. It finds removed containers, and reports that the kernel has lost silently.
    max_pause: Duration,
    last_relist: Instant,
    /// The revision of the served pods, and the number of hints.
    news: Option<(Revision, u64)>,
    news_at: Instant,
    /// Whether a pod of that revision has a container that is yet to start. `None` until it matters.
    awaits_start: Option<bool>,
    /// Whether the last relist that was due has been skipped.
    is_pausing: bool,
}

impl Relist {
    pub(super) fn new(max_pause: Duration, now: Instant) -> Self {
        Self { max_pause, last_relist: now, news: None, news_at: now, awaits_start: None, is_pausing: false }
    }

    /// Returns whether the relist that is due now can be skipped. `hints` counts all hints so far, also dropped ones.
    /// `is_watched` says whether the kernel watches all running containers, and is asked once for each pause.
    pub(super) fn can_skip(
        &mut self,
        served: &Snapshot,
        hints: u64,
        is_watched: impl FnOnce() -> bool,
        now: Instant,
    ) -> bool {
        let news = Some((served.revision(), hints));
        if news != self.news {
            self.news = news;
            self.news_at = now;
            self.awaits_start = None;
        }

        self.is_pausing = self.may_pause(served, is_watched, now);
        if !self.is_pausing {
            self.last_relist = now;
        }
        self.is_pausing
    }

    /// Whether a pause of the relists may begin or continue. The cheap checks come first.
    fn may_pause(&mut self, served: &Snapshot, is_watched: impl FnOnce() -> bool, now: Instant) -> bool {
        let has_recent_news = now < self.news_at + QUIET_TIME;
        if has_recent_news {
            return false;
        }
        let is_pause_too_long = now >= self.last_relist + self.max_pause;
        if is_pause_too_long {
            return false;
        }
        let find_pending_start = || served.iter().any(|pod| awaits_start(pod.pod_bytes()));
        let has_pending_start = *self.awaits_start.get_or_insert_with(find_pending_start);
        if has_pending_start {
            return false;
        }
        // The kernel is asked only when a pause begins.
        self.is_pausing || is_watched()
    }
}
