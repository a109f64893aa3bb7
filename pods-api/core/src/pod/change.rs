//! A change of one pod, from which the watches make their events.

use std::sync::Arc;

use super::id::Revision;
use super::record::Record;

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    /// The pod is new on this node.
    Added,
    /// The pod has changed.
    Modified,
    /// The pod has left this node.
    Deleted,
}

impl ChangeKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Added, Self::Modified, Self::Deleted];

    /// The kind as the Pods API and metrics call it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A change of one pod. Immutable, and shared by all watch logs.
#[derive(Debug)]
pub struct PodChange {
    kind: ChangeKind,
    revision: Revision,
    unix_seconds: i64,
    record: Arc<Record>,
    /// The state before the change. `None` unless the pod was modified.
    replaced: Option<Arc<Record>>,
}

impl PodChange {
    /// Creates the change for a new pod. It has the revision of the record.
    pub fn added(new: Arc<Record>, unix_seconds: i64) -> Self {
        let revision = new.revision();
        Self { kind: ChangeKind::Added, revision, unix_seconds, record: new, replaced: None }
    }

    /// Creates the change for a modified pod. It has the revision of the new record.
    pub fn modified(old: Arc<Record>, new: Arc<Record>, unix_seconds: i64) -> Self {
        Self { kind: ChangeKind::Modified, replaced: Some(old), ..Self::added(new, unix_seconds) }
    }

    /// Creates the change for a pod that has left.
    pub fn deleted(old: Arc<Record>, revision: Revision, unix_seconds: i64) -> Self {
        Self { kind: ChangeKind::Deleted, revision, ..Self::added(old, unix_seconds) }
    }

    /// The revision of this change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The kind of this change.
    pub fn kind(&self) -> ChangeKind {
        self.kind
    }

    /// The state before the change. `None` if the pod is new.
    pub(crate) fn old_state(&self) -> Option<&Arc<Record>> {
        if self.kind == ChangeKind::Deleted { Some(&self.record) } else { self.replaced.as_ref() }
    }

    /// The state before the change. `None` unless the pod was modified.
    pub(crate) fn replaced(&self) -> Option<&Record> {
        self.replaced.as_deref()
    }

    /// The state after the change. `None` if the pod has left.
    pub fn new_state(&self) -> Option<&Arc<Record>> {
        (self.kind != ChangeKind::Deleted).then_some(&self.record)
    }

    /// The newest state. Of a pod that has left, this is the last one.
    pub fn record(&self) -> &Arc<Record> {
        &self.record
    }

    /// When the change was published, in seconds since 1970.
    pub fn unix_seconds(&self) -> i64 {
        self.unix_seconds
    }
}
