//! Connects a watch, a store and the readers of its changes. One task applies the events.

use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_core::Stream;
use tokio::sync::watch;

use crate::changes::ChangeQueue;
use crate::entry::indexed_fields;
use crate::store::Store;
use crate::{Change, Error, Event, Match, Options, Pod, PodExt as _, Status, Watch};

/// Keeps the pods of the node in memory. Clones share them.
///
/// While the server is away, the cache keeps its pods, and connects again with a backoff. Then it gets the changes that
/// it has missed, or replaces all pods in one step. It logs a warning with `tracing` when it becomes stale.
///
/// The methods that find one pod allocate nothing. They also find deleted pods for a minute, at most the last 4,096.
#[derive(Debug, Clone)]
pub struct Cache {
    state: Arc<SharedState>,
    /// The task sends why the cache is stale. It ends when the last receiver is dropped.
    problem: watch::Receiver<Option<Error>>,
}

/// A stream of the changes of a [`Cache`], which can be ahead of it. It never ends.
///
/// A slow reader delays nobody else, and holds at most one change for each pod. So it skips states that are over, and
/// pods that have come and gone in the meantime.
#[derive(Debug)]
#[must_use]
pub struct Changes {
    cache: Cache,
    number: u64,
}

/// The task changes the store and fills the queues in one step. Each reader empties its queue.
#[derive(Debug, Default)]
struct SharedState(RwLock<CacheState>);

#[derive(Debug, Default)]
struct CacheState {
    store: Store,
    queues: HashMap<u64, ChangeQueue>,
    next_number: u64,
}

impl Cache {
    /// Starts a cache, which follows the server until all its clones and streams are dropped. It is empty at first: see
    /// [`wait_for_sync`](Self::wait_for_sync).
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn start(options: Options) -> Self {
        let (sender, problem) = watch::channel(Some(Error::NotSynced));
        let cache = Self { state: Arc::default(), problem };
        let (state, events) = (cache.state.clone(), Watch::new(options.and_fields(&indexed_fields())));
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = state.follow(events, &sender) => {}
            }
        });
        cache
    }

    /// Waits until the cache is not stale.
    ///
    /// # Errors
    ///
    /// Returns why the cache is stale: after `timeout`, or at once after a [refusal](Error::is_refusal).
    pub async fn wait_for_sync(&self, timeout: Duration) -> Result<(), Error> {
        let mut problem = self.problem.clone();
        let decided = problem.wait_for(|problem| problem.as_ref().is_none_or(Error::is_refusal));
        let decided =
            tokio::time::timeout(timeout, decided).await.ok().and_then(|problem| Some(problem.ok()?.clone()));
        decided.unwrap_or_else(|| self.stale()).map_or(Ok(()), Err)
    }

    /// Returns `None` while the cache follows the server, and otherwise the reason why it does not. A server that hangs
    /// is noticed within 30 seconds.
    pub fn stale(&self) -> Option<Error> {
        match self.problem.has_changed() {
            Ok(_) => self.problem.borrow().clone(),
            Err(_) => Some(Error::Call(Status::cancelled("the tokio runtime of the cache has ended"))),
        }
    }

    /// Returns the pods of the node in the order of their UIDs, without deleted ones.
    pub fn list(&self) -> Vec<Arc<Pod>> {
        self.state.read().store.pods().collect()
    }

    /// Finds a pod by its UID.
    pub fn by_uid(&self, uid: &str) -> Option<Match> {
        self.state.read().store.by_uid(uid, Instant::now())
    }

    /// Finds a pod by its name. Prefers a pod that is not deleted, and then one that does not terminate.
    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Match> {
        self.state.read().store.by_name(namespace, name, Instant::now())
    }

    /// Finds a pod and its container by the whole ID, with or without a scheme such as `containerd://`.
    ///
    /// Also finds the last 32 former containers that the cache has seen in each pod. Only
    /// [`Client::lookup`](crate::Client::lookup) finds sandboxes.
    pub fn by_container_id(&self, id: &str) -> Option<Match> {
        self.state.read().store.by_container_id(id, Instant::now())
    }

    /// Finds the pod that has an address, and prefers one that does not terminate. If no pod has it, finds the last one
    /// that has released it within a minute.
    ///
    /// Finds nothing if the address does not identify one pod. That is always so for pods on the host's network.
    pub fn by_ip(&self, ip: IpAddr) -> Option<Match> {
        self.state.read().store.by_ip(ip, Instant::now())
    }

    /// Returns a stream with [`Change::Added`] for each pod, and then with the changes.
    pub fn changes(&self) -> Changes {
        let (mut state, mut queue) = (self.state.write(), ChangeQueue::default());
        state.store.pods().for_each(|pod| queue.push(Change::Added(pod)));
        queue.set_problem(self.stale().as_ref());
        let number = state.next_number;
        state.next_number += 1;
        state.queues.insert(number, queue);
        Changes { cache: self.clone(), number }
    }
}

impl Changes {
    /// Waits for the next change. It is cancel safe.
    ///
    /// # Errors
    ///
    /// Returns each [refusal](Error::is_refusal). If a later attempt of the cache succeeds, the changes continue.
    pub async fn recv(&mut self) -> Result<Change, Error> {
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&self, context: &Context<'_>) -> Poll<Result<Change, Error>> {
        self.cache.state.write().queues.get_mut(&self.number).expect("each reader has a queue").poll(context)
    }
}

impl Stream for Changes {
    type Item = Result<Change, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(context).map(Some)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.cache.state.write().queues.remove(&self.number);
    }
}

impl SharedState {
    async fn follow(&self, mut events: Watch, sender: &watch::Sender<Option<Error>>) {
        let set_problem = |problem: Option<Error>| {
            // Under the lock, so that a new reader gets a refusal exactly once.
            let mut state = self.write();
            state.queues.values_mut().for_each(|queue| queue.set_problem(problem.as_ref()));
            sender.send_replace(problem)
        };
        let mut synced = Vec::new();
        loop {
            match events.recv().await {
                Ok(Event::SyncStarted) => synced.clear(),
                Ok(Event::SyncPod(pod)) => synced.push(pod),
                Ok(Event::SyncDone) => {
                    self.apply(|store| store.replace(std::mem::take(&mut synced), Instant::now()));
                    set_problem(None);
                }
                Ok(Event::Resumed) => drop(set_problem(None)),
                Ok(Event::Updated(pod)) => self.apply(|store| store.put(pod, Instant::now())),
                Ok(Event::Deleted(pod)) => self.apply(|store| store.remove(pod.uid(), Instant::now())),
                Err(error) => {
                    if set_problem(Some(error.clone()))
                        .is_none_or(|last| last.to_string() != error.to_string())
                    {
                        tracing::warn!(%error, "the cache of pods is stale");
                    }
                }
            }
        }
    }

    fn apply<C: IntoIterator<Item = Change>>(&self, update: impl FnOnce(&mut Store) -> C) {
        let mut state = self.write();
        for change in update(&mut state.store) {
            state.queues.values_mut().for_each(|queue| queue.push(change.clone()));
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, CacheState> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}
