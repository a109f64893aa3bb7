//! Collects the pods that have changed since the last save, so that a save does not look at the others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use crossbeam::channel::{self, Receiver, Sender};
use pods_api_process::lock;

use crate::pod::{EventSink, PodChange, PodUid, Record, Snapshot};

/// If more pods change before a save, for example because the disk hangs, all pods count as changed.
const MAX_PODS: usize = 4096;

/// The newest state of each changed pod. `None` for a pod that has left.
pub(super) type ChangedPods = BTreeMap<PodUid, Option<Arc<Record>>>;

/// What the next save must write. The store's thread adds to it, and the thread `state` takes it.
#[derive(Debug, Clone)]
pub struct UnsavedPods {
    /// `None` stands for all pods. Never locked during a write to the disk.
    changed: Arc<Mutex<Option<ChangedPods>>>,
    /// Has a message after a publication, which stands for all further ones.
    pub(super) publications: Receiver<()>,
}

/// Adds each publication to the [`UnsavedPods`], and wakes the thread `state`.
#[derive(Debug)]
pub struct SaverWaker {
    unsaved: UnsavedPods,
    publications: Sender<()>,
}

impl UnsavedPods {
    pub(super) fn is_empty(&self) -> bool {
        self.changed().as_ref().is_some_and(BTreeMap::is_empty)
    }

    /// Removes the changed pods. `None` means that all pods must be saved, from a snapshot that is loaded
    /// after this call.
    pub(super) fn take(&self) -> Option<ChangedPods> {
        self.changed().replace(ChangedPods::new())
    }

    /// Counts all pods as changed.
    pub(super) fn add_all(&self) {
        *self.changed() = None;
    }

    fn changed(&self) -> MutexGuard<'_, Option<ChangedPods>> {
        lock(&self.changed)
    }
}

impl SaverWaker {
    /// Returns the ends for the store and for the saver. At first, all pods count as changed.
    pub fn new() -> (Self, UnsavedPods) {
        let (sender, publications) = channel::bounded(1);
        let unsaved = UnsavedPods { changed: Arc::default(), publications };
        (Self { unsaved: unsaved.clone(), publications: sender }, unsaved)
    }
}

impl EventSink for SaverWaker {
    fn publish(&mut self, _: &Snapshot, changes: &[Arc<PodChange>]) {
        let mut changed = self.unsaved.changed();
        let Some(pods) = &mut *changed else { return };
        pods.extend(
            changes.iter().map(|change| (change.record().uid().clone(), change.new_state().cloned())),
        );
        if pods.len() > MAX_PODS {
            *changed = None;
        }
        drop(changed);
        let _ = self.publications.try_send(());
    }
}
