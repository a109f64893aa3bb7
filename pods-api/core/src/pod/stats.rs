//! The store's counters, for metrics. The store's thread writes them, and any thread reads them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use pods_api_process::histogram::DurationHistogram;

use super::change::ChangeKind;
use super::newer_fields::NewerFields;
use super::outage::ProbeOutcome;
use super::undecodable::Undecodable;

/// The upper bounds of the buckets of [`PublishHistogram`], in seconds. One more bucket has no upper bound.
pub const PUBLISH_SECONDS: [f64; 8] = [0.000_01, 0.000_05, 0.000_1, 0.000_5, 0.001, 0.005, 0.025, 0.1];

/// Counters of the store. Relaxed, because they are independent.
#[derive(Debug, Default)]
pub struct StoreStats {
    events: [AtomicU64; 3],
    probes: [AtomicU64; ProbeOutcome::ALL.len()],
    /// The pods that the store has rejected.
    pub rejected: Undecodable,
    /// The pods that these two sources have skipped. Their threads record them.
    pub undecodable_api_pods: Arc<Undecodable>,
    pub undecodable_kubelet_pods: Arc<Undecodable>,
    pub newer_fields: NewerFields,
    /// The time from the exit of a container to the first event that shows it.
    pub exit_delays: DurationHistogram,
    is_runtime_confirmed: AtomicBool,
    is_manifest_path_unused: AtomicBool,
    publish_buckets: [AtomicU64; PUBLISH_SECONDS.len() + 1],
    publish_nanoseconds: AtomicU64,
}

/// Publications by their duration.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PublishHistogram {
    /// The number of publications in each bucket of [`PUBLISH_SECONDS`] alone. The last bucket has the longer
    /// ones.
    pub buckets: [u64; PUBLISH_SECONDS.len() + 1],
    /// The sum of all durations.
    pub sum: Duration,
}

impl StoreStats {
    /// The events of one kind since the start.
    pub fn events(&self, kind: ChangeKind) -> u64 {
        self.events[kind as usize].load(Ordering::Relaxed)
    }

    /// The pods of sources that were rejected because they cannot be decoded.
    pub fn rejected(&self) -> u64 {
        self.rejected.total()
    }

    /// Whether the container runtime has had one of the served pods. If not, it may not be the kubelet's
    /// runtime.
    pub fn is_runtime_confirmed(&self) -> bool {
        self.is_runtime_confirmed.load(Ordering::Relaxed)
    }

    /// Whether the kubelet's configuration names no path for manifests, and nothing shows that the kubelet has
    /// a pod from the usual one.
    pub fn is_manifest_path_unused(&self) -> bool {
        self.is_manifest_path_unused.load(Ordering::Relaxed)
    }

    /// The durations of publications, from the first update of a batch until all watches are notified.
    pub fn publish_histogram(&self) -> PublishHistogram {
        PublishHistogram {
            buckets: std::array::from_fn(|index| self.publish_buckets[index].load(Ordering::Relaxed)),
            sum: Duration::from_nanos(self.publish_nanoseconds.load(Ordering::Relaxed)),
        }
    }

    /// The runs of this server's own probes that had this outcome.
    pub fn probes(&self, outcome: ProbeOutcome) -> u64 {
        self.probes[outcome as usize].load(Ordering::Relaxed)
    }

    pub(super) fn count_probe(&self, outcome: ProbeOutcome) {
        self.probes[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_event(&self, kind: ChangeKind) {
        self.events[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn confirm_runtime(&self) {
        self.is_runtime_confirmed.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_manifest_path_unused(&self, is_unused: bool) {
        self.is_manifest_path_unused.store(is_unused, Ordering::Relaxed);
    }

    pub(super) fn count_publication(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let bucket =
            PUBLISH_SECONDS.iter().position(|bound| seconds <= *bound).unwrap_or(PUBLISH_SECONDS.len());
        self.publish_buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.publish_nanoseconds.fetch_add(nanoseconds, Ordering::Relaxed);
    }
}
