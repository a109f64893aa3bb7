//! Reads and watches pods on behalf of a caller, who sees only what its rule grants.
//!
//! Only a [`PodReader`] creates [`VisibleFields`] and a [`Selection`], and all answers need them. So a
//! protocol cannot show a field or a pod that the rule hides.

use std::ops::Deref;
use std::sync::Arc;
use std::task::Waker;

use pods_api_wire::Mask;

use super::admission::Service;
use super::caller::Caller;
use super::refusal::Refusal;
use crate::access::{Grant, Operation};
use crate::objects::ObjectKind;
use crate::pod::{ArcCellGuard, ListAnswer, Record, Revision, Selector, Snapshot};
use crate::watch::{
    ContainerFields, ContainerWatcher, Contract, MetadataRequest, MetadataWatcher, View, WatchOptions,
    Watcher,
};

/// Reads pods on behalf of an admitted caller.
#[derive(Debug, Clone, Copy)]
pub struct PodReader<'a> {
    pub(super) service: &'a Service,
    pub(super) caller: &'a Caller,
    pub(super) grant: &'a Grant,
}

/// Fields that the caller requested and may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisibleFields(Mask);

/// Selects pods among those that the caller may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection(Option<Arc<Selector>>);

/// The pods of one snapshot that the caller may see.
#[derive(Debug)]
pub struct VisiblePods<'a> {
    snapshot: ArcCellGuard<Snapshot>,
    grant: &'a Grant,
}

/// What a client wants to watch.
#[derive(Debug)]
pub struct WatchRequest {
    /// Determines the messages of the watch.
    pub contract: Contract,
    /// The fields to send.
    pub fields: VisibleFields,
    /// The pods to watch.
    pub selection: Selection,
    /// Whether a slow watch continues with the newest state of each pod instead of ending.
    pub coalesce: bool,
    /// Continues after this revision, or starts with all pods if it is 0. In both cases events have
    /// revisions. `None` starts with all pods, and events have no revisions.
    pub resume: Option<Revision>,
    /// Whether an initial sync ends with the deleted pods. Only [`Contract::V1alpha1`] can express them.
    pub with_deleted: bool,
}

impl<'a> PodReader<'a> {
    /// Returns the fields of `wanted` that the caller may see.
    #[must_use]
    pub fn fields(&self, wanted: &Mask) -> VisibleFields {
        VisibleFields(wanted.intersection(&self.grant.visible_fields))
    }

    /// Restricts `wanted` to the pods that the caller may see.
    ///
    /// # Errors
    /// The selector depends on a hidden field, whose value the result would reveal.
    pub fn selection(&self, wanted: Selector) -> Result<Selection, Refusal> {
        let wanted = (!wanted.is_everything()).then_some(wanted);
        match self.grant.selection(wanted) {
            Ok(selector) => Ok(Selection(selector.map(Arc::new))),
            Err(hidden) => Err(self.forbid("selecting", &hidden)),
        }
    }

    /// Returns the current pods. Takes no lock.
    #[must_use]
    pub fn pods(&self) -> VisiblePods<'a> {
        VisiblePods { snapshot: self.service.store.load(), grant: self.grant }
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// The caller has too many watches, the revision has expired, or the server shuts down.
    pub fn watch(&self, request: WatchRequest) -> Result<Watcher, Refusal> {
        // The view adds fields that every client needs. The rule hides even those.
        let view = View::new(request.contract, &request.fields).restricted_to(&self.grant.visible_fields);
        let view = if request.resume.is_some() { view.with_revisions() } else { view };
        let after = request.resume.filter(|revision| *revision != Revision::default());
        if let Some(revision) = after
            && !self.service.can_resume(self.caller, revision)
        {
            return Err(Refusal::Expired(revision));
        }
        let with_deleted = request.with_deleted;
        let options =
            WatchOptions { after, with_deleted, ..self.watch_options(request.selection, request.coalesce) };
        let watcher = self.service.hub.subscribe(view, options);
        watcher.map_err(|error| self.service.log_if_exhausted(self.caller, error.into()))
    }

