//! Watches that another module serves. The hub only lists them, so that all open watches are in one list.

use std::fmt;
use std::sync::Arc;

use super::hub::HubState;
use super::info::{WatcherId, WatcherInfo};

/// A watch that another module serves.
pub trait ListedWatch: fmt::Debug + Send + Sync {
    /// Describes the current state of the watch, whose ID in the list is `id`.
    fn info(&self, id: WatcherId) -> WatcherInfo;
}

/// Keeps a watch in the list until this is dropped.
#[derive(Debug)]
pub struct ListEntry {
    hub: Arc<HubState>,
    pub(super) id: WatcherId,
}

impl ListEntry {
    pub(super) fn new(hub: Arc<HubState>, watch: Arc<dyn ListedWatch>) -> Self {
        let mut registry = hub.registry();
        let id = registry.next_id();
        registry.listed.insert(id, watch);
        drop(registry);
        Self { hub, id }
    }
}

impl Drop for ListEntry {
    fn drop(&mut self) {
        self.hub.registry().listed.remove(&self.id);
    }
}
