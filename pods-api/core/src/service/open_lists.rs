//! Limits the memory that slow lists keep, for all protocols.
//!
//! A list has the pods of one revision, so it keeps their old states if they change before it has sent them.
//! These outdated pods can use what unfinished requests and unread answers leave of their limit. Beyond that,
//! the list that keeps the most ends. So a list of any size is sent while its pods stay as they are, and
//! outdated pods never make the server refuse a call. The same holds for the namespaces and the Node.
//!
//! The limit is checked after each change and before each call. The thread that finds it exceeded drops the
//! pods itself, because the thread of a list does nothing while its client does not read.
//!
//! While the pods of a list are current, it needs no memory for them, so its size says nothing about its
//! cost. If a list counted with its size, a few slow callers would lock out all others. If it counted with at
//! most a share, each could keep an old copy of all pods. So a pod counts only once the store has replaced
//! it, and once for all lists that have yet to send it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use pods_api_process::lock;

use crate::access::{CommonLimit, Resource, Share, Shares, Taken};
use crate::objects::{ClusterObjects, ListedObject, ObjectKind};
use crate::pod::{ByteMeter, EventSink, ListPiece, ListedRecord, PodChange, Snapshot};

/// A caller's share has room for at least this many unread lists that are queued as a whole.
const QUEUED_LISTS: usize = 8;

/// The lists that are sent at the pace of their clients. Cheap to clone.
#[derive(Debug, Clone)]
pub struct OpenLists(Arc<ListRegistry>);

/// The server has ended a list, to free its outdated pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the objects have changed before the client had read them, and their old states exceed what is left of {} KiB \
     (--max-pinned-bytes); list again, and read faster",
    .limit_bytes >> 10
)]
pub struct ListEnded {
    limit_bytes: usize,
}

/// What a list sends in one step.
pub trait ListItem: Send + 'static {
    /// The size of its pods or objects that have been replaced or deleted.
    fn outdated_bytes(&self) -> usize;

    /// The memory of its references to them.
    fn reference_bytes(&self) -> usize {
        size_of_val(self)
    }
}

/// What a list has yet to send. Dropping it closes the list.
pub struct OpenList<T> {
    id: u64,
    unsent: Arc<UnsentItems<T>>,
    lists: OpenLists,
    /// The references to the pods count in the caller's share.
    _references: Taken,
}

#[derive(Debug)]
struct ListRegistry {
    meter: ByteMeter,
    /// Set before the first client, if the server caches objects.
    objects: OnceLock<Arc<ClusterObjects>>,
    limit: CommonLimit,
    /// Locked for a moment to open or close a list, and to copy the entries.
    open: Mutex<RegisteredLists>,
    /// Held by the one thread that ends lists. Nobody waits for it.
    ending: Mutex<()>,
}

#[derive(Debug, Default)]
struct RegisteredLists {
    lists: BTreeMap<u64, Arc<dyn RegisteredList>>,
    last_id: u64,
}

/// An open list of any protocol.
trait RegisteredList: fmt::Debug + Send + Sync {
    fn outdated_bytes(&self) -> usize;

    /// Drops the unsent pods.
    fn end(&self, reason: ListEnded);
}

struct UnsentItems<T> {
    /// Locked by the thread that sends the list, and by the one that ends lists.
    items: Mutex<Result<VecDeque<T>, ListEnded>>,
    report: Box<dyn Fn(ListEnded) + Send + Sync>,
}

impl OpenLists {
    /// Creates the registry for the records that `meter` counts. The store must pass its changes to a clone.
    #[must_use]
    pub fn new(meter: ByteMeter, shares: &Shares) -> Self {
        let limit = shares.common_limit(Resource::Bytes);
        Self(Arc::new(ListRegistry {
            meter,
            objects: OnceLock::new(),
            limit,
            open: Mutex::default(),
            ending: Mutex::default(),
        }))
    }

    /// Counts the outdated namespaces and Nodes, too. The result checks the limit after each of their changes,
    /// until it is dropped.
    pub fn follow(&self, objects: Arc<ClusterObjects>) -> impl Future<Output = ()> + use<> {
        let [mut node, mut namespaces] = ObjectKind::ALL.map(|kind| objects.get(kind).subscribe());
        let _ = self.0.objects.set(objects);
        let lists = self.clone();
        async move {
            loop {
                // The registry keeps the senders, so neither wait fails.
                tokio::select! {
                    _ = node.changed() => {}
                    _ = namespaces.changed() => {}
                }
                lists.enforce_limit();
            }
        }
    }

