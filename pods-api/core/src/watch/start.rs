//! How a watch starts: with all pods, or with the changes that its client has missed.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{LogEntry, is_selected};
use super::history::MissedChanges;
use super::hub::HubState;
use super::message::EventMessage;
use super::registry::ViewLog;
use super::start_cache::StartCache;
use super::view::{Contract, View};
use crate::pod::{PageLayout, Revision, Selector, Snapshot, SnapshotCursor};

/// The pages of stalled watches may use this fraction of the limit for slow watches, in addition to it.
const PAGES_SHARE_OF_LIMIT: usize = 16;

/// What a watch sends before the changes in its view's log.
#[derive(Debug)]
pub(super) struct WatchStart {
    content: StartContent,
    /// Messages that other starting watches share. `None` if the messages are slices of the records.
    cache: Option<Arc<StartCache>>,
}

#[derive(Debug)]
pub(super) enum StartContent {
    /// The pods of a snapshot, and then its deleted pods if the client has asked for them.
    Pods(SnapshotCursor, Option<DeletedPods>),
    /// The changes since the client's last watch.
    Changes(MissedChanges),
}

/// The deleted pods of a snapshot that a watch has yet to send.
#[derive(Debug)]
pub(super) struct DeletedPods {
    snapshot: Arc<Snapshot>,
    /// The watch has passed the deletions up to this revision.
    passed: Revision,
}

impl DeletedPods {
    pub(super) fn new(snapshot: Arc<Snapshot>) -> Self {
        Self { snapshot, passed: Revision::default() }
    }

    fn next(&mut self, view: &View, selector: Option<&Selector>) -> Option<EventMessage> {
        let tombstone =
            self.snapshot.tombstones().after(self.passed).find(|it| is_selected(selector, &it.record))?;
        self.passed = tombstone.deleted;
        Some(view.deleted_earlier(&tombstone.record, tombstone.left.elapsed()))
    }
}

impl WatchStart {
    pub(super) fn new(content: StartContent, log: &ViewLog) -> Self {
        let cache = if log.view.mask().is_all() { None } else { Some(log.start_cache.join()) };
        Self { content, cache }
    }

    /// Returns the next messages and their number, or `None` after the last one. Joins messages only while
    /// they fit into `max_bytes`.
    pub(super) fn next(
        &mut self,
        log: &ViewLog,
        selector: Option<&Selector>,
        hub: &HubState,
        max_bytes: usize,
    ) -> Option<(EventMessage, usize)> {
        let view = &log.view;
        let cache = self.cache.as_ref();
        match &mut self.content {
            StartContent::Pods(pods, deleted) => {
                // Only a watch of all pods can send the joined messages of the snapshot.
                if selector.is_none() {
                    let layout = match view.contract() {
                        Contract::V1alpha1 => PageLayout::Added,
                        Contract::Documented => PageLayout::Documented,
                    };
                    let spare_bytes = hub.max_pinned_bytes / PAGES_SHARE_OF_LIMIT;
                    if let Some((messages, count)) =
                        pods.next_in_pages(layout, view.mask(), max_bytes, spare_bytes)
                    {
                        return Some((EventMessage::new(Bytes::new(), messages), count));
                    }
                }

                let Some(record) = pods.find(|record| is_selected(selector, record)) else {
                    return Some((deleted.as_mut()?.next(view, selector)?, 1));
                };
                let message = match cache {
                    Some(cache) => cache.added(view, &record),
                    None => view.added(&record),
                };
                Some((message, 1))
            }
            // Skip the changes that the mask or the selector hides.
            StartContent::Changes(changes) => changes.find_map(|change| {
                let entry = match cache {
                    Some(cache) => cache.missed(view, &change)?,
                    None => Arc::new(LogEntry::new(view.event(&change), &change)?),
                };
                let kind = entry.kind_for(selector)?;
                Some((entry.message(view, kind), 1))
            }),
        }
    }

    /// Whether this is an initial sync, at whose end the client can expect a message.
    pub(super) fn is_initial_sync(&self) -> bool {
        matches!(self.content, StartContent::Pods(..))
    }
}
