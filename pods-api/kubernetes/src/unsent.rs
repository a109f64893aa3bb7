//! The pods or other objects that a list has yet to send. A watch that begins with all of them is such a list,
//! too.
//!
//! A list refers to the objects of its version until it has sent them, so it stays whole while they change.
//! [`OpenLists`] limits the memory of those that have changed. Runs on the thread `http`.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use pods_api_core::access::Share;
use pods_api_core::pod::{ListedRecord, Revision};
use pods_api_core::service::{ListEnded, ListItem, OpenList, OpenLists};
use tokio::time::Instant;

use super::connection::STALL_TIMEOUT;
use super::served_pod::ServedPod;

/// Why the server has ended a list before its last item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BrokenList {
    #[error(transparent)]
    Memory(#[from] ListEnded),
    #[error("the client has read nothing for {} s", STALL_TIMEOUT.as_secs())]
    Stalled,
}

/// The client of a list.
pub struct ListClient {
    pub(super) lists: OpenLists,
    pub(super) share: Arc<Share>,
    /// Called once if the list breaks off, on any thread.
    pub(super) report: Arc<dyn Fn(BrokenList) + Send + Sync>,
}

/// Pods in the order in which they are sent.
pub(super) type PodQueue = VecDeque<UnsentPod>;

/// One pod of a list.
pub(super) struct UnsentPod {
    record: ListedRecord,
    revision: Revision,
    /// Weak, because it has the cached JSON. That is twice as large as the pod, and no sweep finds it once the
    /// timeline has dropped it.
    served: Weak<ServedPod>,
}

/// What a list has yet to send.
pub(super) struct Unsent<T> {
    items: OpenList<T>,
    last_read: Instant,
    report: Arc<dyn Fn(BrokenList) + Send + Sync>,
}

impl UnsentPod {
    pub(super) fn new(pod: &Arc<ServedPod>) -> Self {
        Self { record: ListedRecord::new(&pod.record), revision: pod.revision, served: Arc::downgrade(pod) }
    }

    /// Returns the pod, with its cached encodings if the timeline still has it.
    pub(super) fn served(&self) -> Arc<ServedPod> {
        let without_cache = || Arc::new(ServedPod::new(self.record.record().clone(), self.revision));
        self.served.upgrade().unwrap_or_else(without_cache)
    }
}

impl ListItem for UnsentPod {
    fn outdated_bytes(&self) -> usize {
        self.record.outdated_bytes()
    }
}

impl<T: ListItem> Unsent<T> {
    pub(super) fn new(items: impl Iterator<Item = T>, client: ListClient) -> Self {
        let ListClient { lists, share, report } = client;
        let report_end = {
            let report = report.clone();
            move |ended| report(BrokenList::Memory(ended))
        };
        let items = lists.open(items.collect(), &share, report_end);
        Self { items, last_read: Instant::now(), report }
    }

    /// Lets `take` remove the items that are sent now. Fails if the list has had to drop them.
    pub(super) fn read<R>(&mut self, take: impl FnOnce(&mut VecDeque<T>) -> R) -> Result<R, BrokenList> {
        self.last_read = Instant::now();
        Ok(self.items.read(take)?)
    }
}

impl<T> std::fmt::Debug for Unsent<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unsent").finish_non_exhaustive()
    }
}

impl<T> Drop for Unsent<T> {
    /// Reports a list whose connection has timed out. A client that closes it earlier knows why.
    fn drop(&mut self) {
        let has_stalled = self.last_read.elapsed() >= STALL_TIMEOUT;
        let is_reported = self.items.read(|_| ()).is_err();
        if has_stalled && !is_reported {
            (self.report)(BrokenList::Stalled);
        }
    }
}
