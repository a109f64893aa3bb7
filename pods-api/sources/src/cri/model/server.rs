//! The code under test: the tracker of the runtime and the store's writer, connected as the threads connect
//! them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use pods_api_core::pod::status::{RuntimeFacts, RuntimePod};
use pods_api_core::pod::{
    ArcCell, ByteMeter, ContainerId, Now, Pid, RuntimeHint, RuntimeLink, Snapshot, SourceId, StoreConfig,
    StoreWriter, Update,
};
use tokio::sync::mpsc;

use super::runtime::ModelRuntime;
use super::spec::UID;
use crate::cri::client::{KnownPod, Listing, LookupScope};
use crate::cri::events::RuntimeEvent;
use crate::cri::pod_tracker::{ChangedPod, PodTracker};
use crate::cri::session::TaskResult;
use crate::cri::{EventSource, RuntimeHints, RuntimeStatus};

pub(super) struct ModelServer {
    pub(super) store: StoreWriter<()>,
    /// What the tracker has sent, and the store has not received yet.
    pub(super) updates: VecDeque<Update>,
    /// What the runtime has answered, and the tracker has not received yet.
    pub(super) answers: Vec<TaskResult>,
    /// The containers whose first process the kernel watches.
    pub(super) watched: BTreeSet<ContainerId>,
    pub(super) is_connected: bool,
    pub(super) has_sent_all: bool,
    /// Whether the store has the state of the pod in the runtime.
    pub(super) has_read_pod: bool,
    pub(super) tracker: PodTracker,
    has_events: bool,
    context: Arc<RuntimeLink>,
    store_hints: mpsc::Receiver<RuntimeHint>,
    pub(super) published: Arc<ArcCell<Snapshot>>,
    last_list: Now,
}

impl ModelServer {
    pub(super) fn new(has_events: bool, has_ebpf: bool, booted_at: i64, now: Now) -> Self {
        let status = Arc::<RuntimeStatus>::default();
        let published = Arc::<ArcCell<Snapshot>>::default();
        let (hints, store_hints) = RuntimeHints::new(status);
        let facts = RuntimeFacts {
            name: "containerd".into(),
            had_pods: false,
            booted: pods_api_core::pod::status::testing::instant_of(booted_at, now),
        };
        let config = StoreConfig {
            required: vec![SourceId::ApiServer, SourceId::Cri],
            has_prober: true,
            ..StoreConfig::default()
        };
        let store = StoreWriter::new(published.clone(), ByteMeter::default(), &config, ());
        Self {
            store,
            updates: VecDeque::new(),
            answers: Vec::new(),
            watched: BTreeSet::new(),
            is_connected: false,
            has_sent_all: false,
            has_read_pod: false,
            tracker: PodTracker::new(has_ebpf),
            has_events,
            context: Arc::new(RuntimeLink { facts, decisions: Arc::new(hints) }),
            store_hints,
            published,
            last_list: now,
        }
    }

    /// The pod that clients get.
    pub(super) fn served(&self) -> Option<Bytes> {
        self.published.load().get(UID).map(|record| record.pod()).filter(|_| self.store.readiness.is_ready())
    }

