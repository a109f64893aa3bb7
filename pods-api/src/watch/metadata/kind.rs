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
use super::told_pods::ToldPods;
use super::watcher::WaitingEvent;
use super::{MetadataHub, MetadataRequest, status};
use crate::objects::{CachedObjects, ClusterObject, ObjectKind};
use crate::pod::{PodUid, Revision};
use crate::watch::event_queue::EventQueue;

/// The part of a watch that is about one kind.
#[derive(Debug)]
pub(super) struct KindWatch {
    /// `None` if the API server is no source.
    cache: Option<Receiver<CachedObjects>>,
    /// `None` for the Node, which does not depend on pods.
    pods: Option<SelectedPods>,
    /// `None` unless the watch tells the namespace of each pod.
    told: Option<ToldPods>,
    /// Whether a deleted Node keeps its last state.
    has_deleted_node: bool,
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
        request: &MetadataRequest,
        hub: &MetadataHub,
    ) -> Self {
        let client = ClientState { kind, objects: BTreeMap::new(), status: None };
        let has_pod_namespaces = kind == ObjectKind::Namespace && request.has_pod_namespaces;
        Self {
            cache,
            pods,
            told: has_pod_namespaces.then(|| hub.follow_pod_namespaces()),
            has_deleted_node: kind == ObjectKind::Node && request.has_deleted_node,
            has_details: request.has_details,
            position: None,
            client,
        }
    }

    /// Whether the first status is queued.
    pub(super) fn is_synced(&self) -> bool {
        self.client.status.is_some()
    }

    pub(super) fn remembered_ids(&self) -> usize {
        self.client.objects.len()
            + self.pods.as_ref().map_or(0, SelectedPods::len)
            + self.told.as_ref().map_or(0, ToldPods::len)
    }

    /// Queues what has changed since the last call: first the objects, then the namespaces of the pods, and
    /// then the status.
    pub(super) fn fill(&mut self, hub: &MetadataHub, queue: &mut EventQueue<WaitingEvent>) {
        let touched = self.pods.as_mut().map(|pods| pods.update(&hub.snapshots)).unwrap_or_default();
        let is_synced = self.is_synced();
        let has_pods = self.told.is_some();
        let Some(cache) = &mut self.cache else {
            if !is_synced {
                self.client.set_status(KindStatus { has_pods, ..status::without_api_server() }, queue);
            }
            return;
        };
        let mut pods_to_compare = BTreeSet::new();
        if let Some(told) = &mut self.told {
            pods_to_compare.extend(touched.iter().map(|(pod, _)| pod.clone()));
            told.read_decided(&mut pods_to_compare);
        }
        let has_changed_pods = !touched.is_empty() || !pods_to_compare.is_empty();
        if is_synced && !has_changed_pods && !cache.has_changed().unwrap_or_default() {
            return;
        }
        let cached = cache.borrow_and_update();
        if !is_synced && cached.start_deadline().is_some() {
            return;
        }

        let mut status = KindStatus { has_pods, ..status::of(&cached, self.has_details) };
        let is_known = status::is_known(&status);
        let position = self.position.take().filter(|_| is_known);
        let last_node = if self.has_deleted_node { hub.last_node(&cached) } else { None };
        let mut to_compare: BTreeSet<Box<str>> =
            touched.iter().map(|(_, name)| name.as_str().into()).collect();
        to_compare.extend(last_node.iter().map(|node| node.name.clone()));
        let is_replayed =
            position.is_some_and(|position| self.client.replay(&cached, position, &mut to_compare, queue));
        if !is_replayed {
            to_compare.extend(self.client.objects.keys().cloned());
            match &self.pods {
                Some(pods) => to_compare.extend(pods.namespaces().map(Box::from)),
                None => to_compare.extend(cached.objects.keys().cloned()),
            }
        }

        let snapshot = hub.snapshots.load();
        for name in to_compare {
            let is_visible = is_known && self.pods.as_ref().is_none_or(|pods| pods.has_namespace(&name));
            let object = cached.get_or_deleted(&name, &snapshot).or(last_node.as_ref());
            self.client.set_object(&name, object.filter(|_| is_visible), queue);
        }

        if let (Some(told), Some(pods)) = (&mut self.told, &self.pods) {
            let namespaces = hub.pod_namespaces(&cached);
            told.read_decided(&mut pods_to_compare);
            if position.is_none() {
                pods_to_compare.extend(pods.uids().chain(told.pods()).cloned());
            }
            let verdict = |pod: &PodUid| namespaces.verdict(pod).filter(|_| is_known && pods.contains(pod));
            told.tell(pods_to_compare.iter().map(|pod| (pod.clone(), verdict(pod))), queue);
        }

        if is_known {
            self.position =
                Some(HistoryPosition { replacements: cached.replacements, version: cached.version });
            if self.client.kind == ObjectKind::Namespace {
                status.cluster_uid = cached.cluster_uid().unwrap_or_default();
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
