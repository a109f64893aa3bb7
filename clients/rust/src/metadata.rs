//! The reading side of a cache's namespaces, its Node and the cluster's UID.

mod store;
mod writer;

use std::sync::Arc;

use tokio::sync::watch;

pub(crate) use self::store::MetadataStore;
use self::store::Objects;
pub(crate) use self::writer::follow;
use crate::{Cache, Error, ObjectMetadata};

/// A change of the namespaces, the Node or the cluster's UID. `None` means that it is no longer known.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum MetadataChange {
    /// The namespace with this name is new to the reader, or has changed.
    Namespace(String, Option<Arc<ObjectMetadata>>),
    /// The same for the Node.
    Node(Option<Arc<ObjectMetadata>>),
    /// The same for the cluster's UID.
    ClusterUid(Option<Arc<str>>),
}

/// The changes of the namespaces, the Node and the cluster's UID of a [`Cache`], which can be ahead of them.
/// A slow reader skips states that are over.
#[derive(Debug)]
#[must_use]
pub struct MetadataChanges {
    cache: Cache,
    /// What the reader has got.
    known: Objects,
    changed: watch::Receiver<()>,
}

impl Cache {
    /// Returns the namespace of one of the cache's pods. Needs
    /// [`Options::with_namespaces`](crate::Options::with_namespaces).
    ///
    /// A namespace stays as long as the cache has one of its pods, also a deleted one. The first pod of a
    /// namespace can arrive a moment before it.
    ///
    /// # Errors
    ///
    /// [`Error::NotKnown`] has the reason.
    pub fn namespace(&self, name: &str) -> Result<Arc<ObjectMetadata>, Error> {
        self.state.read().store.metadata.namespace(name)
    }

    /// Returns the Node on which the agent runs. Needs [`Options::with_node`](crate::Options::with_node).
    ///
    /// # Errors
    ///
    /// [`Error::NotKnown`] has the reason.
    pub fn node(&self) -> Result<Arc<ObjectMetadata>, Error> {
        self.state.read().store.metadata.node()
    }

    /// Returns the UID of the namespace `kube-system`, which identifies the cluster. Needs
    /// [`Options::with_namespaces`](crate::Options::with_namespaces).
    ///
    /// # Errors
    ///
    /// [`Error::NotKnown`] has the reason.
    pub fn cluster_uid(&self) -> Result<Arc<str>, Error> {
        self.state.read().store.metadata.cluster_uid()
    }

    /// Returns `None` while the namespaces and the Node follow the API server, as far as the options ask for
    /// them. Otherwise, returns why they can be outdated, or are not known.
    pub fn metadata_stale(&self) -> Option<Error> {
        self.state.read().store.metadata.problem()
    }

    /// Returns a stream with the cluster's UID, the Node and each namespace, and then with their changes.
    pub fn metadata_changes(&self) -> MetadataChanges {
        let changed = self.state.read().store.metadata.changed.subscribe();
        MetadataChanges { cache: self.clone(), known: Objects::default(), changed }
    }
}

impl MetadataChanges {
    /// Waits for the next change. It is cancel safe.
    pub async fn recv(&mut self) -> MetadataChange {
        loop {
            if let Some(change) = self.try_recv() {
                return change;
            }
            self.changed.changed().await.expect("the cache of this reader has the sender");
        }
    }

    /// Returns the next change, if one waits.
    pub fn try_recv(&mut self) -> Option<MetadataChange> {
        let state = self.cache.state.read();
        let (known, current) = (&mut self.known, &state.store.metadata.objects);
        if known.cluster_uid != current.cluster_uid {
            known.cluster_uid.clone_from(&current.cluster_uid);
            return Some(MetadataChange::ClusterUid(known.cluster_uid.clone()));
        }
        if known.node.as_ref().map(Arc::as_ptr) != current.node.as_ref().map(Arc::as_ptr) {
            known.node.clone_from(&current.node);
            return Some(MetadataChange::Node(known.node.clone()));
        }

        let differs = |name: &&String| {
            known.namespaces.get(*name).map(Arc::as_ptr) != current.namespaces.get(*name).map(Arc::as_ptr)
        };
        let name = current.namespaces.keys().chain(known.namespaces.keys()).filter(differs).min()?.clone();
        let namespace = current.namespaces.get(&name).cloned();
        match &namespace {
            Some(namespace) => known.namespaces.insert(name.clone(), namespace.clone()),
            None => known.namespaces.remove(&name),
        };
        Some(MetadataChange::Namespace(name, namespace))
    }
}
