//! The events of one watch on a real node, and the rules that hold for all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use pods_api_cli::compare::differences;
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, ListPodsRequest, WatchPodsRequest};
use pods_api_wire::pod_to_json;
use prost::Message as _;
use serde_json::Value;

use super::served::TIMEOUT;
use crate::harness::eventually;
use crate::support::runtime::node::{connect, executor};

/// The kubelet reports this limit for a pod without one on a node with cgroup v1, some time after its start.
pub(super) const NO_MEMORY_LIMIT: &str = "9007199254740988Ki";

/// An event of a watch.
#[derive(Debug, Clone)]
pub(super) struct WatchedEvent {
    pub(super) kind: EventType,
    pub(super) pod: NamedPod,
}

/// A pod with the two names that tests use.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NamedPod {
    pub(super) uid: String,
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) content: Pod,
}

impl NamedPod {
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let content = Pod::decode(bytes).expect("a pod is a core/v1 Pod");
        let metadata = content.metadata.clone().unwrap_or_default();
        let name = format!("{}/{}", metadata.namespace(), metadata.name());
        Self { uid: metadata.uid().to_owned(), name, content }
    }

    /// The pod as `kubectl get -o json` prints it: without empty fields.
    pub(super) fn to_json(&self) -> Value {
        pod_to_json(&self.content.encode_to_vec()).unwrap()
    }

    /// Removes [`NO_MEMORY_LIMIT`], for a comparison with the same pod at another time.
    pub(super) fn without_late_limit(mut self) -> Self {
        if let Some(resources) = self.content.status.as_mut().and_then(|status| status.resources.as_mut()) {
            resources.limits.retain(|_, limit| limit.string() != NO_MEMORY_LIMIT);
        }
        self
    }

    /// The fields in which a later state of the pod differs, each as one line.
    fn changes(&self, later: &Self) -> Vec<String> {
        let [before, after] = [self, later].map(Self::to_json);
        let text = |value: Option<Value>| value.map_or("nothing".to_owned(), |value| value.to_string());
        let changes = differences("", Some(&before), Some(&after)).into_iter();
        changes
            .map(|change| format!("{}: {} -> {}", change.field, text(change.kubelet), text(change.ours)))
            .collect()
    }

    fn is_static(&self) -> bool {
        let annotations = self.content.metadata.as_ref().map(|metadata| &metadata.annotations);
        annotations
            .and_then(|all| all.get("kubernetes.io/config.source"))
            .is_some_and(|source| source == "file")
    }
}

/// Calls `ListPods` of `/v1alpha1.Pods`.
pub(super) fn list_pods(socket: &Path) -> Result<Vec<NamedPod>, Box<dyn std::error::Error>> {
    executor().block_on(async {
        let mut client = PodsClient::new(connect(socket).await?).max_decoding_message_size(64 << 20);
        let answer = client.list_pods(ListPodsRequest {}).await?.into_inner();
        Ok(answer.pods.iter().map(|pod| NamedPod::decode(pod)).collect())
    })
}

/// Records every event of one watch. The recording thread ends with the server.
pub(super) struct EventLog {
    socket: PathBuf,
    recorder: Arc<EventRecorder>,
}

#[derive(Default)]
struct EventRecorder {
    recording: Mutex<Recording>,
    /// Notified after each event.
    is_longer: Condvar,
}

#[derive(Default)]
struct Recording {
    events: Vec<WatchedEvent>,
    is_synced: bool,
    /// Why the watch ended.
    end: Option<String>,
}

impl EventLog {
    /// Opens a watch and waits until it has sent all pods that exist.
    pub(super) fn watch(socket: &Path) -> Self {
        let log = Self { socket: socket.to_owned(), recorder: Arc::default() };
        let (into, socket) = (log.recorder.clone(), socket.to_owned());
        std::thread::spawn(move || {
            let end = executor().block_on(record(&socket, &into));
            into.recording.lock().unwrap().end =
                Some(end.map_or_else(|error| error.to_string(), |()| "no error".to_owned()));
        });
        eventually("INITIAL_SYNC_COMPLETE", TIMEOUT, || {
            log.check_is_open();
            log.recorder.recording.lock().unwrap().is_synced.then_some(())
        });
        log
    }

    /// How many events there are: a position for [`EventLog::changes`].
    #[track_caller]
    pub(super) fn position(&self) -> usize {
        self.catch_up();
        self.recorder.recording.lock().unwrap().events.len()
    }

    /// Waits for an event after `position` that `matches` accepts. Returns the position after it, or `None`
    /// if there is no such event in time.
    #[track_caller]
    pub(super) fn wait_for(&self, position: usize, matches: impl Fn(&WatchedEvent) -> bool) -> Option<usize> {
        let start = Instant::now();
        let mut next = position;
        let mut recording = self.recorder.recording.lock().unwrap();
        loop {
            if let Some(found) = recording.events[next..].iter().position(&matches) {
                return Some(next + found + 1);
            }
            assert_eq!(recording.end, None, "the watch ended");
            next = recording.events.len();
            let left = TIMEOUT.checked_sub(start.elapsed())?;
            recording = self.recorder.is_longer.wait_timeout(recording, left).unwrap().0;
        }
    }

