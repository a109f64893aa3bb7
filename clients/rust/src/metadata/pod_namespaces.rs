//! The namespace of each pod, by the pod's UID, because a name is no identity. No I/O and no locks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::entry::Entry;
use crate::kubelet::is_static;
use crate::{ObjectMetadata, Pod, PodExt as _};

/// The pods of a cache by their UIDs, with the deleted ones.
pub(crate) type CachedPods = BTreeMap<String, Arc<Entry>>;

#[derive(Debug, Default)]
pub(crate) struct PodNamespaces(HashMap<Box<str>, PodNamespace>);

/// It stays as long as the server or the cache has its pod. Either can have it first, and last.
#[derive(Debug)]
pub(super) struct PodNamespace {
    /// `None` if it cannot be known.
    pub(super) object: Option<Arc<ObjectMetadata>>,
    is_at_server: bool,
}

impl PodNamespaces {
    pub(super) fn get(&self, pod: &str) -> Option<&PodNamespace> {
        self.0.get(pod)
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Notes what the server has said about a pod.
    pub(super) fn tell(&mut self, pod: String, object: Option<Arc<ObjectMetadata>>) {
        // A server that has restarted can know less than the one before it.
        let earlier = self.0.remove(pod.as_str()).filter(|own| !own.is_at_server).and_then(|own| own.object);
        self.0.insert(pod.into(), PodNamespace { object: object.or(earlier), is_at_server: true });
    }

    /// Gives a pod the namespace that has its name, unless it has one and is no static pod.
    pub(super) fn assign(&mut self, pod: &Pod, namespace: &Arc<ObjectMetadata>) {
        let Some(own) = self.0.get_mut(pod.uid()).filter(|_| !is_static(pod)) else {
            let object = Some(namespace.clone());
            self.0.insert(pod.uid().into(), PodNamespace { object, is_at_server: false });
            return;
        };
        // A pod does not outlive its namespace, so this one may have come before the news of the next.
        let terminates = pod.metadata.as_ref().is_some_and(|metadata| metadata.deletion_timestamp.is_some());
        own.object.take_if(|own| own.uid != namespace.uid && !terminates);
    }

    /// Gives the pods of a namespace its new state.
    pub(super) fn update(&mut self, namespace: &Arc<ObjectMetadata>) {
        for own in self.0.values_mut().filter_map(|own| own.object.as_mut()) {
            if own.uid == namespace.uid && own.name == namespace.name {
                *own = namespace.clone();
            }
        }
    }

    /// Notes that the server no longer has a pod.
    pub(super) fn forget(&mut self, pod: &str, pods: &CachedPods) {
        if !pods.contains_key(pod) {
            self.0.remove(pod);
        } else if let Some(own) = self.0.get_mut(pod) {
            own.is_at_server = false;
        }
    }

    /// Like [`PodNamespaces::forget`], for all pods.
    pub(super) fn forget_all(&mut self, pods: &CachedPods) {
        self.0.retain(|pod, own| {
            own.is_at_server = false;
            pods.contains_key(&**pod)
        });
    }

    /// Notes that the cache no longer has a pod.
    pub(crate) fn note_eviction(&mut self, pod: &str) {
        if self.0.get(pod).is_some_and(|own| !own.is_at_server) {
            self.0.remove(pod);
        }
    }
}
