//! Decides whether a runtime without events must be relisted. No I/O and no clock.
//!
//! The kernel reports each new cgroup and each exit. So while it watches all running containers and the node
//! is quiet, a relist would find nothing. What the kernel cannot report follows some news, or concerns a
//! container that is yet to start: a start error can come before the container has a cgroup.
//!
//! A node is quiet if no pod has changed for ten seconds, and no container is waiting to start.

use std::time::{Duration, Instant};

use pods_api_core::pod::status::awaits_start;
use pods_api_core::pod::{Revision, Snapshot};

/// How long relists continue after the last news. The runtime shows a change some time after the kernel.
const QUIET_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Relist {
    /// The longest time without a relist. It finds removed containers, and reports that the kernel has lost
    /// silently.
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

    /// Returns whether the periodic list of the runtime that is due now can be skipped, because the node is
    /// quiet and the kernel would report any change. If not, assumes that the caller lists now.
    ///
    /// `served` has the pods that clients see. `hints` is the number of all hints so far, such as the
    /// kernel's reports of new cgroups, including dropped ones. `is_watched` says whether the kernel watches
    /// all running containers. It is asked only before the first of a series of skipped lists.
    pub(super) fn can_skip(
        &mut self,
        served: &Snapshot,
        hints: u64,
        is_watched: impl FnOnce() -> bool,
        now: Instant,
    ) -> bool {
        // If a pod has changed or a hint has arrived since the last call, the quiet time begins again.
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

    /// Whether the periodic lists of the runtime may pause, or continue to pause. `is_watched` says whether
    /// the kernel watches all running containers. The cheap checks come first.
    fn may_pause(&mut self, served: &Snapshot, is_watched: impl FnOnce() -> bool, now: Instant) -> bool {
        // After a pod has changed or a hint has arrived, the runtime needs some time to show the change.
        let has_recent_news = now < self.news_at + QUIET_TIME;
        if has_recent_news {
            return false;
        }

        // Only a list finds removed containers, and changes whose events the kernel has silently lost.
        let is_pause_too_long = now >= self.last_relist + self.max_pause;
        if is_pause_too_long {
            return false;
        }

        // A container can fail to start before it has a cgroup, and the kernel cannot report that. The result
        // of this search is cached until the next change or hint.
        let find_pending_start = || served.iter().any(|pod| awaits_start(pod.pod_bytes()));
        let has_pending_start = *self.awaits_start.get_or_insert_with(find_pending_start);
        if has_pending_start {
            return false;
        }

        // The kernel is asked only when a pause begins.
        self.is_pausing || is_watched()
    }
}
