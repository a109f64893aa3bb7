//! An open watch of metadata, and its messages. The worker of the client's connection owns the watch.

use std::sync::Arc;
use std::task::Waker;

use pods_api_net::transport::WorkBudget;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{self, KindStatus, MetadataEvent, ObjectMetadata};

use super::kind::{ITEM_COST, KindWatch};
use super::selected_pods::SelectedPods;
use crate::objects::{ClusterObject, ObjectCache, ObjectKind};
use crate::pod::PodUid;
use crate::watch::event_queue::{EventQueue, QueuedEvent, QueuedWatch};
use crate::watch::hub::HubState;
use crate::watch::{EndReason, SubscribeError, WakerId, WatchKind, WatchOptions};

/// What a client wants to watch.
#[derive(Debug, Default)]
pub(crate) struct MetadataRequest {
    /// Each at most once.
    pub(crate) kinds: Vec<ObjectKind>,
    /// Whether the reason of a status may have the error of an attempt.
    pub(crate) has_details: bool,
    /// Whether the watch tells the namespace of each selected pod.
    pub(crate) has_pod_namespaces: bool,
    /// Whether a deleted Node keeps its last state.
    pub(crate) has_deleted_node: bool,
}

/// An open watch of namespaces and the Node. Dropping it closes the watch.
#[derive(Debug)]
pub(crate) struct MetadataWatcher {
    hub: Arc<HubState>,
    kinds: Vec<ObjectKind>,
    /// One for each kind. Empty after the watch has ended as slow, so that it keeps no log in memory.
    watches: Vec<KindWatch>,
    queue: EventQueue<WaitingEvent>,
    is_marker_queued: bool,
    /// How many of the unread pods were logged before the client last had all events. Their events count as one
    /// burst, although they take several turns.
    burst_pods: usize,
    waker: WakerId,
}

/// An event in the queue. It shares its object with the cache, and is encoded only when it is sent.
#[derive(Debug, Clone)]
pub(super) enum WaitingEvent {
    Updated(ObjectKind, Arc<ClusterObject>),
    Removed(ObjectKind, Arc<ClusterObject>),
    Status(ObjectKind, KindStatus),
    Pods(Arc<PodsEvent>),
    Synced,
}

/// What an event tells about the namespace of some pods.
#[derive(Debug)]
pub(super) struct PodsEvent {
    /// Counts these events in one watch.
    pub(super) number: u64,
    pub(super) news: PodsNews,
    pub(super) pods: Vec<PodUid>,
}

#[derive(Debug)]
pub(super) enum PodsNews {
    /// `None` if their namespace is not known.
    Namespace(Option<Arc<ClusterObject>>),
    Forgotten,
}

/// A newer event makes an older one with the same key needless.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum EventKey {
    Object(ObjectKind, Box<str>),
    Status(ObjectKind),
    /// No event replaces one about pods.
    Pods(u64),
    Synced,
}

impl MetadataWatcher {
    /// Opens a watch, and starts the caches of its kinds. The hub wakes `waker` after each change.
    pub(in crate::watch) fn open(
        hub: Arc<HubState>,
        options: &WatchOptions,
        request: MetadataRequest,
        waker: &Waker,
    ) -> Result<Self, SubscribeError> {
        let queue = EventQueue::open(hub.clone(), options, WatchKind::Metadata)?;
        if hub.metadata.is_closed() {
            return Err(SubscribeError::Closed);
        }

        let waker = hub.metadata.wakers.add(waker);
        let mut watches = Vec::new();
        for &kind in &request.kinds {
            let cache = hub.metadata.add_watch(kind).map(ObjectCache::subscribe);
            let pods = match kind {
                ObjectKind::Namespace => {
                    Some(SelectedPods::new(options.selector.clone(), &hub.metadata.pods, &hub.snapshot))
                }
                ObjectKind::Node => None,
            };
            watches.push(KindWatch::new(kind, cache, pods, &request, &hub.metadata));
        }
        Ok(Self { hub, kinds: request.kinds, watches, queue, is_marker_queued: false, burst_pods: 0, waker })
    }

    fn unread_pods(&self) -> usize {
        self.watches.iter().map(|watch| watch.unread(&self.hub.metadata)).sum()
    }
}

impl QueuedWatch for MetadataWatcher {
    type Message = MetadataEvent;

