//! Converts a pod of the kubelet to the form in which it is served. No I/O.

use bytes::Bytes;

use super::config::UpstreamConfig;
use crate::pod::{Namespace, PodName, PodUid, Snapshot, SourcePod};
use crate::source::kubelet_annotations;
use crate::wire::annotations::CONFIG_SEEN;
use crate::wire::{DecodeError, PodEdit, PodView};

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
pub(super) fn read_or_skip(pod: &Bytes, config: &UpstreamConfig) -> Option<KubeletPod> {
    config
        .undecodable
        .check(pod, KubeletPod::read(pod, &config.served.load()))
        .inspect_err(|error| tracing::warn!(%error, "skipped a pod of the kubelet"))
        .ok()
}

impl KubeletPod {
    fn read(pod: &Bytes, served: &Snapshot) -> Result<Self, DecodeError> {
        let pod = served.canonical_pod(pod)?;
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
            None => kubelet_annotations::add(&mut edit, &self.pod),
        }
        let pod = edit.finish().expect("a canonical pod can be edited");
        let (namespace, name) = (self.namespace.clone(), self.name.clone());
        SourcePod { uid: self.uid.clone(), namespace, name, is_uid_provisional: false, pod }
    }
}
