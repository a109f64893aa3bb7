//! Decides which event a watch of containers sends next. The worker of the client's connection owns the
//! watch.

use std::collections::HashSet;
use std::sync::Arc;
use std::task::Waker;

use pods_api_net::transport::WorkBudget;
use pods_api_process::lock;
use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::{Container, ContainerEvent};
use prost::Message as _;

use crate::pod::Selector;
use crate::watch::event_queue::{EventQueue, QueuedEvent, QueuedWatch};
use crate::watch::hub::HubState;
use crate::watch::log::LogReader;
use crate::watch::{EndReason, SubscribeError, WakerId, WatchKind, WatchOptions};

/// The optional fields that the caller's rule shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ContainerFields {
    pub(crate) has_name: bool,
    pub(crate) has_cgroup_path: bool,
    pub(crate) has_image: bool,
}

/// An open watch of containers. Dropping it closes the watch.
#[derive(Debug)]
pub(crate) struct ContainerWatcher {
    hub: Arc<HubState>,
    selector: Option<Arc<Selector>>,
    fields: ContainerFields,
    position: LogPosition,
    queue: EventQueue<Arc<ContainerEvent>>,
    /// With a selector, the running containers that the client has got.
    selected: HashSet<String>,
    waker: WakerId,
}

#[derive(Debug)]
enum LogPosition {
    /// The thread has not read all containers yet.
    BeforeStart,
    At(LogReader<Arc<ContainerEvent>>),
    Lagged,
}

impl ContainerWatcher {
    /// Opens a watch, and notifies the thread `containers`. The hub wakes `waker` after each publication.
    pub(in crate::watch) fn open(
        hub: Arc<HubState>,
        options: WatchOptions,
        fields: ContainerFields,
        waker: &Waker,
    ) -> Result<Self, SubscribeError> {
        let queue = EventQueue::open(hub.clone(), &options, WatchKind::Containers)?;
        if hub.containers.is_closed() {
            return Err(SubscribeError::Closed);
        }

        let waker = hub.containers.wakers.add(waker);
        lock(&hub.containers.watches).insert(queue.id());
        hub.containers.unpark();
        Ok(Self {
            hub,
            selector: options.selector,
            fields,
            position: LogPosition::BeforeStart,
            queue,
            selected: HashSet::new(),
            waker,
        })
    }

    /// Queues all containers and the event `Synced`. Does nothing until the thread has read all containers.
    fn enqueue_start(&mut self) {
        let Some((containers, reader)) = self.hub.containers.start() else { return };
        for event in containers {
            self.enqueue(event);
        }
        let mut synced = ContainerEvent::default();
        synced.set_type(Type::Synced);
        self.queue.push(synced.into());
        self.position = LogPosition::At(reader);
    }

    /// Queues an event if the client may see it. A container that it no longer selects counts as removed.
    fn enqueue(&mut self, mut event: Arc<ContainerEvent>) {
        if let Some(selector) = &self.selector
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
        self.queue.push(event);
    }

    /// A pod that no source has reported matches no selector. Its containers get another event when one has.
    fn selects(&self, selector: &Selector, container: &Container) -> bool {
        self.hub
            .snapshot
            .load()
            .get_or_deleted(&container.pod_uid)
            .is_some_and(|pod| pod.is_selected_by(selector))
    }
}

impl QueuedWatch for ContainerWatcher {
    type Message = ContainerEvent;

    fn fill(&mut self, _: &mut WorkBudget) -> bool {
        if self.queue.is_lagged() {
            return true;
        }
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

        self.queue.set_remembered_ids(self.selected.len());
        self.queue.end_burst(waiting_before);
        if self.queue.is_lagged() {
            self.position = LogPosition::Lagged;
        }
        true
    }

    fn next_event(&mut self) -> Result<Option<Arc<ContainerEvent>>, EndReason> {
        let Some(mut event) = self.queue.pop(self.hub.containers.is_closed())? else { return Ok(None) };

        // Remove what the caller's rule hides.
        if !self.fields.has_name {
            edit(&mut event, |container| container.name.clear());
        }
        if !self.fields.has_cgroup_path {
            edit(&mut event, |container| container.cgroup_path.clear());
        }
        if !self.fields.has_image {
            edit(&mut event, |container| container.image.clear());
        }

        self.queue.count_sent(&*event, event.r#type() == Type::Synced);
        Ok(Some(event))
    }

    fn count_stalled(&self) {
        self.queue.count_stalled();
    }
}

impl Drop for ContainerWatcher {
    fn drop(&mut self) {
        self.hub.containers.wakers.remove(self.waker);
        lock(&self.hub.containers.watches).remove(&self.queue.id());
        self.hub.containers.unpark();
    }
}

impl QueuedEvent for Arc<ContainerEvent> {
    type Key = Option<String>;

    fn key(&self) -> Self::Key {
        self.container.as_ref().map(|container| container.id.clone())
    }

    fn held_bytes(&self) -> usize {
        self.encoded_len()
    }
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
