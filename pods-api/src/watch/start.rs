//! How a watch starts: with all pods, or with the changes that its client has missed.

use std::sync::Arc;

use super::entry::{LogEntry, is_selected};
use super::history::MissedChanges;
use super::hub::HubState;
use super::message::EventMessage;
use super::registry::ViewLog;
use super::start_cache::StartCache;
use super::sync_pages::PagedMessages;
use crate::pod::{ByteMeter, Selector, SnapshotCursor};

/// With so many starting watches, pages save more than they cost.
const MIN_WATCHES_FOR_PAGES: usize = 3;

/// What a watch sends before the changes in its view's log.
#[derive(Debug)]
pub(super) struct WatchStart {
    content: StartContent,
    /// Messages that other starting watches share. `None` if the messages are slices of the records.
    cache: Option<Arc<StartCache>>,
    /// The messages for the current chunk of the snapshot, if they are in pages.
    paged: Option<Arc<PagedMessages>>,
}

#[derive(Debug)]
pub(super) enum StartContent {
    /// The pods of a snapshot.
    Pods(SnapshotCursor),
    /// The changes since the client's last watch.
    Changes(MissedChanges),
}

impl WatchStart {
    pub(super) fn new(
        content: StartContent,
        log: &ViewLog,
        selector: Option<&Selector>,
        meter: &ByteMeter,
    ) -> Self {
        let sends_all_pods = selector.is_none() && matches!(content, StartContent::Pods(_));
        let shares = sends_all_pods || !log.view.mask().is_all();
        Self { content, cache: shares.then(|| log.start_cache.join(meter)), paged: None }
    }

    /// Returns the next message. `None` after the last one.
    pub(super) fn next(
        &mut self,
        log: &ViewLog,
        selector: Option<&Selector>,
        hub: &HubState,
    ) -> Option<EventMessage> {
        let (view, cache) = (&log.view, self.cache.as_ref());
        match &mut self.content {
            StartContent::Pods(pods) => {
                let record = pods.find(|record| is_selected(selector, record))?;
                let shared = match (cache, pods.current_chunk()) {
                    (Some(cache), _) if !view.mask().is_all() => Some(cache.added(view, &record)),
                    (Some(cache), Some((chunk, index))) => {
                        if index == 0 {
                            let pages = (Arc::strong_count(cache) >= MIN_WATCHES_FOR_PAGES)
                                .then_some(&hub.sync_pages);
                            self.paged = cache.paged(chunk, || pages?.write(view, chunk));
                        }
                        self.paged.as_ref().and_then(|paged| paged.get(index))
                    }
                    _ => None,
                };
                Some(shared.unwrap_or_else(|| view.added(&record)))
            }
            StartContent::Changes(changes) => changes.find_map(|change| {
                let entry = match cache {
                    Some(cache) => cache.missed(view, &change),
                    None => LogEntry::new(view.event(&change), &change, &hub.meter).map(Arc::new),
                }?;
                entry.kind_for(selector).map(|kind| entry.message(view, kind))
            }),
        }
    }

    /// Whether this is an initial sync, at whose end the client can expect a message.
    pub(super) fn is_initial_sync(&self) -> bool {
        matches!(self.content, StartContent::Pods(_))
    }
}
