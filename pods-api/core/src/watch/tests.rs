//! Tests of the whole engine: a store's writer, the hub, and clients that check each message.

mod churn;
mod limits;
mod masked;
mod model;
mod resume;
mod sequence;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent};
use prost::Message as _;

use super::history::HistoryLimits;
use super::{Contract, EndReason, EventMessage, Hub, Next, Publisher, View, WatchOptions, Watcher};
use crate::pod::testing::{PodSketch, decode_message};
use crate::pod::{
    ArcCell, ByteMeter, ChangeKind, EventSink, Now, PodChange, Revision, Selector, Snapshot, SourceId,
    StoreConfig, StoreWriter, Update,
};

/// The generation of each pod by UID, as in a list or as a client knows it.
type State = BTreeMap<String, i64>;

/// A history that keeps every change.
const UNLIMITED: HistoryLimits = HistoryLimits { changes: usize::MAX, bytes: usize::MAX };

/// An event as the writer published it.
#[derive(Debug, Clone, PartialEq)]
struct Event {
    revision: u64,
    kind: ChangeKind,
    uid: String,
    generation: i64,
}

/// All published events.
#[derive(Debug, Clone, Default)]
struct PublishedEvents(Arc<Mutex<Vec<Event>>>);

/// Records each event, then publishes it.
struct RecordingPublisher {
    publisher: Publisher,
    events: PublishedEvents,
}

impl EventSink for RecordingPublisher {
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        let events = changes.iter().map(|change| Event {
            revision: change.revision().0,
            kind: change.kind(),
            uid: change.record().uid().to_string(),
            generation: generation_of(change.record().pod_bytes()),
        });
        self.events.0.lock().unwrap().extend(events);
        self.publisher.publish(snapshot, changes);
    }
}

impl PublishedEvents {
    /// Returns the events after `revision`.
    fn after(&self, revision: u64) -> Vec<Event> {
        let events = self.0.lock().unwrap();
        events[events.partition_point(|event| event.revision <= revision)..].to_vec()
    }

    /// Returns the pods after all events up to `revision`.
    fn state_at(&self, revision: u64) -> State {
        let mut state = State::new();
        for event in self.0.lock().unwrap().iter().take_while(|event| event.revision <= revision) {
            match event.kind {
                ChangeKind::Deleted => state.remove(&event.uid),
                _ => state.insert(event.uid.clone(), event.generation),
            };
        }
        state
    }
}

fn generation_of(pod: &[u8]) -> i64 {
    Pod::decode(pod).unwrap().metadata.unwrap().generation()
}

fn state_of(snapshot: &Snapshot) -> State {
    snapshot.iter().map(|record| (record.uid().to_string(), generation_of(record.pod_bytes()))).collect()
}

/// A store's writer, which the test calls directly, and the hub that it publishes to.
struct Node {
    hub: Hub,
    writer: StoreWriter<RecordingPublisher>,
    snapshot: Arc<ArcCell<Snapshot>>,
    meter: ByteMeter,
    events: PublishedEvents,
    /// The pods that the next [`Node::publish`] publishes.
    pods: BTreeMap<String, PodSketch>,
    last_generation: u64,
}

impl Node {
    /// Creates a node without a history, so that only watches keep old states in memory.
    fn new(max_pinned_bytes: usize) -> Self {
        Self::with_history(max_pinned_bytes, HistoryLimits { changes: 0, bytes: 0 }, 0)
    }

    fn with_history(max_pinned_bytes: usize, limits: HistoryLimits, first_revision: u64) -> Self {
        let snapshot = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let (hub, publisher) = Hub::with_history(snapshot.clone(), meter.clone(), max_pinned_bytes, limits);
        let events = PublishedEvents::default();
        let sink = RecordingPublisher { publisher, events: events.clone() };
        let store = StoreConfig {
            tombstones_kept_for: Duration::ZERO,
            first_revision: Revision(first_revision),
            ..StoreConfig::default()
        };
        let writer = StoreWriter::new(snapshot.clone(), meter.clone(), &store, sink);
        Self { hub, writer, snapshot, meter, events, pods: BTreeMap::new(), last_generation: 0 }
    }

    /// Creates a node with this number of pods. Their UIDs are `000`, `001` and so on.
    fn with_pods(pods: usize) -> Self {
        let mut node = Self::new(usize::MAX);
        (0..pods).for_each(|number| node.stage(&format!("{number:03}")));
        node.publish();
        node
    }

    /// Adds or changes a pod without publishing it.
    fn stage(&mut self, uid: &str) {
        let sketch = self.pods.remove(uid).unwrap_or_else(|| PodSketch::new(uid));
        self.stage_as(uid, sketch);
    }

    fn stage_as(&mut self, uid: &str, sketch: PodSketch) {
        self.last_generation += 1;
        self.pods.insert(uid.to_owned(), sketch.generation(self.last_generation));
    }

