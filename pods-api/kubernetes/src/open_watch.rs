//! Counts an open watch in its caller's share, and adds it to the list that `pods-api get watches` shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use pods_api_core::access::{Peer, Taken};
use pods_api_core::pod::{Revision, Selector};
use pods_api_core::watch::{Hub, ListEntry, ListedWatch, WatchKind, WatcherId, WatcherInfo};
use pods_api_wire::Mask;

use super::counters::{KubernetesRequestCounters, RequestKind};
use super::timeline::PodTimeline;

/// An open watch. Dropping it returns its part of the share, and removes it from the list.
#[derive(Debug)]
pub(super) struct OpenWatch {
    entry: Arc<WatchEntry>,
    requests: Arc<KubernetesRequestCounters>,
    _listed: ListEntry,
    _taken: Taken,
}

/// The entry of a watch in the list. The http thread writes the progress and the control thread reads it. The
/// values are independent of each other, so all accesses are relaxed.
#[derive(Debug)]
struct WatchEntry {
    description: WatchDescription,
    opened: Instant,
    is_synced: AtomicBool,
    sent: AtomicU64,
    sent_bytes: AtomicU64,
    revision: AtomicU64,
}

/// What does not change while a watch is open.
#[derive(Debug)]
pub(super) struct WatchDescription {
    pub(super) kind: WatchKind,
    /// `None` unless it is a watch of pods.
    pub(super) timeline: Option<PodTimeline>,
    pub(super) caller: Peer,
    pub(super) selector: Option<Arc<Selector>>,
    pub(super) fields: Mask,
}

impl OpenWatch {
    /// Adds a watch to the list. `taken` is its part of the caller's share.
    pub(super) fn new(
        hub: &Hub,
        requests: Arc<KubernetesRequestCounters>,
        taken: Taken,
        description: WatchDescription,
    ) -> Self {
        let entry = Arc::new(WatchEntry {
            description,
            opened: Instant::now(),
            is_synced: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            revision: AtomicU64::new(0),
        });
        Self { _listed: hub.add_to_list(entry.clone()), entry, requests, _taken: taken }
    }

    /// Counts an event that is sent now.
    pub(super) fn count_sent(&self, bytes: usize) {
        self.entry.sent.fetch_add(1, Ordering::Relaxed);
        self.entry.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records that all events up to `revision` have been sent, or are sent now.
    pub(super) fn set_revision(&self, revision: Revision) {
        self.entry.revision.store(revision.0, Ordering::Relaxed);
    }

    /// Records that all initial objects have been sent.
    pub(super) fn set_synced(&self) {
        self.entry.is_synced.store(true, Ordering::Relaxed);
    }

    /// Counts a watch whose client must list again.
    pub(super) fn count_expired(&self) {
        self.requests.count(RequestKind::Watch, 410);
    }
}

impl ListedWatch for WatchEntry {
    fn info(&self, id: WatcherId) -> WatcherInfo {
        let WatchDescription { kind, timeline, caller, selector, fields } = &self.description;
        let revision = Revision(self.revision.load(Ordering::Relaxed));
        WatcherInfo {
            id,
            kind: *kind,
            fields: fields.clone(),
            selector: selector.clone(),
            coalesce: false,
            caller: caller.clone(),
            opened: self.opened,
            synced: self.is_synced.load(Ordering::Relaxed),
            sent: self.sent.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            pending: timeline.as_ref().map_or(0, |timeline| timeline.load().count_after(revision) as u64),
        }
    }
}
