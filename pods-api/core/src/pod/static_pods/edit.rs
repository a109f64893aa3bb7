//! The time since a manifest was edited.
//!
//! Right after an edit, the pod that the kubelet still shows is the old version. But that is a guess: the
//! kubelet may have read the edit first, or may see no difference in it. A pod that outlasts the edit is the
//! manifest's pod.

use std::time::{Duration, Instant};

use pods_api_wire::PodView;

use crate::pod::live::grace_period_seconds;
use crate::pod::update::SourcePod;

/// The kubelet has read an edit after this time. If it misses the event, its next scan follows within 20 s.
const MAX_KUBELET_LAG: Duration = Duration::from_secs(25);
/// How much longer than its grace period a pod may take to stop.
const STOP_MARGIN: Duration = Duration::from_secs(5);
/// Longer grace periods count as this one, so that adding them to a time cannot overflow.
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// What the kubelet must have done since an edit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EditAge {
    #[default]
    New,
    /// It has read the edit, so it no longer lists an older version.
    Read,
    /// It has also stopped the older version.
    Applied,
}

/// When an edit reaches each [`EditAge`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Edit {
    /// `None` once that time has passed.
    read_at: Option<Instant>,
    pub(super) applied_at: Instant,
}

impl Edit {
    /// `grace_period` is the longest one of the versions that may still run.
    pub(super) fn new(now: Instant, grace_period: Duration) -> Self {
        let read_at = now + MAX_KUBELET_LAG;
        Self { read_at: Some(read_at), applied_at: read_at + grace_period + STOP_MARGIN }
    }

    /// When the edit reaches its next age.
    pub(super) fn next_due(&self) -> Instant {
        self.read_at.unwrap_or(self.applied_at)
    }

    /// Returns the age that the edit has reached since the last call.
    pub(super) fn advance(&mut self, now: Instant) -> Option<EditAge> {
        if self.applied_at <= now {
            return Some(EditAge::Applied);
        }
        if self.read_at.is_some_and(|at| at <= now) {
            self.read_at = None;
            return Some(EditAge::Read);
        }
        None
    }
}

/// How long the containers of a pod may take to stop.
pub(super) fn grace_period(pod: &SourcePod) -> Duration {
    let seconds = grace_period_seconds(&PodView::parse(&pod.pod).unwrap_or_default());
    Duration::from_secs(seconds.unsigned_abs()).min(MAX_GRACE_PERIOD)
}
