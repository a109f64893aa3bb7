//! Counts answered requests, by kind and HTTP status, for metrics.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::service::CallKind;

/// A kind of request. Its text is the value of the label `request`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    /// A list of pods.
    List,
    /// One pod.
    Get,
    /// A watch of pods.
    Watch,
    /// The kubelet's `/pods`.
    KubeletPods,
    /// Everything else: discovery, health, and requests that this server does not serve.
    Other,
}

impl RequestKind {
    /// The label's value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Get => "get",
            Self::Watch => "watch",
            Self::KubeletPods => "kubelet_pods",
            Self::Other => "other",
        }
    }

    pub(super) fn call_kind(self) -> CallKind {
        match self {
            Self::List | Self::KubeletPods => CallKind::List,
            Self::Get => CallKind::Get,
            Self::Watch => CallKind::Watch,
            Self::Other => CallKind::Other,
        }
    }
}

/// The number of answered requests. A watch that expires counts again, with the code 410.
#[derive(Debug, Default)]
pub struct KubernetesRequestCounters {
    /// Locked by the http thread for each request, and by a scrape.
    answered: Mutex<BTreeMap<(RequestKind, u16), u64>>,
}

impl KubernetesRequestCounters {
    pub(super) fn count(&self, kind: RequestKind, code: u16) {
        *self.answered.lock().unwrap_or_else(PoisonError::into_inner).entry((kind, code)).or_default() += 1;
    }

    /// Every combination that has occurred, with its number of requests.
    #[must_use]
    pub fn answered(&self) -> BTreeMap<(RequestKind, u16), u64> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
