//! Counts the calls that have ended, by service, method and status, and records their durations.
//!
//! The workers write to a fixed table of atomics, which a scrape reads. Counting a call is one relaxed
//! addition.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use pods_api_process::histogram::{DurationHistogram, RecordedDurations};
use tonic::Code;

use super::status::GO_CODE_NAMES;
use crate::service::CallKind;

/// A gRPC service for pods. Its text is the value of the label `server_api_version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Api {
    /// `/v1alpha1.Pods/`, which the kubelet serves.
    V1alpha1,
    /// `/Pods/`, which kubernetes.io documents.
    Documented,
    /// The services of the package `podsapi.v1`, which only this server has.
    Node,
}

/// A method of these services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Method {
    /// ListPods.
    List,
    /// GetPod.
    Get,
    /// WatchPods.
    Watch,
    /// podsapi.v1.Containers Watch.
    WatchContainers,
    /// podsapi.v1.Metadata Watch.
    WatchMetadata,
    /// podsapi.v1 Lookup.
    Lookup,
    /// podsapi.v1 WhoAmI.
    WhoAmI,
    /// podsapi.v1 Watchers.
    Watchers,
    /// podsapi.v1 Status.
    Status,
}

impl Api {
    /// Every service.
    pub const ALL: [Self; 3] = [Self::V1alpha1, Self::Documented, Self::Node];

    /// The label's value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V1alpha1 => "v1alpha1",
            Self::Documented => "documented",
            Self::Node => "podsapi.v1",
        }
    }
}

impl Method {
    /// Every method.
    pub const ALL: [Self; 9] = [
        Self::List,
        Self::Get,
        Self::Watch,
        Self::WatchContainers,
        Self::WatchMetadata,
        Self::Lookup,
        Self::WhoAmI,
        Self::Watchers,
        Self::Status,
    ];

    /// The method of podsapi.v1.Node with this name.
    pub(super) fn of_node(name: &[u8]) -> Option<Self> {
        [Self::Lookup, Self::WhoAmI, Self::Watchers, Self::Status]
            .into_iter()
            .find(|method| method.as_str().as_bytes() == name)
    }

    pub(super) fn is_watch(self) -> bool {
        matches!(self, Self::Watch | Self::WatchContainers | Self::WatchMetadata)
    }

    pub(super) fn call_kind(self) -> CallKind {
        match self {
            Self::List => CallKind::List,
            Self::Get => CallKind::Get,
            Self::Watch | Self::WatchContainers => CallKind::Watch,
            Self::WatchMetadata => CallKind::WatchMetadata,
            Self::Lookup => CallKind::Lookup,
            Self::WhoAmI => CallKind::Other,
            Self::Watchers => CallKind::Watchers,
            Self::Status => CallKind::Status,
        }
    }

    /// The name of the method.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "ListPods",
            Self::Get => "GetPod",
            Self::Watch => "WatchPods",
            Self::WatchContainers => "WatchContainers",
            Self::WatchMetadata => "WatchMetadata",
            Self::Lookup => "Lookup",
            Self::WhoAmI => "WhoAmI",
            Self::Watchers => "Watchers",
            Self::Status => "Status",
        }
    }
}

/// The number of calls that have ended, by service, method and status code, and their durations.
#[derive(Debug, Default)]
pub struct RequestCounters {
    ended: [[[AtomicU64; GO_CODE_NAMES.len()]; Method::ALL.len()]; Api::ALL.len()],
    durations: [DurationHistogram; Method::ALL.len()],
}

impl RequestCounters {
    /// Counts a call at its end. Calls that the access policy refuses are not requests, so they are not
    /// counted here, even if only their message showed that they must be refused.
    pub(super) fn count(&self, api: Api, method: Method, code: Code) {
        if code != Code::PermissionDenied {
            self.ended[api as usize][method as usize][code as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a call that ends now, and records the time since the worker read its request, unless it is a
    /// watch.
    pub(super) fn count_timed(&self, api: Api, method: Method, code: Code, received_at: Instant) {
        self.count(api, method, code);
        if code != Code::PermissionDenied && !method.is_watch() {
            self.durations[method as usize].record(received_at.elapsed());
        }
    }

    /// The name and the durations of each method.
    pub fn durations(&self) -> impl Iterator<Item = (&'static str, RecordedDurations)> {
        Method::ALL.into_iter().map(|method| (method.as_str(), self.durations[method as usize].read()))
    }

    /// Every combination that has occurred, with the name of the status code in Go, and the number of calls.
    pub fn iter(&self) -> impl Iterator<Item = (Api, Method, &'static str, u64)> {
        Api::ALL.into_iter().flat_map(move |api| {
            Method::ALL.into_iter().flat_map(move |method| {
                let counts = self.ended[api as usize][method as usize].iter().zip(GO_CODE_NAMES);
                counts.filter_map(move |(count, code)| {
                    let count = count.load(Ordering::Relaxed);
                    (count > 0).then_some((api, method, code, count))
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_combinations_that_occurred_are_listed() {
        let counters = RequestCounters::default();
        counters.count(Api::V1alpha1, Method::List, Code::Ok);
        counters.count(Api::V1alpha1, Method::List, Code::Ok);
        counters.count(Api::Documented, Method::Watch, Code::Cancelled);
        let all: Vec<_> = counters.iter().collect();
        assert_eq!(
            all,
            [(Api::V1alpha1, Method::List, "OK", 2), (Api::Documented, Method::Watch, "Canceled", 1)]
        );
    }
}