    /// Opens a watch of the containers of the selected pods. Fails also if the caller's rule hides their IDs.
    pub(crate) fn watch_containers(
        &self,
        selection: Selection,
        coalesce: bool,
        waker: &Waker,
    ) -> Result<ContainerWatcher, Refusal> {
        self.grant.require_container_ids().map_err(|hidden| self.forbid("watching containers", &hidden))?;
        let images = ["spec.containers.image", "spec.initContainers.image", "spec.ephemeralContainers.image"];
        let fields = ContainerFields {
            has_name: self.grant.require_of_containers("name").is_ok(),
            has_cgroup_path: self.grant.require_visible(["status.qosClass"]).is_ok(),
            has_image: self.grant.require_visible(images).is_ok(),
        };
        let watcher =
            self.service.hub.subscribe_to_containers(self.watch_options(selection, coalesce), fields, waker);
        watcher.map_err(|error| self.service.log_if_exhausted(self.caller, error.into()))
    }

    /// Opens a watch of the Node, of the namespaces of the selected pods, or of both.
    pub(crate) fn watch_metadata(
        &self,
        kinds: Vec<ObjectKind>,
        with_pods: bool,
        selection: Selection,
        coalesce: bool,
        waker: &Waker,
    ) -> Result<MetadataWatcher, Refusal> {
        // The namespace of a pod is told only to a caller that could read it in a watch of pods.
        let sees_pods = self.grant.allows(Operation::Watch)
            && self.grant.require_visible(["metadata.uid", "metadata.namespace"]).is_ok();
        let request = MetadataRequest {
            kinds,
            has_details: self.grant.is_unrestricted(),
            has_pod_namespaces: with_pods && sees_pods,
            has_deleted_node: with_pods,
        };
        let options = self.watch_options(selection, coalesce);
        let watcher = self.service.hub.subscribe_to_metadata(&options, request, waker);
        watcher.map_err(|error| self.service.log_if_exhausted(self.caller, error.into()))
    }

    fn watch_options(&self, selection: Selection, coalesce: bool) -> WatchOptions {
        WatchOptions {
            queue_capacity: self.service.watch_buffer,
            coalesce,
            selector: selection.0,
            after: None,
            with_deleted: false,
            caller: self.caller.peer.clone(),
            share: self.caller.share.clone(),
        }
    }

    /// Refuses a call whose result would reveal the value of a hidden field.
    pub(super) fn forbid(&self, action: &str, hidden: &str) -> Refusal {
        let rule = &self.grant.rule;
        let reason = format!("{action} by {hidden} would reveal it, and the rule {rule:?} hides it");
        self.service.refuse(self.caller, Refusal::Forbidden(reason))
    }
}

impl VisiblePods<'_> {
    /// The revision of the newest change that the pods include.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.snapshot.revision()
    }

    /// Finds a pod by its UID.
    ///
    /// # Errors
    /// There is none that the caller may see.
    pub fn get(&self, uid: &str) -> Result<&Arc<Record>, Refusal> {
        let record = self.snapshot.get(uid).filter(|record| self.grant.shows_namespace(record.namespace()));
        record.ok_or_else(|| Refusal::NotFound(format!("pod with UID {uid} not found")))
    }

    /// Returns the selected pods, sorted by UID, as the parts of one gRPC message. An answer of more than
    /// `max_bytes` is deferred.
    pub(crate) fn list(&self, selection: &Selection, fields: &VisibleFields, max_bytes: usize) -> ListAnswer {
        match &selection.0 {
            None => self.snapshot.list(fields, max_bytes),
            Some(selector) => self.snapshot.selected_list(selector, fields, max_bytes),
        }
    }
}

impl Selection {
    /// Selects all pods, for tests of protocols.
    #[cfg(any(test, feature = "testing"))]
    pub fn everything() -> Self {
        Self(None)
    }

    /// The conditions that a pod must meet. `None` if all pods are selected.
    #[must_use]
    pub fn selector(&self) -> Option<&Arc<Selector>> {
        self.0.as_ref()
    }

    /// Whether the caller selects this pod and may see it.
    #[must_use]
    pub fn selects(&self, record: &Record) -> bool {
        self.0.as_ref().is_none_or(|selector| record.is_selected_by(selector))
    }
}

impl Deref for VisibleFields {
    type Target = Mask;

    fn deref(&self) -> &Mask {
        &self.0
    }
}
