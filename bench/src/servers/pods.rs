//! The pods of a comparison server.

use std::collections::BTreeMap;
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use pods_api_core::pod::Update;
use tokio::sync::broadcast;

/// Events that may wait for a slow watch, like the default of pods-api.
const WATCH_BUFFER: usize = 1_024;

/// The pods, by UID.
pub(crate) struct ServedPods {
    /// The thread `manifest` writes it, and calls read it. It is locked while a change is sent, so that a new
    /// watch gets each change either with its first pods or as an event, but not twice.
    by_uid: RwLock<BTreeMap<String, Bytes>>,
    /// From the thread `manifest` to all watches.
    changes: broadcast::Sender<Bytes>,
    /// The thread `manifest` calls it with each change, for servers that cannot use the channel.
    listener: OnceLock<ChangeListener>,
}

type ChangeListener = Box<dyn Fn(&Bytes) + Send + Sync>;

impl ServedPods {
    pub(crate) fn new() -> Self {
        Self {
            by_uid: RwLock::default(),
            changes: broadcast::channel(WATCH_BUFFER).0,
            listener: OnceLock::new(),
        }
    }

    /// Returns the pods, and a receiver for all later changes.
    pub(crate) fn subscribe(&self) -> (Vec<Bytes>, broadcast::Receiver<Bytes>) {
        let by_uid = self.read();
        (by_uid.values().cloned().collect(), self.changes.subscribe())
    }

    /// Sets the receiver of all changes. Only the first call has an effect.
    pub(crate) fn listen(&self, listener: impl Fn(&Bytes) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    pub(crate) fn list(&self) -> Vec<Bytes> {
        self.read().values().cloned().collect()
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Bytes> {
        self.read().get(uid).cloned()
    }

    /// Stores new and changed pods. The bench removes none.
    pub(super) fn apply(&self, update: Update) {
        if let Update::Set { pods, .. } | Update::Changes { pods, .. } = update {
            for pod in pods {
                self.change(pod.uid.as_str(), pod.pod);
            }
        }
    }

    /// Stores a changed pod and notifies the watches.
    pub(super) fn change(&self, uid: &str, pod: Bytes) {
        let mut by_uid = self.by_uid.write().unwrap_or_else(PoisonError::into_inner);
        by_uid.insert(uid.to_owned(), pod.clone());
        if let Some(listener) = self.listener.get() {
            listener(&pod);
        }
        // Fails if no watch is open.
        let _ = self.changes.send(pod);
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<String, Bytes>> {
        self.by_uid.read().unwrap_or_else(PoisonError::into_inner)
    }
}
