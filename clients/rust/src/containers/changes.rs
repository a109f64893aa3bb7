//! The changes of a cache of containers that wait for one reader.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, PoisonError};

use super::ContainerCache;
use super::store::StoredContainer;
use crate::{Container, Error, cache};

/// A change of a [`ContainerCache`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ContainerChange {
    /// A container is new to the reader, or has changed.
    Updated(Arc<Container>),
    /// The last state of a container that the reader has got.
    Removed(Arc<Container>),
}

/// The changes of a [`ContainerCache`], which can be ahead of them. A slow reader skips states that are over,
/// and containers that have come and gone in the meantime.
#[derive(Debug)]
#[must_use]
pub struct ContainerChanges {
    cache: ContainerCache,
    number: u64,
}

#[derive(Debug, Default)]
pub(super) struct ContainerQueue {
    /// By whether the state has a process, and by ID. Those without one come first, because another container
    /// can have their keys by now.
    waiting: BTreeMap<(bool, String), StoredContainer>,
    /// The containers that the reader has got, until their removal.
    known: HashSet<String>,
}

impl ContainerChanges {
    pub(super) fn new(mut cache: ContainerCache) -> Self {
        cache.problem.mark_changed();
        let mut store = cache.store.write().unwrap_or_else(PoisonError::into_inner);
        let mut queue = ContainerQueue::default();
        for container in store.list() {
            queue.push(StoredContainer { container, is_removed: false });
        }
        let number = store.queues.last_key_value().map_or(0, |(last, _)| last + 1);
        store.queues.insert(number, queue);
        drop(store);
        Self { cache, number }
    }

    /// Waits for the next change. It is cancel safe.
    ///
    /// # Errors
    ///
    /// Returns each [refusal](Error::is_refusal). If a later attempt of the cache succeeds, the changes
    /// continue.
    pub async fn recv(&mut self) -> Result<ContainerChange, Error> {
        loop {
            if let Some(change) = self.try_recv() {
                return Ok(change);
            }
            let has_ended = self.cache.problem.changed().await.is_err();
            if let Some(error) =
                cache::stale(&self.cache.problem).filter(|error| has_ended || error.is_refusal())
            {
                return Err(error);
            }
        }
    }

    /// Returns the next change, if one waits.
    pub fn try_recv(&mut self) -> Option<ContainerChange> {
        self.cache.store.write().unwrap_or_else(PoisonError::into_inner).queues.get_mut(&self.number)?.pop()
    }
}

impl Drop for ContainerChanges {
    fn drop(&mut self) {
        self.cache.store.write().unwrap_or_else(PoisonError::into_inner).queues.remove(&self.number);
    }
}

impl ContainerQueue {
    pub(super) fn push(&mut self, state: StoredContainer) {
        let id = &state.container.id;
        for has_process in [false, true] {
            self.waiting.remove(&(has_process, id.clone()));
        }
        if !state.is_removed || self.known.contains(id) {
            self.waiting.insert((state.container.pid != 0, id.clone()), state);
        }
    }

    fn pop(&mut self) -> Option<ContainerChange> {
        let ((_, id), state) = self.waiting.pop_first()?;
        Some(if state.is_removed {
            self.known.remove(&id);
            ContainerChange::Removed(state.container)
        } else {
            self.known.insert(id);
            ContainerChange::Updated(state.container)
        })
    }
}
