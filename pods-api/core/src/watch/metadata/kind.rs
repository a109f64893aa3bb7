//! Decides which events of one kind a watch of metadata sends. The worker of the client's connection owns
//! this.
//!
//! The watch remembers the objects that its client has. It sends the changes of those from the history of the
//! cache. If the history has a gap, as after a new list, it compares them with the cached ones instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pods_api_net::transport::WorkBudget;
use pods_api_proto::podsapi::v1::KindStatus;
use tokio::sync::watch::Receiver;

use super::selected_pods::SelectedPods;
use super::told_pods::ToldPods;
use super::watcher::WaitingEvent;
use super::{MetadataHub, MetadataRequest, status};
use crate::objects::pod_namespaces::Verdicts;
use crate::objects::{CachedObjects, ClusterObject, ObjectKind};
use crate::pod::{PodUid, Revision};
use crate::watch::event_queue::EventQueue;

/// What looking at one pod or one name costs, in the unit of [`WorkBudget`].
pub(super) const ITEM_COST: usize = 4 * 1024;

/// What comparing two states of an object costs for each of their bytes.
const BYTE_COST: usize = 8;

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
    lists: u64,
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

    /// How many logged pods the watch has yet to look at.
    pub(super) fn unread(&self, hub: &MetadataHub) -> usize {
        self.pods.as_ref().map_or(0, |pods| pods.unread(&hub.pods))
            + self.told.as_ref().map_or(0, |told| told.unread(&hub.decided))
    }

    /// Queues what has changed since the last call: first the objects, then the namespaces of the pods, and
    /// then the status. Reads at most `limit` pods from each log.
    pub(super) fn fill(
        &mut self,
        hub: &MetadataHub,
        limit: usize,
        queue: &mut EventQueue<WaitingEvent>,
        budget: &mut WorkBudget,
    ) {
        let touched = self.pods.as_mut().map(|pods| pods.update(&hub.snapshots, limit)).unwrap_or_default();
        let decided = self.told.as_mut().map(|told| told.take_decided(limit)).unwrap_or_default();
        let is_synced = self.is_synced();
        let has_pods = self.told.is_some();
        let Some(cache) = &mut self.cache else {
            if !is_synced {
                self.client.set_status(KindStatus { has_pods, ..status::without_api_server() }, queue);
            }
            return;
        };
        let has_changed_pods = !touched.is_empty() || !decided.is_empty();
        if is_synced && !has_changed_pods && !cache.has_changed().unwrap_or_default() {
            return;
        }

        let cached = cache.borrow_and_update();
        let verdicts = if has_pods { hub.verdicts() } else { None };
        let verdicts = verdicts.as_deref();
        // The first sync has the saved verdicts, and those that the first list has brought.
        let lacks_verdicts = verdicts.is_some_and(|verdicts| !verdicts.include_list_of(&cached));
        if !is_synced && (cached.start_deadline().is_some() || lacks_verdicts) {
            return;
        }
        let has_verdicts = verdicts.is_some_and(Verdicts::has_namespaces);
        let mut status = KindStatus { has_pods, ..status::of(&cached, has_verdicts, self.has_details) };
        let is_known = status::is_known(&status);
        let position = self.position.take().filter(|_| is_known);

        // Find the names whose objects may differ from those of the client.
        let last_node = if self.has_deleted_node { hub.last_node(&cached) } else { None };
        let decided_names = decided.iter().filter_map(|pod| self.pods.as_ref()?.namespace_of(pod));
        let pod_names = touched.iter().map(|(_, name)| name).chain(decided_names);
        let mut names: BTreeSet<Box<str>> = pod_names.map(|name| name.as_str().into()).collect();
        names.extend(last_node.iter().map(|node| node.name.clone()));
        let is_replayed =
            position.is_some_and(|position| self.client.replay(&cached, position, &mut names, queue, budget));
        if !is_replayed {
            names.extend(self.client.objects.keys().cloned());
            match &self.pods {
                Some(pods) => names.extend(pods.namespaces().map(Box::from)),
                None => names.extend(cached.objects.keys().cloned()),
            }
        }

        let snapshot = hub.snapshots.load();
        for name in names {
            let is_visible = is_known && self.pods.as_ref().is_none_or(|pods| pods.has_namespace(&name));
            let object = || match verdicts {
                Some(verdicts) => verdicts.get_or_deleted(&cached, &name, &snapshot),
                None => cached.get_or_deleted(&name, &snapshot).or(last_node.as_ref()),
            };
            self.client.set_object(&name, is_visible.then(object).flatten(), queue, budget);
        }

        if let (Some(told), Some(pods), Some(verdicts)) = (&mut self.told, &self.pods, verdicts) {
            let mut uids: BTreeSet<PodUid> = touched.into_iter().map(|(pod, _)| pod).chain(decided).collect();
            if position.is_none() {
                uids.extend(pods.uids().chain(told.pods()).cloned());
            }
            budget.spend(uids.len() * ITEM_COST);
            told.tell(uids, verdicts, |pod| is_known && pods.namespace_of(pod).is_some(), queue);
        }

        if is_known {
            self.position = Some(HistoryPosition { lists: cached.lists, version: cached.version });
            let cluster =
                if cached.exist() { cached.cluster_uid() } else { verdicts.and_then(Verdicts::cluster_uid) };
            if self.client.kind == ObjectKind::Namespace {
                status.cluster_uid = cluster.map(ToString::to_string).unwrap_or_default();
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
        budget: &mut WorkBudget,
    ) -> bool {
        if position.lists != cached.lists {
            return false;
        }
        let Ok(changes) = cached.changes_after(position.version) else { return false };
        for change in changes {
            let name = &change.after.name;
            match self.objects.get(name) {
                // The client has this state or a later one from a read, which has overtaken the watch.
                Some(known) if known.version >= change.after.version => {}
                Some(_) if !change.is_deleted => self.set_object(name, Some(&change.after), queue, budget),
                _ => {
                    to_compare.insert(name.clone());
                }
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
        budget: &mut WorkBudget,
    ) {
        budget.spend(ITEM_COST);
        let Some(new) = new else {
            if let Some(old) = self.objects.remove(name) {
                queue.push(WaitingEvent::Removed(self.kind, old));
            }
            return;
        };
        let old = self.objects.insert(name.into(), new.clone());
        if old.as_ref().is_some_and(|old| Arc::ptr_eq(old, new)) {
            return;
        }
        budget.spend(new.metadata.len() * BYTE_COST);
        // Most changes of a Node are heartbeats, which change nothing that is sent.
        if old.is_none_or(|old| old.to_message() != new.to_message()) {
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
