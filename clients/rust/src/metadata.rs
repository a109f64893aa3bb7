//! The reading side of a cache's namespaces, its Node and the cluster's UID.

mod pod_namespaces;
mod store;
mod writer;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;

pub(crate) use self::pod_namespaces::CachedPods;
use self::store::Objects;
pub(crate) use self::store::{KindState, MetadataStore};
#[cfg(test)]
pub(crate) use self::writer::CallReader;
pub(crate) use self::writer::follow;
use crate::{Cache, Error, ObjectMetadata, Pod, PodExt as _};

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

/// A stream of the changes of the namespaces, the Node and the cluster's UID of a [`Cache`], which can be
/// ahead of it. It never ends. A slow reader skips states that are over.
///
/// After a refusal, the objects are no longer known, and [`Cache::metadata_stale`] has the reason.
#[derive(Debug)]
#[must_use]
pub struct MetadataChanges {
    cache: Cache,
    /// What the reader has got.
    known: Objects,
    number: u64,
}

impl Cache {
    /// Returns the namespace that a pod of the cache belongs to. Needs
    /// [`Options::with_namespaces`](crate::Options::with_namespaces).
    ///
    /// A namespace can be deleted and created again, for another tenant. An old pod then gives the old
    /// namespace or an error, but never the new one. A running static pod has the namespace that has its name
    /// now, and so can a pod whose namespace was removed by force.
    ///
    /// # Errors
    ///
    /// [`Error::NotKnown`] has the reason.
    pub fn namespace_of(&self, pod: &Pod) -> Result<Arc<ObjectMetadata>, Error> {
        self.state.read().store.metadata.namespace_of(pod.uid())
    }

    /// Returns the newest namespace with this name, if the cache has a pod in it. Needs
    /// [`Options::with_namespaces`](crate::Options::with_namespaces). For the namespace of a pod, use
    /// [`namespace_of`](Self::namespace_of).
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

    /// Returns the Node on which the agent runs. Needs [`Options::with_node`](crate::Options::with_node). A
    /// deleted Node stays as long as the cache has a pod.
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
        let metadata = &self.state.read().store.metadata;
        self.ended().filter(|_| metadata.is_wanted()).or_else(|| metadata.problem())
    }

    /// Returns a stream with the cluster's UID, the Node and each namespace, and then with their changes.
    pub fn metadata_changes(&self) -> MetadataChanges {
        let mut state = self.state.write();
        let number = state.next_number;
        state.next_number += 1;
        MetadataChanges { cache: self.clone(), known: Objects::default(), number }
    }
}

impl MetadataChanges {
    /// Waits for the next change. It is cancel safe.
    pub async fn recv(&mut self) -> MetadataChange {
        poll_fn(|context| self.poll(context)).await
    }

    /// Returns the next change, if one waits.
    pub fn try_recv(&mut self) -> Option<MetadataChange> {
        self.known.next_change(&self.cache.state.read().store.metadata.objects)
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<MetadataChange> {
        let metadata = &mut self.cache.state.write().store.metadata;
        if let Some(change) = self.known.next_change(&metadata.objects) {
            return Poll::Ready(change);
        }
        metadata.readers.insert(self.number, context.waker().clone());
        Poll::Pending
    }
}

impl Stream for MetadataChanges {
    type Item = MetadataChange;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(context).map(Some)
    }
}

impl Drop for MetadataChanges {
    fn drop(&mut self) {
        self.cache.state.write().store.metadata.readers.remove(&self.number);
    }
}

impl Objects {
    /// Takes over one difference from the `current` objects, and returns it.
    fn next_change(&mut self, current: &Self) -> Option<MetadataChange> {
        let known = self;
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
