//! The view of a watch, and the messages that clients with this view receive.
//!
//! A [`View`] consists of the service that the client called, its field mask, and whether events have
//! revisions. Watches with equal views share a log and all its messages. Messages with whole pods are slices
//! of the pod's record. Messages with selected fields are encoded once for each change, if there is room to
//! keep them.

use std::time::Duration;

use bytes::Bytes;
use pods_api_proto::v1alpha1::EventType;
use pods_api_wire::Mask;
use pods_api_wire::splice::mark_deleted;

use super::message::EventMessage;
use crate::pod::{ChangeKind, PodChange, Record, Revision};

/// The complete gRPC message of INITIAL_SYNC_COMPLETE without a revision.
static INITIAL_SYNC_COMPLETE: [u8; 7] = [0, 0, 0, 0, 2, 0x08, EventType::InitialSyncComplete as u8];

/// The gRPC service that the client called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Contract {
    /// `v1alpha1.Pods`. Events have a type, INITIAL_SYNC_COMPLETE follows the initial sync, and DELETED
    /// contains only the pod's identity.
    V1alpha1,
    /// `Pods`, as documented on kubernetes.io. Events contain only the newest state of a pod. The last event
    /// of a deleted pod has a `metadata.deletionTimestamp` and the annotation `pods-api/deleted`.
    Documented,
}

/// What determines the messages of a watch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct View {
    contract: Contract,
    mask: Mask,
    has_revisions: bool,
}

impl View {
    /// Creates a view with the fields in `mask`. Adds the fields that every client needs: the pod's identity
    /// and, in [`Contract::Documented`], the mark of a deletion.
    #[must_use]
    pub fn new(contract: Contract, mask: &Mask) -> Self {
        let mask = match contract {
            _ if mask.is_all() => Mask::All,
            Contract::V1alpha1 => mask.union(&Mask::identity()),
            Contract::Documented => mask.union(&Mask::identity()).union(&Mask::deletion()),
        };
        Self { contract, mask, has_revisions: false }
    }

    /// Creates a view of whole pods.
    #[must_use]
    pub fn whole(contract: Contract) -> Self {
        Self { contract, mask: Mask::All, has_revisions: false }
    }

    /// Removes all fields that are not in `fields`, even those that [`View::new`] adds.
    #[must_use]
    pub(crate) fn restricted_to(self, fields: &Mask) -> Self {
        Self { mask: self.mask.intersection(fields), ..self }
    }

    /// Adds the revision to each event, so that the client can continue after it.
    #[must_use]
    pub(crate) fn with_revisions(self) -> Self {
        Self { has_revisions: true, ..self }
    }

    /// The fields that the client receives.
    #[must_use]
    pub fn mask(&self) -> &Mask {
        &self.mask
    }

    /// The service that the client called.
    #[must_use]
    pub fn contract(&self) -> Contract {
        self.contract
    }

    /// Whether events have revisions.
    pub(super) fn has_revisions(&self) -> bool {
        self.has_revisions
    }

    /// Returns the message for a change, for clients whose selector does not make it another event. `None` if
    /// no field of this view has changed.
    pub(super) fn event(&self, change: &PodChange) -> Option<EventMessage> {
        let revision = Some(change.revision());
        let Some(old) = change.replaced().filter(|_| !self.mask.is_all()) else {
            return if self.hides(change) {
                None
            } else {
                Some(self.message(change.kind(), change, revision))
            };
        };

        // The comparison and the message share one projection of the new state.
        let pod = change.record().projection(&self.mask);
        if pod == old.projection(&self.mask) {
            return None;
        }
        let revision = if self.has_revisions { revision } else { None };
        Some(EventMessage::encode(self.contract, EventType::Modified, &pod, revision))
    }

    /// Whether a change modifies no field of this view.
    pub(super) fn hides(&self, change: &PodChange) -> bool {
        match change.replaced() {
            Some(old) => self.is_same(old, change.record()),
            None => false,
        }
    }

