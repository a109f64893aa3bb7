//! Decides which event a watch of containers sends next. The worker of the client's connection owns the
//! watch.
//!
//! A slow watch ends or coalesces by the rules of [`Watcher`](crate::watch::Watcher).

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Instant;

use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::{Container, ContainerEvent};
use prost::Message as _;

use crate::access::{Resource, Taken};
use crate::pod::Selector;
use crate::util::lock;
use crate::watch::hub::HubState;
use crate::watch::log::LogReader;
use crate::watch::{
    EndReason, ListEntry, ListedWatch, SubscribeError, WakerId, WatchOptions, WatcherId, WatcherInfo,
};
use crate::wire::Mask;

/// An estimate of the memory for a queued event without its message, or for the ID of a selected container.
const ENTRY_BYTES: usize = 128;

/// The optional fields that the caller's rule shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ContainerFields {
    pub(crate) has_name: bool,
    pub(crate) has_cgroup_path: bool,
}

/// An open watch of containers. Dropping it closes the watch.
#[derive(Debug)]
pub(crate) struct ContainerWatcher {
    hub: Arc<HubState>,
    options: WatchOptions,
    fields: ContainerFields,
    position: LogPosition,
    queue: VecDeque<Arc<ContainerEvent>>,
    /// The watch is slow if its queue is longer. It includes the start, or the burst that found the queue
    /// empty.
    slow_after: usize,
    /// With a selector, the running containers that the client has got.
    selected: HashSet<String>,
    listed: Arc<ListedContainers>,
    waker: WakerId,
    /// The memory of the queue and of `selected`, in the caller's share.
    bytes: Taken,
    entry: ListEntry,
    _watch: Taken,
}

#[derive(Debug)]
enum LogPosition {
    /// The thread has not read all containers yet.
    BeforeStart,
    At(LogReader<Arc<ContainerEvent>>),
    Lagged,
}

/// The worker writes it, and the control thread reads it for the list of watches.
#[derive(Debug)]
struct ListedContainers(Mutex<WatcherInfo>);

impl ListedWatch for ListedContainers {
    fn info(&self, id: WatcherId) -> WatcherInfo {
        WatcherInfo { id, ..lock(&self.0).clone() }
    }
}

impl ContainerWatcher {
    /// Opens a watch, and notifies the thread `containers`. The hub wakes `waker` after each publication.
    pub(in crate::watch) fn open(
        hub: Arc<HubState>,
        options: WatchOptions,
        fields: ContainerFields,
        waker: &Waker,
    ) -> Result<Self, SubscribeError> {
        let taken = options.share.take(Resource::Watches)?;
        if hub.containers.is_closed() {
            return Err(SubscribeError::Closed);
        }

        let listed = Arc::new(ListedContainers(Mutex::new(WatcherInfo {
            id: WatcherId(0),
            contract: None,
            fields: Mask::All,
            selector: options.selector.clone(),
            coalesce: options.coalesce,
            caller: options.caller.clone(),
            opened: Instant::now(),
            synced: false,
            sent: 0,
            sent_bytes: 0,
            pending: 0,
        })));
        let entry = ListEntry::new(hub.clone(), listed.clone());
        let waker = hub.containers.wakers.add(waker);
        lock(&hub.containers.watches).insert(entry.id);
        hub.containers.unpark();

        Ok(Self {
            bytes: options.share.take_none(Resource::Bytes),
            hub,
            options,
            fields,
            position: LogPosition::BeforeStart,
            queue: VecDeque::new(),
            slow_after: 0,
            selected: HashSet::new(),
            listed,
            waker,
            entry,
            _watch: taken,
        })
    }

    /// Reads new events from the log. The worker calls this after each publication, even if the client does
    /// not read.
    pub(crate) fn fill(&mut self) {
        let waiting_before = self.queue.len();
        if let LogPosition::BeforeStart = self.position {
            self.enqueue_start();
        }
        while let LogPosition::At(reader) = &mut self.position
            && let Some(event) = reader.peek().cloned()
        {
            reader.advance();
            self.enqueue(event);
        }
        if self.queue.len() == waiting_before {
            return;
        }

        // A burst of any size is allowed if the client had read all events before it.
        let was_empty = waiting_before == 0;
        let is_slow = !was_empty && self.queue.len() > self.slow_after;
        let may_coalesce = self.options.coalesce || !lock(&self.listed.0).synced;
        let is_over_share = || !was_empty && self.bytes.check().is_err();
        if (is_slow && !may_coalesce) || is_over_share() {
            self.count_stalled();
            self.position = LogPosition::Lagged;
            self.queue.clear();
        } else if is_slow {
            self.coalesce();
        }

        if was_empty || is_slow {
            self.slow_after = self.queue.len() + self.options.queue_capacity;
            self.recount_bytes();
        }
        lock(&self.listed.0).pending = self.queue.len() as u64;
    }