    pub(super) fn connect(&mut self) {
        if !std::mem::replace(&mut self.is_connected, true) {
            self.tracker.start_over();
        }
    }

    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.answers = Vec::new();
        let ended = self.tracker.show_all_ends();
        self.send(ended);
        if !self.has_sent_all {
            self.updates.push_back(Update::Disconnected(SourceId::Cri));
        }
    }

    pub(super) fn receive_event(&mut self, event: RuntimeEvent, now: Now) {
        if self.is_connected && self.has_events {
            let changed = self.tracker.apply_event(event, now.instant);
            self.send(changed);
        }
    }

    pub(super) fn receive_hint(&mut self, hint: RuntimeHint, now: Now) {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(now.unix_seconds.cast_unsigned());
        let events = if self.has_events { EventSource::Containerd } else { EventSource::None };
        let changed = self.tracker.apply_hint(hint, self.is_connected.then_some(events), now.instant, time);
        self.send(changed);
    }

    /// Makes the calls that are due.
    pub(super) fn call(&mut self, runtime: &ModelRuntime, now: Now) {
        while let Ok(hint) = self.store_hints.try_recv() {
            self.receive_hint(hint, now);
        }
        if !self.is_connected {
            return;
        }
        self.tracker.has_events = self.has_events;
        self.tracker.advance(now.instant);
        let is_listing = self.answers.iter().any(|answer| matches!(answer, TaskResult::List(_)));
        if !is_listing && self.tracker.take_list_request() {
            let mut pods = BTreeMap::new();
            if !runtime.sandboxes.is_empty() {
                pods.insert(UID.into(), runtime.list());
            }
            self.answers.push(TaskResult::List(Ok(Listing { requested_at: now.instant, pods })));
            self.last_list = now;
        }
        while let Some((uid, known)) = self.tracker.next_read() {
            let mut known = known.unwrap_or_else(|| KnownPod::new(runtime.list(), now.instant));
            let mut unread = known.unread();
            let containers: Vec<_> =
                runtime.containers.iter().filter(|it| unread.contains(&it.id)).cloned().collect();
            unread.sandboxes.extend(known.take_outdated_sandboxes(&containers).sandboxes);
            let sandboxes = runtime.sandboxes.iter().filter(|it| unread.sandboxes.contains_key(&it.id));
            let statuses = (sandboxes.cloned().collect(), containers);
            self.answers.push(TaskResult::Read(uid, Ok(known.complete(now.instant, statuses))));
        }
        while let Some((id, scope)) = self.tracker.next_lookup() {
            let mut found = runtime.list();
            found.sandboxes.retain(|sandbox, _| scope == LookupScope::All && sandbox.as_str() == id.as_str());
            found.containers.retain(|container, _| *container == id);
            let found = found.contains(&id).then(|| (UID.into(), found));
            self.answers.push(TaskResult::Lookup((id, scope), Ok(found)));
        }
        while let Some(id) = self.tracker.next_first_process() {
            self.answers.push(TaskResult::FirstProcess(id, Ok(Pid::new(7))));
        }
    }

    /// Lets one of the answers arrive. A read can fail instead.
    pub(super) fn receive_answer(&mut self, index: usize, fails: bool, now: Now) {
        let mut changed = Vec::new();
        match self.answers.remove(index) {
            TaskResult::List(Ok(list)) => changed = self.tracker.apply_list(&list, Duration::from_secs(600)),
            TaskResult::Read(uid, _) if fails => changed.extend(self.tracker.fail_read(&uid, now.instant)),
            TaskResult::Read(uid, Ok(read)) => {
                changed.extend(self.tracker.apply_read(&uid, read, now.instant));
            }
            TaskResult::Lookup(lookup, Ok(found)) => self.tracker.apply_lookup(&lookup, found, now.instant),
            TaskResult::FirstProcess(id, Ok(first)) => {
                self.tracker.apply_first_process(&id, first.is_some(), now.instant);
                self.watched.insert(id);
            }
            _ => unreachable!("the simulated runtime gives no other answers"),
        }
        self.send(changed);
        if let Some(pods) = self.tracker.take_initial_pods() {
            let pods = pods.into_iter().map(|(uid, pod)| (uid, self.context.wrap(pod))).collect();
            let absent = self.context.wrap(Some(RuntimePod::absent(self.last_list.instant)));
            self.updates.push_back(Update::LiveSet { pods, absent });
            self.has_sent_all = true;
        }
    }

    fn send(&mut self, pods: impl IntoIterator<Item = ChangedPod>) {
        for (uid, pod) in pods.into_iter().filter(|_| self.has_sent_all) {
            self.updates.push_back(Update::Live { pods: vec![(uid, self.context.wrap(pod))] });
        }
    }
}