    fn fill(&mut self, budget: &mut WorkBudget) -> bool {
        if self.queue.is_lagged() {
            return true;
        }
        let unread_before = self.unread_pods();
        if self.queue.len() == 0 {
            self.burst_pods = unread_before;
        }
        let waiting_before = if self.burst_pods > 0 { 0 } else { self.queue.len() };

        // A pod costs up to three items: its entry, its name and its verdict. There are two logs, and half of the
        // budget is left for sending.
        let limit = (budget.left() / (12 * ITEM_COST)).max(1);
        for watch in &mut self.watches {
            watch.fill(&self.hub.metadata, limit, &mut self.queue, budget);
        }
        let read_pods = unread_before.min(2 * limit);
        budget.spend(read_pods * ITEM_COST);
        let unread = self.unread_pods();
        self.burst_pods = self.burst_pods.saturating_sub(limit).min(unread);

        if !self.is_marker_queued && self.watches.iter().all(KindWatch::is_synced) {
            self.queue.push(WaitingEvent::Synced);
            self.is_marker_queued = true;
        }

        // The logs keep the unread pods for this watch.
        let remembered: usize = self.watches.iter().map(KindWatch::remembered_ids).sum();
        self.queue.set_remembered_ids(remembered + unread);
        self.queue.end_burst(waiting_before);
        if self.queue.is_lagged() {
            self.watches.clear();
            self.queue.set_remembered_ids(0);
        }
        unread == 0
    }

    fn next_event(&mut self) -> Result<Option<Arc<MetadataEvent>>, EndReason> {
        let Some(event) = self.queue.pop(self.hub.metadata.is_closed())? else { return Ok(None) };
        let message = event.into_message();
        self.queue.count_sent(&message, message.r#type() == Type::Synced);
        Ok(Some(Arc::new(message)))
    }

    fn count_stalled(&self) {
        self.queue.count_stalled();
    }
}

impl Drop for MetadataWatcher {
    fn drop(&mut self) {
        self.hub.metadata.wakers.remove(self.waker);
        for kind in &self.kinds {
            self.hub.metadata.remove_watch(*kind);
        }
    }
}

impl WaitingEvent {
    fn into_message(self) -> MetadataEvent {
        match self {
            Self::Updated(kind, object) => {
                MetadataEvent { object: Some(object.to_message()), ..message(Type::Updated, kind) }
            }
            Self::Removed(kind, object) => {
                let ObjectMetadata { name, uid, .. } = object.to_message();
                let object = ObjectMetadata { name, uid, ..ObjectMetadata::default() };
                MetadataEvent { object: Some(object), ..message(Type::Removed, kind) }
            }
            Self::Status(kind, status) => {
                MetadataEvent { status: Some(status), ..message(Type::Status, kind) }
            }
            Self::Pods(event) => {
                let (r#type, object) = match &event.news {
                    PodsNews::Namespace(namespace) => {
                        (Type::PodNamespace, namespace.as_deref().map(ClusterObject::to_message))
                    }
                    PodsNews::Forgotten => (Type::PodForgotten, None),
                };
                let pod_uids = event.pods.iter().map(PodUid::to_string).collect();
                MetadataEvent { object, pod_uids, ..message(r#type, ObjectKind::Namespace) }
            }
            Self::Synced => MetadataEvent { r#type: Type::Synced.into(), ..MetadataEvent::default() },
        }
    }
}

impl QueuedEvent for WaitingEvent {
    type Key = EventKey;

    fn key(&self) -> EventKey {
        match self {
            Self::Updated(kind, object) | Self::Removed(kind, object) => {
                EventKey::Object(*kind, object.name.clone())
            }
            Self::Status(kind, _) => EventKey::Status(*kind),
            Self::Pods(event) => EventKey::Pods(event.number),
            Self::Synced => EventKey::Synced,
        }
    }

    fn held_bytes(&self) -> usize {
        match self {
            Self::Updated(_, object) | Self::Removed(_, object) => object.text_bytes(),
            Self::Status(_, status) => status.reason.len(),
            Self::Pods(event) => {
                let uids: usize = event.pods.iter().map(|pod| size_of::<PodUid>() + pod.as_str().len()).sum();
                match &event.news {
                    PodsNews::Namespace(Some(namespace)) => uids + namespace.text_bytes(),
                    _ => uids,
                }
            }
            Self::Synced => 0,
        }
    }
}

/// A message with only its type and its kind.
fn message(r#type: Type, kind: ObjectKind) -> MetadataEvent {
    let kind = match kind {
        ObjectKind::Namespace => v1::ObjectKind::Namespace,
        ObjectKind::Node => v1::ObjectKind::Node,
    };
    MetadataEvent { r#type: r#type.into(), kind: kind.into(), ..MetadataEvent::default() }
}