    /// Queues all containers and the event `Synced`. Does nothing until the thread has read all containers.
    fn enqueue_start(&mut self) {
        let Some((containers, reader)) = self.hub.containers.start() else { return };
        for event in containers {
            self.enqueue(event);
        }
        let mut synced = ContainerEvent::default();
        synced.set_type(Type::Synced);
        self.queue.push_back(synced.into());
        self.position = LogPosition::At(reader);
    }

    /// Sets the memory in the caller's share to that of the queue and the selected IDs.
    fn recount_bytes(&mut self) {
        let queued_bytes: usize = self.queue.iter().map(|event| size(event)).sum();
        self.bytes.set(self.selected.len() * ENTRY_BYTES + queued_bytes);
    }

    /// Returns the next event. `None` if the worker must wait for one.
    ///
    /// # Errors
    /// The watch has ended.
    pub(crate) fn next_event(&mut self) -> Result<Option<Arc<ContainerEvent>>, EndReason> {
        let Some(mut event) = self.queue.pop_front() else {
            return match self.position {
                LogPosition::Lagged => Err(EndReason::Lagged),
                _ if self.hub.containers.is_closed() => Err(EndReason::Shutdown),
                _ => Ok(None),
            };
        };
        self.bytes.set(self.bytes.amount().saturating_sub(size(&event)));

        // Remove what the caller's rule hides.
        if !self.fields.has_name {
            edit(&mut event, |container| container.name.clear());
        }
        if !self.fields.has_cgroup_path {
            edit(&mut event, |container| container.cgroup_path.clear());
        }

        let mut info = lock(&self.listed.0);
        if event.r#type() == Type::Synced {
            info.synced = true;
        }
        info.sent += 1;
        info.sent_bytes += event.encoded_len() as u64;
        info.pending = self.queue.len() as u64;
        Ok(Some(event))
    }

    /// Counts the watch as dropped, once.
    pub(crate) fn count_stalled(&self) {
        if !matches!(self.position, LogPosition::Lagged) {
            self.hub.stats.count_dropped();
        }
    }

    /// Queues an event if the client may see it. A container that it no longer selects counts as removed.
    fn enqueue(&mut self, mut event: Arc<ContainerEvent>) {
        if let Some(selector) = &self.options.selector
            && let Some(container) = &event.container
        {
            let was_selected = self.selected.remove(&container.id);
            if self.selects(selector, container) {
                if event.r#type() == Type::Updated {
                    self.selected.insert(container.id.clone());
                }
            } else if was_selected {
                turn_into_removal(&mut event);
            } else {
                return;
            }
        }
        self.bytes.set(self.bytes.amount() + size(&event));
        self.queue.push_back(event);
    }

    /// A pod that no source has reported matches no selector. Its containers get another event when one has.
    fn selects(&self, selector: &Selector, container: &Container) -> bool {
        self.hub
            .snapshot
            .load()
            .get_or_deleted(&container.pod_uid)
            .is_some_and(|pod| pod.is_selected_by(selector))
    }

    /// Keeps only the newest event of each container, in the place of its oldest.
    fn coalesce(&mut self) {
        let id = |event: &ContainerEvent| event.container.as_ref().map(|container| container.id.clone());
        let mut newest: HashMap<_, _> = self.queue.iter().map(|event| (id(event), event.clone())).collect();
        self.queue = self.queue.iter().filter_map(|event| newest.remove(&id(event))).collect();
        self.hub.stats.count_coalesced();
    }
}

impl Drop for ContainerWatcher {
    fn drop(&mut self) {
        self.hub.containers.wakers.remove(self.waker);
        lock(&self.hub.containers.watches).remove(&self.entry.id);
        self.hub.containers.unpark();
    }
}

fn size(event: &ContainerEvent) -> usize {
    ENTRY_BYTES + event.encoded_len()
}

/// Changes a copy of an event so that it reports the container as removed, without a process or namespaces.
fn turn_into_removal(event: &mut Arc<ContainerEvent>) {
    Arc::make_mut(event).set_type(Type::Removed);
    edit(event, |container| {
        container.pid = 0;
        container.mount_namespace = 0;
        container.network_namespace = 0;
        container.pid_namespace = 0;
    });
}

/// Changes a copy of an event that other watches share.
fn edit(event: &mut Arc<ContainerEvent>, change: impl FnOnce(&mut Container)) {
    if let Some(container) = &mut Arc::make_mut(event).container {
        change(container);
    }
}