    /// Publishes all pods in one update.
    fn publish(&mut self) {
        let pods = self.pods.values().map(PodSketch::source_pod).collect();
        self.apply(Update::Set { source: SourceId::Manifest, pods });
    }

    fn put(&mut self, uid: &str) {
        self.stage(uid);
        let pod = self.pods[uid].source_pod();
        self.apply(Update::Changes { source: SourceId::Manifest, pods: vec![pod], gone: Vec::new() });
    }

    fn remove(&mut self, uid: &str) {
        self.pods.remove(uid);
        self.apply(Update::Changes { source: SourceId::Manifest, pods: Vec::new(), gone: vec![uid.into()] });
    }

    fn apply(&mut self, update: Update) {
        self.writer.apply([update], Now { instant: Instant::now(), unix_seconds: 1_700_000_000 });
    }

    /// The memory of the current pods and of the history.
    fn kept_bytes(&self) -> usize {
        let pods = self.snapshot.load();
        pods.held_bytes() + usize::try_from(self.hub.stats().history_bytes()).unwrap()
    }

    fn list(&self) -> State {
        state_of(&self.snapshot.load())
    }

    fn watch(&self, options: WatchOptions) -> Client {
        Client::new(self.hub.subscribe(View::whole(Contract::V1alpha1), options).unwrap())
    }
}

/// A client that applies each message to its state, and checks that the server may send it.
#[derive(Debug)]
struct Client {
    watcher: Watcher,
    /// The revision of the snapshot with which the watch starts.
    since: u64,
    state: State,
    /// The events after the initial sync: kind, UID and generation.
    events: Vec<(ChangeKind, String, i64)>,
    /// Whether the client has received INITIAL_SYNC_COMPLETE.
    synced: bool,
    last_uid: Option<String>,
    /// The newest generation of each pod that was sent, also of deleted ones.
    newest: State,
}

impl Client {
    fn new(watcher: Watcher) -> Self {
        Self {
            since: watcher.revision().0,
            watcher,
            state: State::new(),
            events: Vec::new(),
            synced: false,
            last_uid: None,
            newest: State::new(),
        }
    }

    /// Receives up to `messages` messages. If there are fewer, returns what the watch returned instead.
    fn take(&mut self, messages: usize) -> Option<Next> {
        for _ in 0..messages {
            match self.watcher.next() {
                Next::Message(message) => self.receive(&message),
                other => return Some(other),
            }
        }
        None
    }

    /// Receives all messages. Returns the reason if the watch has ended.
    fn drain(&mut self) -> Option<EndReason> {
        match self.take(usize::MAX) {
            Some(Next::End(reason)) => Some(reason),
            _ => None,
        }
    }

    fn receive(&mut self, message: &EventMessage) {
        let event: WatchPodsEvent = decode_message(&message.to_bytes());
        if event.r#type() == EventType::InitialSyncComplete {
            assert!(event.pod.is_empty());
            assert!(!std::mem::replace(&mut self.synced, true), "one marker");
            return;
        }
        let pod = Pod::decode(event.pod.clone()).unwrap();
        let metadata = pod.metadata.unwrap();
        let uid = metadata.uid().to_owned();
        if !self.synced {
            assert_eq!(event.r#type(), EventType::Added, "nothing but ADDED before the marker");
            assert!(self.last_uid.as_ref() < Some(&uid), "in UID order");
            self.last_uid = Some(uid.clone());
        }
        let kind = match event.r#type() {
            EventType::Added => ChangeKind::Added,
            EventType::Modified => ChangeKind::Modified,
            EventType::Deleted => ChangeKind::Deleted,
            other => panic!("unexpected {other:?}"),
        };
        if kind == ChangeKind::Deleted {
            assert!(self.state.remove(&uid).is_some(), "DELETED of {uid}, which the client does not know");
            assert!(pod.spec.is_none() && pod.status.is_none() && metadata.generation.is_none());
        } else {
            let generation = metadata.generation();
            let had = self.state.insert(uid.clone(), generation);
            assert_eq!(had.is_some(), kind == ChangeKind::Modified, "{kind:?} of {uid}");
            let newest = self.newest.insert(uid.clone(), generation);
            assert!(newest < Some(generation) || had.is_none(), "{uid} went back in time");
        }
        if self.synced {
            self.events.push((kind, uid, metadata.generation()));
        }
    }
}

/// The events that a fast client receives after its initial sync.
fn expected_events(published: &PublishedEvents, since: u64) -> Vec<(ChangeKind, String, i64)> {
    let generation = |event: &Event| if event.kind == ChangeKind::Deleted { 0 } else { event.generation };
    published.after(since).iter().map(|event| (event.kind, event.uid.clone(), generation(event))).collect()
}

fn options(queue_capacity: usize, coalesce: bool) -> WatchOptions {
    WatchOptions { queue_capacity, coalesce, ..WatchOptions::default() }
}

fn selecting(selector: &str) -> Option<Arc<Selector>> {
    Some(Arc::new(Selector::parse(selector).unwrap()))
}
