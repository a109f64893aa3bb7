//! The reading side of a cache's namespaces, its Node and the cluster's UID.

mod pod_namespaces;
mod store;
mod view;
mod writer;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;

pub(crate) use self::pod_namespaces::CachedPods;
use self::store::Objects;
pub(crate) use self::store::{KindState, MetadataStore};
use self::view::MetadataView;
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
    number: u64,
}

impl Cache {
    /// Returns the namespace that a pod of the cache belongs to. Needs
    /// [`Options::with_namespaces`](crate::Options::with_namespaces).
    ///
    /// A namespace can be deleted and created again, for another tenant. An old pod then gives the old
    /// namespace or an error, but never the new one. Only a running static pod has the namespace that has its
    /// name now. If its manifest sets the UID, that needs the annotation `kubernetes.io/config.source` in
    /// [`Options::fields`](crate::Options::fields).
    ///
    /// The server asks the API server for the namespace of each new pod. So it is not known at first, nor
    /// while those requests fail. A reader of [`changes`](Self::changes) gets the pod, or a change of it, when
    /// it becomes known.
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
    /// namespace can arrive before it, also if `namespace_of` knows it already.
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
        let metadata = &mut state.store.metadata;
        metadata.views.insert(number, MetadataView::new(&metadata.objects));
        MetadataChanges { cache: self.clone(), number }
    }
}

impl MetadataChanges {
    /// Waits for the next change. It is cancel safe.
    pub async fn recv(&mut self) -> MetadataChange {
        poll_fn(|context| self.poll(context)).await
    }

    /// Returns the next change, if one waits.
    pub fn try_recv(&mut self) -> Option<MetadataChange> {
        self.with_view(MetadataView::next_change)
    }

    fn poll(&self, context: &Context<'_>) -> Poll<MetadataChange> {
        self.with_view(|view, current| {
            if let Some(change) = view.next_change(current) {
                return Poll::Ready(change);
            }
            view.reader = Some(context.waker().clone());
            Poll::Pending
        })
    }

    fn with_view<T>(&self, read: impl FnOnce(&mut MetadataView, &Objects) -> T) -> T {
        let metadata = &mut self.cache.state.write().store.metadata;
        read(metadata.views.get_mut(&self.number).expect("each reader has a view"), &metadata.objects)
    }
}

impl Stream for MetadataChanges {
    type Item = MetadataChange;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(context).map(Some)
    }
}

impl Drop for MetadataChanges {
    fn drop(&mut self) {
        self.cache.state.write().store.metadata.views.remove(&self.number);
    }
}
