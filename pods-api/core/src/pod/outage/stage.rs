//! When an outage begins and ends.

use std::time::{Duration, Instant};

use crate::pod::merge::CATCH_UP_TIME;

/// A shorter interruption, such as a failover between API servers, starts no probes.
const MIN_OUTAGE: Duration = Duration::from_secs(5);
/// How long the kubelet may take after an outage to connect again, and to report all pods.
const MAX_RECOVERY: Duration = Duration::from_secs(120);

/// The stages in their usual order. Some have the time at which they began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OutageStage {
    /// A source brings the kubelet's reports.
    #[default]
    Healthy,
    /// No reports arrive, but the interruption can still be a short one.
    Interrupted(Instant),
    /// This server probes all pods. If the kubelet is cut off, the outage begins with this stage.
    Active,
    /// A watch is open again, and replays old reports. That one of them agrees with the probes proves
    /// nothing.
    CatchingUp(Instant),
    /// The probes of each pod continue until the kubelet's report agrees with them.
    Recovering(Instant),
}

impl OutageStage {
    /// Returns the stage that holds now. `has_reports` is whether a source brings the kubelet's reports.
    pub(super) fn next(self, has_reports: bool, now: Instant) -> Self {
        let is_over = self.end().is_some_and(|end| end <= now);
        match (self, has_reports) {
            (Self::Healthy | Self::Recovering(_), false) => Self::Interrupted(now),
            (Self::Interrupted(_), false) if is_over => Self::Active,
            (Self::CatchingUp(_), false) => Self::Active,
            (Self::Interrupted(_), true) => Self::Recovering(now),
            (Self::Active, true) => Self::CatchingUp(now),
            (Self::CatchingUp(since), true) if is_over => Self::Recovering(since),
            (Self::Recovering(_), true) if is_over => Self::Healthy,
            _ => self,
        }
    }

    /// When the stage ends, unless a connection changes first.
    pub(super) fn end(self) -> Option<Instant> {
        match self {
            Self::Healthy | Self::Active => None,
            Self::Interrupted(since) => Some(since + MIN_OUTAGE),
            Self::CatchingUp(since) => Some(since + CATCH_UP_TIME),
            Self::Recovering(since) => Some(since + MAX_RECOVERY),
        }
    }

    pub fn probes_all_pods(self) -> bool {
        matches!(self, Self::Active | Self::CatchingUp(_))
    }
}
