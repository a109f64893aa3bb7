//! The state of a cache, and its one writer: the task that follows a watch, or a test.

use std::collections::HashMap;
use std::mem::{discriminant, take};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::sync::{Notify, watch};
use tokio::time::timeout_at;

use crate::changes::ChangeQueue;
use crate::entry::now;
use crate::kubelet::is_static;
use crate::metadata::KindState;
use crate::rule::HiddenFields;
use crate::store::{DeletedPod, Store};
use crate::waiting::WaitingPods;
use crate::{Change, Error, Event, Index, ObjectMetadata, Options, Pod, PodExt as _, Watch};

#[derive(Debug)]
pub(crate) struct SharedState {
    /// The writer changes the store and fills the queues in one step. Each reader empties its queue.
    state: RwLock<CacheState>,
    /// Tells [`SharedState::end_waits`] that a pod waits for its namespace.
    pod_waits: Notify,
    /// The stream of pods tells that of metadata to repeat a denied call.
    pub(crate) retry_metadata: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct CacheState {
    pub(crate) store: Store,
    pub(crate) has_synced: bool,
    /// Whether new pods wait for their namespaces.
    pub(crate) lets_pods_wait: bool,
    pub(crate) waiting: WaitingPods,
    pub(crate) queues: HashMap<u64, ChangeQueue>,
    pub(crate) next_number: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct CacheWriter {
    pub(crate) state: Arc<SharedState>,
    /// Tells the clones of the cache why it is stale.
    pub(crate) problem: watch::Sender<Option<Error>>,
}

impl SharedState {
    pub(crate) fn new(options: &Options) -> Self {
        let state = CacheState {
            store: Store::new(options),
            lets_pods_wait: options.has_namespaces,
            ..CacheState::default()
        };
        Self { state: RwLock::new(state), pod_waits: Notify::new(), retry_metadata: Notify::new() }
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, CacheState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the namespaces or the Node, and passes on the pods that have waited for that.
    pub(crate) fn update_metadata(&self, update: impl FnOnce(&mut CacheState)) {
        let mut state = self.write();
        let before = state.store.metadata.namespace_state().clone();
        update(&mut state);
        state.note_namespace_state(&before);
        state.release_overdue();
    }

    /// Passes on each pod that has waited long enough. Never returns.
    pub(crate) async fn end_waits(&self) {
        loop {
            let next_due = self.read().waiting.next_due();
            match next_due {
                Some(due) => {
                    let _ = timeout_at(due.into(), self.pod_waits.notified()).await;
                }
                None => self.pod_waits.notified().await,
            }
            self.write().release_overdue();
        }
    }
}

impl CacheState {
    /// Notes what the server has said about the namespace of these pods, and passes it on to the readers.
    pub(crate) fn tell(&mut self, pods: &[String], namespace: Option<&Arc<ObjectMetadata>>) {
        if let Some(namespace) = namespace {
            self.store.metadata.of_pods.update(namespace);
        }
        for uid in pods {
            let (metadata, cached) = self.store.metadata_with_pods();
            let has_got_namespace = metadata.of_pods.tell(uid, namespace, cached);
            if let Some(pod) = self.waiting.get(uid).cloned() {
                self.release_unless_expecting(&pod);
            } else if has_got_namespace {
                self.renew_if_namespace_is_known(uid);
            }
        }
    }

    /// Passes on to the readers what follows from a new state of the namespaces.
    fn note_namespace_state(&mut self, before: &KindState) {
        if discriminant(self.store.metadata.namespace_state()) == discriminant(before) {
            return;
        }
        if matches!(before, KindState::Forbidden(_)) {
            // The server tells the namespaces of pods before it says that the refusal has ended.
            for pod in self.store.pods().collect::<Vec<_>>() {
                self.renew_if_namespace_is_known(pod.uid());
            }
        }
        for pod in self.waiting.all() {
            self.release_unless_expecting(&pod);
        }
    }

    fn renew_if_namespace_is_known(&mut self, uid: &str) {
        if self.store.metadata.namespace_of(uid).is_ok()
            && let Some(change) = self.store.renew(uid)
        {
            self.report(&change);
        }
    }

    /// Adds a change to the queues, unless its pod waits.
    fn report(&mut self, change: &Change) {
        match change {
            Change::Added(pod) if self.lets_pods_wait && self.store.metadata.expects_namespace_of(pod) => {
                self.waiting.add(pod.clone(), now());
            }
            Change::Modified { new, .. } if self.waiting.update(new) => {}
            Change::Deleted(pod) if self.waiting.remove(pod) => {
                for queue in self.queues.values_mut() {
                    queue.push_added_and_deleted(pod);
                }
            }
            _ => {
                for queue in self.queues.values_mut() {
                    queue.push(change.clone());
                }
            }
        }
    }

    fn release(&mut self, pod: &Arc<Pod>) {
        self.waiting.remove(pod);
        for queue in self.queues.values_mut() {
            queue.push(Change::Added(pod.clone()));
        }
    }

    fn release_unless_expecting(&mut self, pod: &Arc<Pod>) {
        if !self.store.metadata.expects_namespace_of(pod) {
            self.release(pod);
        }
    }

    fn release_overdue(&mut self) {
        while let Some(pod) = self.waiting.overdue(now()) {
            self.release(&pod);
        }
        for queue in self.queues.values_mut() {
            self.waiting.check_initial_pods(queue);
        }
    }
}

impl CacheWriter {
    pub(crate) async fn follow(&self, mut events: Watch) {
        let mut synced = Vec::new();
        let mut was_refused = false;
        loop {
            match events.recv().await {
                Ok(Event::SyncStarted) => {
                    synced.clear();
                    // The agent has been admitted, probably also to the namespaces and the Node.
                    if take(&mut was_refused) && self.state.write().store.metadata.await_after_denial() {
                        self.state.retry_metadata.notify_one();
                    }
                }
                Ok(Event::SyncPod(pod)) => synced.push(pod),
                Ok(Event::SyncDone) => {
                    self.sync(take(&mut synced), events.take_deleted_pods(), &events.hidden_fields());
                }
                Ok(Event::Resumed) => {
                    self.set_problem(None);
                }
                Ok(Event::Updated(pod)) => self.put(pod),
                Ok(Event::Deleted(pod)) => self.delete(pod.uid()),
                Err(error) => {
                    if matches!(error, Error::OnlyStaticPods) {
                        self.replace_static_pods(take(&mut synced));
                    }
                    was_refused |= error.is_refusal();
                    let last = self.set_problem(Some(error.clone()));
                    if error.is_news_after(last.as_ref()) {
                        tracing::warn!(%error, "the cache of pods is stale");
                    }
                }
            }
        }
    }

    /// Replaces all pods and adds the `deleted` ones, which makes the cache current.
    pub(crate) fn sync(&self, pods: Vec<Arc<Pod>>, deleted: Vec<DeletedPod>, hidden: &HiddenFields) {
        let mut has_new_rule = false;
        self.apply(|store| {
            let changes = store.replace(pods, now());
            has_new_rule = store.set_hidden(hidden);
            store.add_deleted(deleted, now());
            changes
        });
        if has_new_rule && !hidden.paths.is_empty() {
            tracing::warn!(
                fields = hidden.paths.join("+"),
                "the access rule hides fields that the cache of pods needs, so its results can be incomplete; \
                 add them to the fields of the rule"
            );
            let checks = Index::ALL.map(|index| self.state.read().store.check_index(index));
            for error in checks.into_iter().filter_map(Result::err) {
                tracing::warn!(%error, "an index of the cache of pods finds nothing");
            }
        }
        self.set_problem(None);
    }

    fn replace_static_pods(&self, mut pods: Vec<Arc<Pod>>) {
        self.apply(|store| {
            // A field mask of pods-api can have removed the mark of a static pod.
            let is_kept = |old: &Arc<Pod>| !is_static(old) && pods.iter().all(|pod| pod.uid() != old.uid());
            pods.extend(store.pods().filter(is_kept).collect::<Vec<_>>());
            store.replace(pods, now())
        });
    }

    pub(crate) fn put(&self, pod: Arc<Pod>) {
        self.apply(|store| store.put(pod, now()));
    }

    pub(crate) fn delete(&self, uid: &str) {
        self.apply(|store| store.remove(uid, now()));
    }

    /// Returns the previous problem.
    pub(crate) fn set_problem(&self, problem: Option<Error>) -> Option<Error> {
        // Under the lock, so that a new reader gets a refusal exactly once.
        let state = &mut *self.state.write();
        if problem.is_none() && !state.has_synced {
            state.has_synced = true;
            for queue in state.queues.values_mut() {
                state.waiting.end_initial_pods(queue);
            }
        }
        for queue in state.queues.values_mut() {
            queue.set_problem(problem.as_ref());
        }
        self.problem.send_replace(problem)
    }

    fn apply<C: IntoIterator<Item = Change>>(&self, update: impl FnOnce(&mut Store) -> C) {
        let mut state = self.state.write();
        for change in update(&mut state.store) {
            state.report(&change);
        }
        state.release_overdue();
        if state.waiting.next_due().is_some() {
            self.state.pod_waits.notify_one();
        }
    }
}