    /// Describes the events after `position`, for the pods whose names `selects` accepts: one text for each
    /// event.
    #[track_caller]
    pub(super) fn changes(&self, position: usize, selects: impl Fn(&str) -> bool) -> Vec<String> {
        self.catch_up();
        let events = self.since(0);
        let later = events.iter().enumerate().skip(position).filter(|(_, event)| selects(&event.pod.name));
        let text = |(index, event): (usize, &WatchedEvent)| {
            let before = events[..index].iter().rfind(|before| before.pod.uid == event.pod.uid);
            let changes = match (event.kind, before) {
                (EventType::Modified, Some(before)) => before.pod.changes(&event.pod),
                _ => Vec::new(),
            };
            let is_limit_only = !changes.is_empty() && changes.iter().all(|it| it.contains(NO_MEMORY_LIMIT));
            let lines = [vec![format!("{:?} {}", event.kind, event.pod.name)], changes].concat();
            (!is_limit_only).then(|| lines.join("\n  "))
        };
        later.filter_map(text).collect()
    }

    /// Returns the events after `position`, even if the watch has ended.
    pub(super) fn since(&self, position: usize) -> Vec<WatchedEvent> {
        self.recorder.recording.lock().unwrap().events[position..].to_vec()
    }

    /// Waits until the last events are the pods that the server lists now. A list can show a change before
    /// its event arrives.
    #[track_caller]
    fn catch_up(&self) {
        eventually("the events of all listed pods", TIMEOUT, || {
            self.check_is_open();
            let listed: BTreeMap<_, _> =
                list_pods(&self.socket).ok()?.into_iter().map(|pod| (pod.uid, pod.content)).collect();
            let mut watched = BTreeMap::new();
            for event in self.since(0) {
                match event.kind {
                    EventType::Deleted => watched.remove(&event.pod.uid),
                    _ => watched.insert(event.pod.uid, event.pod.content),
                };
            }
            (watched == listed).then_some(())
        });
    }

    #[track_caller]
    fn check_is_open(&self) {
        let end = self.recorder.recording.lock().unwrap().end.clone();
        assert_eq!(end, None, "the watch ended");
    }

    /// Checks the rules that apply to every watch, whatever happens on the node:
    /// - the first event of a UID is ADDED, the last one can be DELETED, and all others are MODIFIED and
    ///   change the pod;
    /// - the last events are the pods that the server lists;
    /// - a pod of the API server has only one UID;
    /// - a static pod has only UIDs that the kubelet gave it. `kubelet_uids` contains them by the pod's name.
    #[track_caller]
    pub(super) fn check(&self, kubelet_uids: &BTreeMap<String, BTreeSet<String>>) {
        self.catch_up();
        let mut events_by_uid = BTreeMap::<String, Vec<WatchedEvent>>::new();
        for event in self.since(0) {
            events_by_uid.entry(event.pod.uid.clone()).or_default().push(event);
        }
        let mut uids = BTreeMap::<String, BTreeSet<String>>::new();
        let mut redundant = Vec::new();
        for (uid, events) in &events_by_uid {
            let name = &events[0].pod.name;
            let kinds: Vec<_> = events.iter().map(|event| event.kind).collect();
            let until_deletion = kinds.strip_suffix(&[EventType::Deleted]).unwrap_or(&kinds);
            let is_in_order = until_deletion.split_first().is_some_and(|(first, others)| {
                *first == EventType::Added && others.iter().all(|kind| *kind == EventType::Modified)
            });
            assert!(is_in_order, "{name} {uid}: wrong order of events: {kinds:?}");
            for pair in events.windows(2) {
                let [before, after] = [&pair[0].pod, &pair[1].pod];
                if before.to_json() == after.to_json() {
                    redundant.push(format!("{name}\n- {:?}\n+ {:?}", before.content, after.content));
                }
            }
            if events[0].pod.is_static() {
                let known = kubelet_uids.get(name);
                assert!(
                    known.is_some_and(|known| known.contains(uid)),
                    "{name}: the kubelet never had the UID {uid}, but {known:?}"
                );
            }
            uids.entry(name.clone()).or_default().insert(uid.clone());
        }
        assert!(redundant.is_empty(), "these events change nothing:\n{}", redundant.join("\n"));
        for (name, uids) in uids {
            let allowed = kubelet_uids.get(&name).map_or(1, BTreeSet::len);
            assert!(uids.len() <= allowed, "{name} has more than one UID: {uids:?}");
        }
    }
}

async fn record(socket: &Path, into: &EventRecorder) -> Result<(), Box<dyn std::error::Error>> {
    let mut client = PodsClient::new(connect(socket).await?);
    let mut stream = client.watch_pods(WatchPodsRequest::default()).await?.into_inner();
    while let Some(event) = stream.message().await? {
        let mut recording = into.recording.lock().unwrap();
        match event.r#type() {
            EventType::InitialSyncComplete => recording.is_synced = true,
            kind => recording.events.push(WatchedEvent { kind, pod: NamedPod::decode(&event.pod) }),
        }
        into.is_longer.notify_all();
    }
    Ok(())
}