    /// The size of the largest list that a protocol may queue as a whole, without opening it here.
    pub(crate) fn max_queued_bytes(&self) -> usize {
        self.0.limit.share() / QUEUED_LISTS
    }

    /// The bytes of the outdated pods and objects that the lists have yet to send.
    pub fn outdated_bytes(&self) -> usize {
        self.0.meter.bytes_of_lists() + self.0.objects.get().map_or(0, |objects| objects.outdated_bytes())
    }

    /// Opens a list for the caller that has `share`. If the server ends the list, it calls `report`, on any
    /// thread.
    pub fn open<T: ListItem>(
        &self,
        items: VecDeque<T>,
        share: &Arc<Share>,
        report: impl Fn(ListEnded) + Send + Sync + 'static,
    ) -> OpenList<T> {
        let mut references = share.take_none(Resource::Bytes);
        references.set(items.iter().map(T::reference_bytes).sum());
        let unsent = Arc::new(UnsentItems { items: Mutex::new(Ok(items)), report: Box::new(report) });

        let mut open = lock(&self.0.open);
        open.last_id += 1;
        let id = open.last_id;
        open.lists.insert(id, unsent.clone());
        OpenList { id, unsent, lists: self.clone(), _references: references }
    }

    /// Ends lists until their outdated pods fit. Takes no lock if they fit already.
    #[inline]
    pub(super) fn enforce_limit(&self) {
        if self.exceeds_limit() {
            self.end_largest();
        }
    }

    #[inline]
    fn exceeds_limit(&self) -> bool {
        let bytes = self.outdated_bytes();
        bytes > 0 && bytes > self.0.limit.free()
    }

    #[cold]
    fn end_largest(&self) {
        let Ok(_ending) = self.0.ending.try_lock() else { return };
        let open: Vec<_> = lock(&self.0.open).lists.values().cloned().collect();
        let mut sizes: Vec<_> = open.iter().map(|list| (list.outdated_bytes(), list)).collect();
        sizes.sort_by_key(|(bytes, _)| Reverse(*bytes));

        // Lists can share their pods, which are free only when the last of them has ended.
        for (bytes, list) in sizes {
            if bytes == 0 || !self.exceeds_limit() {
                return;
            }
            self.0.limit.count_reached();
            list.end(ListEnded { limit_bytes: self.0.limit.bound() });
        }
    }
}

/// It must get the changes before the hub does, which would otherwise end watches for the pods of lists.
impl EventSink for OpenLists {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        for old in changes.iter().filter_map(|change| change.old_state()) {
            old.mark_outdated();
        }
        self.enforce_limit();
    }
}

impl<T> OpenList<T> {
    /// Lets `take` remove the items that are sent now. Fails if the server has ended the list.
    pub fn read<R>(&self, take: impl FnOnce(&mut VecDeque<T>) -> R) -> Result<R, ListEnded> {
        lock(&self.unsent.items).as_mut().map(take).map_err(|ended| *ended)
    }
}

impl<T> Drop for OpenList<T> {
    fn drop(&mut self) {
        lock(&self.lists.0.open).lists.remove(&self.id);
    }
}

impl ListItem for ListPiece {
    fn outdated_bytes(&self) -> usize {
        self.records.iter().map(ListedRecord::outdated_bytes).sum()
    }

    fn reference_bytes(&self) -> usize {
        size_of_val(self) + size_of_val::<[ListedRecord]>(&self.records)
    }
}

impl ListItem for ListedObject {
    fn outdated_bytes(&self) -> usize {
        Self::outdated_bytes(self)
    }
}

impl<T: ListItem> RegisteredList for UnsentItems<T> {
    fn outdated_bytes(&self) -> usize {
        let items = lock(&self.items);
        items.iter().flatten().map(T::outdated_bytes).sum()
    }

    fn end(&self, reason: ListEnded) {
        let items = std::mem::replace(&mut *lock(&self.items), Err(reason));
        // This can free many pods, so it happens without the lock.
        drop(items);
        (self.report)(reason);
    }
}

impl<T> fmt::Debug for UnsentItems<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnsentItems").finish_non_exhaustive()
    }
}
