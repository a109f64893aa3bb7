//! Follows in which namespaces one watch sees pods. The worker of the client's connection owns this.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::take_pods;
use crate::pod::{ArcCell, Namespace, PodUid, Record, Selector, Snapshot};
use crate::watch::log::{Log, LogReader};

/// The pods that a watch selects, with the deleted ones that Lookup still finds.
#[derive(Debug)]
pub(super) struct SelectedPods {
    selector: Option<Arc<Selector>>,
    changed: LogReader<PodUid>,
    pods: HashMap<PodUid, Namespace>,
    /// How many of the pods each namespace has. Never 0.
    namespaces: BTreeMap<Namespace, usize>,
}

impl SelectedPods {
    /// Selects among the current pods. The store must be logging already, so that no later change is missed.
    pub(super) fn new(
        selector: Option<Arc<Selector>>,
        log: &Log<PodUid>,
        snapshots: &ArcCell<Snapshot>,
    ) -> Self {
        let mut changed = log.reader();
        changed.seek(log.appended());
        let mut selected = Self { selector, changed, pods: HashMap::new(), namespaces: BTreeMap::new() };

        let snapshot = snapshots.load();
        let deleted = snapshot.tombstones().iter().map(|tombstone| &tombstone.record);
        for pod in snapshot.iter().chain(deleted) {
            selected.add_if_selected(pod);
        }
        selected
    }

    /// How many entries of the store's log are unread.
    pub(super) fn unread(&self, log: &Log<PodUid>) -> usize {
        log.appended().saturating_sub(self.changed.position()) as usize
    }

    /// Looks again at up to `limit` pods that the store has logged. Returns those that are selected, or were
    /// so, with their namespaces.
    pub(super) fn update(&mut self, snapshots: &ArcCell<Snapshot>, limit: usize) -> Vec<(PodUid, Namespace)> {
        let mut touched = Vec::new();
        for uid in take_pods(&mut self.changed, limit) {
            touched.extend(self.remove(&uid).map(|namespace| (uid.clone(), namespace)));
            // The store logs a pod after it has published it, so load the snapshot only now.
            if let Some(pod) = snapshots.load().get_or_deleted(uid.as_str())
                && self.add_if_selected(pod)
            {
                touched.push((uid, pod.namespace().clone()));
            }
        }
        touched
    }

    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }

    /// `None` if the pod is not selected.
    pub(super) fn namespace_of(&self, uid: &PodUid) -> Option<&Namespace> {
        self.pods.get(uid)
    }

    pub(super) fn uids(&self) -> impl Iterator<Item = &PodUid> {
        self.pods.keys()
    }

    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.contains_key(name)
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.namespaces.keys().map(Namespace::as_str)
    }

    /// Adds a pod that is not among the selected ones. Returns whether it is selected.
    fn add_if_selected(&mut self, pod: &Record) -> bool {
        let is_selected = self.selector.as_ref().is_none_or(|selector| pod.is_selected_by(selector));
        if is_selected {
            self.pods.insert(pod.uid().clone(), pod.namespace().clone());
            *self.namespaces.entry(pod.namespace().clone()).or_default() += 1;
        }
        is_selected
    }

    /// Removes a pod. Returns its namespace if it was selected.
    fn remove(&mut self, uid: &PodUid) -> Option<Namespace> {
        let namespace = self.pods.remove(uid)?;
        match self.namespaces.get_mut(&namespace) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.namespaces.remove(&namespace);
            }
        }
        Some(namespace)
    }
}
