//! Counts answered requests, by kind and HTTP status, and records their durations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use pods_api_core::service::CallKind;
use pods_api_process::histogram::{DurationHistogram, RecordedDurations};
use pods_api_process::lock;
use tokio::time::Instant;

/// A kind of request. Its text is the value of the label `request`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    /// A list of pods, namespaces or Nodes.
    List,
    /// One such object.
    Get,
    /// A watch of them.
    Watch,
    /// The kubelet's `/pods`.
    KubeletPods,
    /// `/lookup`.
    Lookup,
    /// Everything else: discovery, health, and requests that this server does not serve.
    Other,
}

impl RequestKind {
    const ALL: [Self; 6] = [Self::List, Self::Get, Self::Watch, Self::KubeletPods, Self::Lookup, Self::Other];

    /// The label's value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Get => "get",
            Self::Watch => "watch",
            Self::KubeletPods => "kubelet_pods",
            Self::Lookup => "lookup",
            Self::Other => "other",
        }
    }

    pub(crate) fn call_kind(self) -> CallKind {
        match self {
            Self::List | Self::KubeletPods => CallKind::List,
            Self::Get => CallKind::Get,
            Self::Watch => CallKind::Watch,
            Self::Lookup => CallKind::Lookup,
            Self::Other => CallKind::Other,
        }
    }
}

/// The number of answered requests. A watch that expires counts again, with the code 410.
#[derive(Debug, Default)]
pub struct KubernetesRequestCounters {
    /// Locked by the http thread for each request, and by a scrape.
    answered: Mutex<BTreeMap<(RequestKind, u16), u64>>,
    /// The thread that ends a list counts, and a scrape reads. No other memory depends on it.
    broken_lists: AtomicU64,
    durations: [DurationHistogram; RequestKind::ALL.len()],
    /// The time until the API server begins to answer. The rest, such as a log, may never end.
    pub forwarded_durations: DurationHistogram,
}

impl KubernetesRequestCounters {
    pub fn count(&self, kind: RequestKind, code: u16) {
        *lock(&self.answered).entry((kind, code)).or_default() += 1;
    }

    pub(crate) fn count_broken_list(&self) {
        self.broken_lists.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of lists that the server has ended before their last pod.
    pub fn broken_lists(&self) -> u64 {
        self.broken_lists.load(Ordering::Relaxed)
    }

    /// Records the duration of a request that this server has answered now, unless it is a watch.
    pub fn record_duration(&self, kind: RequestKind, received_at: Instant) {
        if kind != RequestKind::Watch {
            self.durations[kind as usize].record(received_at.elapsed());
        }
    }

    /// The name and the durations of each kind of request.
    pub fn durations(&self) -> impl Iterator<Item = (&'static str, RecordedDurations)> {
        let own = RequestKind::ALL.map(|kind| (kind.as_str(), self.durations[kind as usize].read()));
        own.into_iter().chain([("forwarded", self.forwarded_durations.read())])
    }

    /// Every combination that has occurred, with its number of requests.
    #[must_use]
    pub fn answered(&self) -> BTreeMap<(RequestKind, u16), u64> {
        lock(&self.answered).clone()
    }
}

/// Records the duration of a request when it is dropped.
pub(crate) struct RequestTimer {
    pub(crate) requests: Arc<KubernetesRequestCounters>,
    pub(crate) kind: RequestKind,
    pub(crate) received_at: Instant,
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        self.requests.record_duration(self.kind, self.received_at);
    }
}
