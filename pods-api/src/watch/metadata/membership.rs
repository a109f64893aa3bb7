//! Decides which namespace of a name a pod belongs to. No I/O.
//!
//! Kubernetes removes a namespace only after its pods, and admits no pod to one that terminates. So a pod that
//! the API server has belongs to the namespace that has its name at that moment. But pods and namespaces come
//! in two watches, and either can be behind. So a pod joins a namespace only while both are current, and then
//! for good. In doubt, its namespace is not known.

use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::objects::ClusterObject;
use crate::pod::Record;
use crate::wire::number;
use crate::wire::varint::{last_field, values_of};

/// One state of a namespace.
#[derive(Debug)]
pub(super) struct SeenNamespace {
    pub(super) object: Arc<ClusterObject>,
    pub(super) uid: Arc<str>,
    is_terminating: bool,
}

/// What is known about the namespace of a pod.
#[derive(Debug, Clone)]
pub(super) enum Membership {
    /// Not decided yet. This namespace, if any, had the name before the pod came.
    Open(Option<Arc<SeenNamespace>>),
    /// Like `Open`, for a pod and a namespace that were both there after a restart. Clients get the
    /// namespace, so that they have it in an outage.
    Restored(Arc<SeenNamespace>),
    Member(Arc<SeenNamespace>),
    /// It can no longer be decided.
    Unknown,
}

/// What a pod's state says about its existence at the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// It belongs to no namespace object, and outlives each.
    Static,
    Active,
    /// The API server keeps it for its grace period.
    Terminating,
    /// The API server no longer has it, or is about to drop it. Its containers can still run.
    Gone,
}

impl SeenNamespace {
    pub(super) fn new(object: Arc<ClusterObject>) -> Self {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Metadata {
            uid: String,
            deletion_timestamp: Option<IgnoredAny>,
        }
        let metadata: Metadata = serde_json::from_str(&object.metadata).unwrap_or_default();
        Self { object, uid: metadata.uid.into(), is_terminating: metadata.deletion_timestamp.is_some() }
    }
}

impl Standing {
    /// Of a pod that is on the node.
    pub(super) fn of(pod: &Record) -> Self {
        if pod.is_static() {
            return Self::Static;
        }
        let metadata = values_of(pod.pod_bytes(), number::POD_METADATA).last().unwrap_or_default();
        if last_field(metadata, number::META_DELETION_TIMESTAMP).is_none() {
            return Self::Active;
        }
        match last_field(metadata, number::META_DELETION_GRACE).and_then(|field| field.varint()) {
            None | Some(0) => Self::Gone,
            Some(_) => Self::Terminating,
        }
    }
}

impl Membership {
    /// Returns the next state. `named` is the namespace that has the name now, and `is_current` is whether
    /// both watches are current.
    pub(super) fn advance(self, pod: Standing, named: Option<&Arc<SeenNamespace>>, is_current: bool) -> Self {
        let Some(named) = named else {
            let is_too_late = is_current && pod == Standing::Gone && matches!(self, Self::Open(_));
            return if is_too_late { Self::Unknown } else { self };
        };
        let member = || Self::Member(named.clone());
        match self {
            _ if pod == Standing::Static => member(),
            Self::Member(own) if own.uid == named.uid => member(),
            // The pod has outlived its namespace, or has come before the news of the next one.
            Self::Member(_) if is_current && pod == Standing::Active => Self::Unknown,
            Self::Member(_) | Self::Unknown => self,
            Self::Restored(own) if own.uid == named.uid && is_current => member(),
            Self::Restored(own) if own.uid == named.uid => Self::Restored(named.clone()),
            Self::Restored(own) => Self::Open(Some(own)).advance(pod, Some(named), is_current),
            Self::Open(_) if !is_current => self,
            // Either the pod is about to be deleted, or it belongs to the next namespace.
            Self::Open(_) if pod == Standing::Active && named.is_terminating => {
                Self::Open(Some(named.clone()))
            }
            Self::Open(_) if pod == Standing::Active => member(),
            Self::Open(Some(earlier)) if earlier.uid == named.uid => member(),
            Self::Open(None) if pod == Standing::Terminating => member(),
            Self::Open(_) => Self::Unknown,
        }
    }

    /// What clients are told.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        match self {
            Self::Open(_) => None,
            Self::Restored(own) | Self::Member(own) => Some(Verdict::Namespace(own.clone())),
            Self::Unknown => Some(Verdict::Unknown),
        }
    }
}

/// What a client is told about a pod.
#[derive(Debug, Clone)]
pub(super) enum Verdict {
    Namespace(Arc<SeenNamespace>),
    Unknown,
}

impl Verdict {
    /// Two verdicts are the same if these are, because another event has the changes of a namespace.
    pub(super) fn uid(&self) -> Option<Arc<str>> {
        match self {
            Self::Namespace(namespace) => Some(namespace.uid.clone()),
            Self::Unknown => None,
        }
    }
}
