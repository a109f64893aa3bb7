//! The state of a cache, and its one writer: the task that follows a watch, or a test.

use std::collections::HashMap;
use std::mem::take;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use tokio::sync::watch;

use crate::changes::ChangeQueue;
use crate::kubelet::is_static;
use crate::rule::HiddenFields;
use crate::store::Store;
use crate::{Change, Error, Event, Index, Options, Pod, PodExt as _, Watch};

/// The writer changes the store and fills the queues in one step. Each reader empties its queue.
#[derive(Debug)]
pub(crate) struct SharedState(RwLock<CacheState>);

#[derive(Debug, Default)]
pub(crate) struct CacheState {
    pub(crate) store: Store,
    pub(crate) has_synced: bool,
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
        Self(RwLock::new(CacheState { store: Store::new(options), ..CacheState::default() }))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, CacheState> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CacheWriter {
    pub(crate) async fn follow(&self, mut events: Watch) {
        let mut synced = Vec::new();
        loop {
            match events.recv().await {
                Ok(Event::SyncStarted) => synced.clear(),
                Ok(Event::SyncPod(pod)) => synced.push(pod),
                Ok(Event::SyncDone) => self.sync(take(&mut synced), &events.hidden_fields()),
                Ok(Event::Resumed) => {
                    self.set_problem(None);
                }
                Ok(Event::Updated(pod)) => self.put(pod),
                Ok(Event::Deleted(pod)) => self.delete(pod.uid()),
                Err(error) => {
                    if matches!(error, Error::OnlyStaticPods) {
                        self.replace_static_pods(take(&mut synced));
                    }
                    let last = self.set_problem(Some(error.clone()));
                    if last.is_none_or(|last| last.to_string() != error.to_string()) {
                        tracing::warn!(%error, "the cache of pods is stale");
                    }
                }
            }
        }
    }

    /// Replaces all pods, which makes the cache current.
    pub(crate) fn sync(&self, pods: Vec<Arc<Pod>>, hidden: &HiddenFields) {
        let mut has_new_rule = false;
        self.apply(|store| {
            let changes = store.replace(pods, Instant::now());
            has_new_rule = store.set_hidden(hidden);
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
            store.replace(pods, Instant::now())
        });
    }

    pub(crate) fn put(&self, pod: Arc<Pod>) {
        self.apply(|store| store.put(pod, Instant::now()));
    }

    pub(crate) fn delete(&self, uid: &str) {
        self.apply(|store| store.remove(uid, Instant::now()));
    }

    /// Returns the previous problem.
    pub(crate) fn set_problem(&self, problem: Option<Error>) -> Option<Error> {
        // Under the lock, so that a new reader gets a refusal exactly once.
        let mut state = self.state.write();
        if problem.is_none() && !state.has_synced {
            state.has_synced = true;
            for queue in state.queues.values_mut() {
                queue.end_initial_pods();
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
            for queue in state.queues.values_mut() {
                queue.push(change.clone());
            }
        }
    }
}