    /// Returns the message for a change that is an event of this `kind` for the client. With `revision`, the
    /// client can continue after that revision once it has the message.
    pub(super) fn message(
        &self,
        kind: ChangeKind,
        change: &PodChange,
        revision: Option<Revision>,
    ) -> EventMessage {
        let record = change.record();
        let revision = if self.has_revisions { revision } else { None };
        match kind {
            ChangeKind::Added => self.state(EventType::Added, record, revision),
            ChangeKind::Modified => self.state(EventType::Modified, record, revision),
            ChangeKind::Deleted => self.deleted(record, change.unix_seconds(), revision),
        }
    }

    /// Returns the message for a pod of the initial sync.
    pub(super) fn added(&self, record: &Record) -> EventMessage {
        self.state(EventType::Added, record, None)
    }

    /// Returns the message for a deleted pod of the initial sync. `record` is its last state.
    pub(super) fn deleted_earlier(&self, record: &Record, age: Duration) -> EventMessage {
        EventMessage::deleted_earlier(record.projection(&self.mask), age)
    }

    /// Returns the message with the state of a pod. Whole pods are not copied.
    fn state(&self, event_type: EventType, record: &Record, revision: Option<Revision>) -> EventMessage {
        match (self.contract, event_type) {
            _ if !self.mask.is_all() => {
                EventMessage::encode(self.contract, event_type, &record.projection(&self.mask), revision)
            }
            _ if revision.is_some() => {
                EventMessage::with_shared_pod(self.contract, event_type, record.pod(), revision)
            }
            (Contract::V1alpha1, EventType::Added) => EventMessage::new(record.added_head(), record.pod()),
            (Contract::V1alpha1, _) => EventMessage::new(record.modified_head(), record.pod()),
            (Contract::Documented, _) => EventMessage::new(Bytes::new(), record.get_message()),
        }
    }

    /// Returns the message for a pod that the client must remove. `record` is the pod's last state, and
    /// `unix_seconds` the time of its deletion.
    fn deleted(&self, record: &Record, unix_seconds: i64, revision: Option<Revision>) -> EventMessage {
        let project = |pod: &[u8]| {
            let mut projection = Vec::new();
            self.mask.project(pod, &mut projection).map(|()| projection)
        };
        let pod = match self.contract {
            // The mask contains the identity, unless the caller's access rule hides a part of it.
            Contract::V1alpha1 => project(&record.identity()),
            Contract::Documented => {
                let last_state = |pod: &[u8]| project(&mark_deleted(pod, unix_seconds)?);
                // If the pod is malformed, send only its identity.
                last_state(record.pod_bytes()).or_else(|_| last_state(&record.identity()))
            }
        };
        let pod = pod.expect("this server encoded the identity");
        EventMessage::encode(self.contract, EventType::Deleted, &pod, revision)
    }

    /// Returns the message that ends the initial sync. `revision` is that of its snapshot. `None` if the
    /// client does not expect such a message.
    pub(super) fn initial_sync_complete(&self, revision: Revision) -> Option<EventMessage> {
        match self.contract {
            _ if self.has_revisions => {
                Some(EventMessage::without_pod(self.contract, EventType::InitialSyncComplete, revision))
            }
            Contract::V1alpha1 => {
                Some(EventMessage::new(Bytes::new(), Bytes::from_static(&INITIAL_SYNC_COMPLETE)))
            }
            Contract::Documented => None,
        }
    }

    /// Returns a message with only a revision, after which the client can continue.
    pub(super) fn revision_only(&self, revision: Revision) -> EventMessage {
        EventMessage::without_pod(self.contract, EventType::Unspecified, revision)
    }

    /// Whether two states of a pod have the same values in all fields of this view.
    pub(super) fn is_same(&self, old: &Record, new: &Record) -> bool {
        old.pod_bytes() == new.pod_bytes()
            || (!self.mask.is_all() && old.projection(&self.mask) == new.projection(&self.mask))
    }
}
