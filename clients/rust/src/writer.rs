//! The state of a cache, and its one writer: the task that follows a watch, or a test.

use std::collections::HashMap;
use std::mem::take;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::sync::{Notify, watch};
use tokio::time::timeout_at;

use crate::changes::ChangeQueue;
use crate::entry::now;
use crate::kubelet::is_static;
use crate::metadata::{CachedPods, MetadataStore};
use crate::rule::HiddenFields;
use crate::store::{DeletedPod, Store};
use crate::waiting::WaitingPods;
use crate::{Change, Error, Event, Index, Options, Pod, PodExt as _, Watch};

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
    pub(crate) fn update_metadata(&self, update: impl FnOnce(&mut MetadataStore, &CachedPods)) {
        let mut state = self.write();
        let (metadata, pods) = state.store.metadata_with_pods();
        update(metadata, pods);
        state.release_waiting();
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
            self.write().release_waiting();
        }
    }
}

impl CacheState {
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

    fn release_waiting(&mut self) {
        let released = self.waiting.release(|pod| self.store.metadata.expects_namespace_of(pod), now());
        for queue in self.queues.values_mut() {
            for pod in &released {
                queue.push(Change::Added(pod.clone()));
            }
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
        state.release_waiting();
        if state.waiting.next_due().is_some() {
            self.state.pod_waits.notify_one();
        }
    }
}
