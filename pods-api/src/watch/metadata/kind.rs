//! Decides which events of one kind a watch of metadata sends. The worker of the client's connection owns
//! this.
//!
//! The watch remembers the objects that its client has. It sends the changes of those from the history of the
//! cache. If the history has a gap, as after a new list, it compares them with the cached ones instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pods_api_proto::podsapi::v1::KindStatus;
use tokio::sync::watch::Receiver;

use super::selected_pods::SelectedPods;
use super::status;
use super::watcher::WaitingEvent;
use crate::objects::{CachedObjects, ClusterObject, ObjectKind};
use crate::pod::{ArcCell, Namespace, Revision, Snapshot};
use crate::watch::event_queue::EventQueue;

/// The namespace whose UID identifies a cluster, by the convention of OpenTelemetry.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// The part of a watch that is about one kind.
#[derive(Debug)]
pub(super) struct KindWatch {
    /// `None` if the API server is no source.
    cache: Option<Receiver<CachedObjects>>,
    /// `None` for the Node, which does not depend on pods.
    pods: Option<SelectedPods>,
    /// Whether the reason of a status may have the error of an attempt.
    has_details: bool,
    /// `None` while the client has no objects, because they are not known.
    position: Option<HistoryPosition>,
    client: ClientState,
}

/// The client has all changes up to here.
#[derive(Debug, Clone, Copy)]
struct HistoryPosition {
    replacements: u64,
    version: Revision,
}

/// What the client has once it has read all queued events.
#[derive(Debug)]
struct ClientState {
    kind: ObjectKind,
    objects: BTreeMap<Box<str>, Arc<ClusterObject>>,
    /// `None` while the watch waits for the first list.
    status: Option<KindStatus>,
}

impl KindWatch {
    pub(super) fn new(
        kind: ObjectKind,
        cache: Option<Receiver<CachedObjects>>,
        pods: Option<SelectedPods>,
        has_details: bool,
    ) -> Self {
        let client = ClientState { kind, objects: BTreeMap::new(), status: None };
        Self { cache, pods, has_details, position: None, client }
    }

    /// Whether the first status is queued.
    pub(super) fn is_synced(&self) -> bool {
        self.client.status.is_some()
    }

    pub(super) fn remembered_ids(&self) -> usize {
        self.client.objects.len() + self.pods.as_ref().map_or(0, SelectedPods::len)
    }

    /// Queues what has changed since the last call: first the objects, and then the status.
    pub(super) fn fill(&mut self, snapshots: &ArcCell<Snapshot>, queue: &mut EventQueue<WaitingEvent>) {
        let touched = self.pods.as_mut().map(|pods| pods.update(snapshots)).unwrap_or_default();
        let is_synced = self.is_synced();
        let Some(cache) = &mut self.cache else {
            if !is_synced {
                self.client.set_status(status::without_api_server(), queue);
            }
            return;
        };
        if is_synced && touched.is_empty() && !cache.has_changed().unwrap_or_default() {
            return;
        }
        let cached = cache.borrow_and_update();
        if !is_synced && cached.start_deadline().is_some() {
            return;
        }

        let mut status = status::of(&cached, self.has_details);
        let is_known = status::is_known(&status);
        let position = self.position.take().filter(|_| is_known);
        let mut to_compare: BTreeSet<Box<str>> =
            touched.iter().map(Namespace::as_str).map(Box::from).collect();
        let is_replayed =
            position.is_some_and(|position| self.client.replay(&cached, position, &mut to_compare, queue));
        if !is_replayed {
            to_compare.extend(self.client.objects.keys().cloned());
            match &self.pods {
                Some(pods) => to_compare.extend(pods.namespaces().map(Box::from)),
                None => to_compare.extend(cached.objects.keys().cloned()),
            }
        }

        let snapshot = snapshots.load();
        for name in to_compare {
            let is_visible = is_known && self.pods.as_ref().is_none_or(|pods| pods.has_namespace(&name));
            let object = if is_visible { cached.get_or_deleted(&name, &snapshot) } else { None };
            self.client.set_object(&name, object, queue);
        }

        if is_known {
            self.position =
                Some(HistoryPosition { replacements: cached.replacements, version: cached.version });
            if self.client.kind == ObjectKind::Namespace
                && let Some(system) = cached.objects.get(SYSTEM_NAMESPACE)
            {
                status.cluster_uid = system.to_message().uid;
            }
        }
        self.client.set_status(status, queue);
    }
}

impl ClientState {
    /// Queues each change after `position` of an object that the client has. Adds the names of all other
    /// changes to `to_compare`. Returns `false` if the history lacks changes.
    fn replay(
        &mut self,
        cached: &CachedObjects,
        position: HistoryPosition,
        to_compare: &mut BTreeSet<Box<str>>,
        queue: &mut EventQueue<WaitingEvent>,
    ) -> bool {
        if position.replacements != cached.replacements {
            return false;
        }
        let Ok(changes) = cached.changes_after(position.version) else { return false };
        for change in changes {
            let name = &change.after.name;
            if !change.is_deleted && self.objects.contains_key(name) {
                self.set_object(name, Some(&change.after), queue);
            } else {
                to_compare.insert(name.clone());
            }
        }
        true
    }

    /// Queues an event if the client has another state of the object. `None` means that it should have none.
    fn set_object(
        &mut self,
        name: &str,
        new: Option<&Arc<ClusterObject>>,
        queue: &mut EventQueue<WaitingEvent>,
    ) {
        let Some(new) = new else {
            if let Some(old) = self.objects.remove(name) {
                queue.push(WaitingEvent::Removed(self.kind, old));
            }
            return;
        };
        let old = self.objects.insert(name.into(), new.clone());
        // Most changes of a Node are heartbeats, which change nothing that is sent.
        let is_unchanged =
            old.is_some_and(|old| Arc::ptr_eq(&old, new) || old.to_message() == new.to_message());
        if !is_unchanged {
            queue.push(WaitingEvent::Updated(self.kind, new.clone()));
        }
    }

    fn set_status(&mut self, status: KindStatus, queue: &mut EventQueue<WaitingEvent>) {
        if self.status.as_ref() != Some(&status) {
            queue.push(WaitingEvent::Status(self.kind, status.clone()));
            self.status = Some(status);
        }
    }
}
