//! What one reader knows of the namespaces, the Node and the cluster's UID. No I/O and no locks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;

use super::MetadataChange;
use super::store::Objects;
use crate::ObjectMetadata;

#[derive(Debug)]
pub(super) struct MetadataView {
    known: Objects,
    /// The names whose namespaces differ from the known ones.
    changed: BTreeSet<String>,
    /// Set while the reader waits for a change.
    pub(super) reader: Option<Waker>,
}

impl MetadataView {
    pub(super) fn new(current: &Objects) -> Self {
        Self {
            known: Objects::default(),
            changed: current.namespaces.keys().cloned().collect(),
            reader: None,
        }
    }

    /// Notes the new state of a namespace. One that comes and goes before the reader gets it leaves nothing
    /// behind.
    pub(super) fn note(&mut self, name: &str, namespace: Option<&Arc<ObjectMetadata>>) {
        if self.known.namespaces.get(name).map(Arc::as_ptr) == namespace.map(Arc::as_ptr) {
            self.changed.remove(name);
        } else {
            self.changed.insert(name.to_owned());
        }
    }

    /// Takes over one difference from the `current` objects, and returns it.
    pub(super) fn next_change(&mut self, current: &Objects) -> Option<MetadataChange> {
        let known = &mut self.known;
        if known.cluster_uid != current.cluster_uid {
            known.cluster_uid.clone_from(&current.cluster_uid);
            return Some(MetadataChange::ClusterUid(known.cluster_uid.clone()));
        }
        if known.node.as_ref().map(Arc::as_ptr) != current.node.as_ref().map(Arc::as_ptr) {
            known.node.clone_from(&current.node);
            return Some(MetadataChange::Node(known.node.clone()));
        }

        let name = self.changed.pop_first()?;
        let namespace = current.namespaces.get(&name).cloned();
        match &namespace {
            Some(namespace) => known.namespaces.insert(name.clone(), namespace.clone()),
            None => known.namespaces.remove(&name),
        };
        Some(MetadataChange::Namespace(name, namespace))
    }
}
