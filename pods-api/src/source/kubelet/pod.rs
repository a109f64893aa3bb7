//! Converts a pod of the kubelet to the form in which it is served. No I/O.

use bytes::Bytes;

use crate::pod::{Namespace, PodName, PodUid, SourcePod, Undecodable};
use crate::source::kubelet_annotations;
use crate::wire::annotations::CONFIG_SEEN;
use crate::wire::{DecodeError, PodEdit, PodView, canonical_pod};

/// A pod in a list or an event.
#[derive(Debug, Clone)]
pub(super) struct KubeletPod {
    pub(super) uid: PodUid,
    namespace: Namespace,
    name: PodName,
    /// When the kubelet first saw a static pod (`config.seen`). `None` for a pod of the API server.
    pub(super) static_seen: Option<Box<str>>,
    /// The pod in canonical encoding.
    pod: Bytes,
}

/// Reads a pod. Logs an error and returns `None` if the pod is invalid, so that it does not affect the others.
pub(super) fn read_or_skip(pod: &Bytes, undecodable: &Undecodable) -> Option<KubeletPod> {
    undecodable
        .check(pod, KubeletPod::read(pod))
        .inspect_err(|error| tracing::warn!(%error, "skipped a pod of the kubelet"))
        .ok()
}

impl KubeletPod {
    fn read(pod: &Bytes) -> Result<Self, DecodeError> {
        let pod = canonical_pod(pod)?;
        let view = PodView::parse(&pod)?;
        let seen = || view.annotation(CONFIG_SEEN).unwrap_or_default().into();
        Ok(Self {
            uid: PodUid::from(&*view.uid),
            namespace: Namespace::from(&*view.namespace),
            name: PodName::from(&*view.name),
            static_seen: view.is_static().then(seen),
            pod,
        })
    }

    /// Returns the pod for the store. `static_seen` replaces the `config.seen` of a static pod, which a restarted
    /// kubelet sets again.
    pub(super) fn to_source_pod(&self, static_seen: Option<&str>) -> SourcePod {
        let mut edit = PodEdit::new(&self.pod);
        edit.without_bookkeeping();
        match static_seen {
            Some(seen) => {
                edit.annotation(CONFIG_SEEN, seen);
            }
            None => kubelet_annotations::add(&mut edit, &PodView::parse(&self.pod).expect("read before")),
        }
        let pod = edit.finish().expect("a canonical pod can be edited");
        SourcePod::new(self.uid.clone(), self.namespace.clone(), self.name.clone(), &pod)
    }
}
