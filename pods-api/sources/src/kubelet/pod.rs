//! Converts a pod of the kubelet to the form in which it is served. No I/O.

use bytes::Bytes;
use pods_api_core::pod::{Namespace, PodName, PodUid, Snapshot, SourcePod};
use pods_api_wire::annotations::CONFIG_SEEN;
use pods_api_wire::{DecodeError, PodEdit, PodView};

use super::config::UpstreamConfig;
use crate::kubelet_annotations;

/// A pod in a list or an event.
#[derive(Debug, Clone)]
pub(super) struct KubeletPod {
    pub(super) uid: PodUid,
    namespace: Namespace,
    name: PodName,
    /// When the kubelet first saw a static pod (`config.seen`). `None` for a pod of the API server.
    pub(super) static_seen: Option<Box<str>>,
    /// The pod in the form in which it is served.
    pod: Bytes,
}

/// The pods of a list that have arrived.
#[derive(Debug, Default)]
pub(super) struct ListedPods {
    pods: Vec<KubeletPod>,
    /// They are reported only if the list becomes complete.
    invalid: Vec<(Bytes, DecodeError)>,
}

/// Reads a pod. Logs an error and returns `None` if the pod is invalid, so that it does not affect the
/// others.
pub(super) fn read_or_skip(pod: &Bytes, config: &UpstreamConfig) -> Option<KubeletPod> {
    report(pod, KubeletPod::read(pod, &config.served.load()), config)
}

impl KubeletPod {
    /// Decodes a pod that the kubelet has sent, and converts it to the form in which it is served. `served`
    /// has the pods that clients currently see.
    fn read(pod: &Bytes, served: &Snapshot) -> Result<Self, DecodeError> {
        let pod = served.canonical_pod(pod)?;
        let view = PodView::parse(&pod)?;
        // For a static pod, note the time when the kubelet first saw it.
        let static_seen: Option<Box<str>> = if view.is_static() {
            Some(view.annotation(CONFIG_SEEN).unwrap_or_default().into())
        } else {
            None
        };
        Ok(Self {
            uid: PodUid::from(&*view.uid),
            namespace: Namespace::from(&*view.namespace),
            name: PodName::from(&*view.name),
            pod: served_form(&pod, static_seen.as_deref()),
            static_seen,
        })
    }

    /// Returns the pod for the store. `static_seen` replaces the `config.seen` of a static pod, which a
    /// restarted kubelet sets again.
    pub(super) fn to_source_pod(&self, static_seen: Option<&str>) -> SourcePod {
        let has_this_time = static_seen == self.static_seen.as_deref();
        let pod = if has_this_time { self.pod.clone() } else { served_form(&self.pod, static_seen) };
        SourcePod {
            uid: self.uid.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            is_uid_provisional: false,
            pod,
        }
    }
}

impl ListedPods {
    /// Reads the next pod. Keeps no reference to `pod`, which is a slice of a larger buffer. Returns the
    /// bytes that stay in memory, which can be less than half: the kubelet also sends `managedFields`.
    pub(super) fn add(&mut self, pod: &Bytes, config: &UpstreamConfig) -> usize {
        let served = config.served.load();
        match KubeletPod::read(pod, &served) {
            Ok(listed) => {
                let pod = config.pool.share_with_served(&listed.uid, &listed.pod, &served);
                let kept_bytes = pod.len();
                self.pods.push(KubeletPod { pod, ..listed });
                kept_bytes
            }
            Err(error) => {
                self.invalid.push((Bytes::copy_from_slice(pod), error));
                pod.len()
            }
        }
    }

    /// Reports the invalid pods of a complete list in place of all earlier ones. Returns the valid pods.
    pub(super) fn report_invalid(self, config: &UpstreamConfig) -> Vec<KubeletPod> {
        config.undecodable.clear();
        for (pod, error) in self.invalid {
            report(&pod, Err(error), config);
        }
        self.pods
    }
}

/// Records the result of reading a pod for `doctor`, and logs an error.
fn report(pod: &[u8], read: Result<KubeletPod, DecodeError>, config: &UpstreamConfig) -> Option<KubeletPod> {
    match config.undecodable.check(pod, read) {
        Ok(pod) => Some(pod),
        Err(error) => {
            tracing::warn!(%error, "skipped a pod of the kubelet");
            None
        }
    }
}

/// Returns a canonical pod as it is served. `static_seen` is the `config.seen` for a static pod.
fn served_form(pod: &[u8], static_seen: Option<&str>) -> Bytes {
    let mut edit = PodEdit::new(pod);
    edit.without_bookkeeping();
    match static_seen {
        Some(seen) => {
            edit.annotation(CONFIG_SEEN, seen);
        }
        None => kubelet_annotations::add(&mut edit, pod),
    }
    edit.finish().expect("a canonical pod can be edited")
}
