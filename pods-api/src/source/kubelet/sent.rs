//! The pods that the store has from this source. No I/O.
//!
//! The store ignores a pod that has not changed, so the source can send a pod again at any time.

use std::collections::{HashMap, HashSet};

use super::pod::KubeletPod;
use crate::pod::{PodUid, SourceId, SourcePod, Update};

/// The pods in the store. For a static pod, also the time when the kubelet first saw it.
#[derive(Debug, Default)]
pub(super) struct SentKubeletPods(HashMap<PodUid, Option<Box<str>>>);

impl SentKubeletPods {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Handles a new or changed pod.
    pub(super) fn change(&mut self, pod: &KubeletPod) -> Update {
        Update::Changes { source: SourceId::Upstream, pods: vec![self.record(pod)], gone: Vec::new() }
    }

    /// Whether an event with this pod shows that the pod exists. If not, only a list can show it.
    ///
    /// When a pod has left the kubelet's list, the kubelet still sends events for it until its containers have stopped.
    /// These events have the type MODIFIED, or ADDED for a static pod.
    pub(super) fn is_proven(&self, pod: &KubeletPod, is_added: bool) -> bool {
        self.0.contains_key(&pod.uid) || is_added && pod.static_seen.is_none()
    }

    /// Replaces all pods with those of a list, except the pods in `newer`: they had an event after the list was
    /// requested, so the list may be older.
    pub(super) fn replace(&mut self, listed: &[KubeletPod], newer: &HashSet<PodUid>) -> Update {
        let uids: HashSet<&PodUid> = listed.iter().map(|pod| &pod.uid).collect();
        let is_gone = |uid: &PodUid| !uids.contains(uid) && !newer.contains(uid);
        let gone = self.0.extract_if(|uid, _| is_gone(uid)).map(|(uid, _)| uid).collect();
        let pods =
            listed.iter().filter(|pod| !newer.contains(&pod.uid)).map(|pod| self.record(pod)).collect();
        if newer.is_empty() {
            Update::Set { source: SourceId::Upstream, pods }
        } else {
            // A set would remove the pods in `newer`.
            Update::Changes { source: SourceId::Upstream, pods, gone }
        }
    }

    /// Records a pod and returns it for the store. A static pod keeps the time when the kubelet first saw it, because
    /// a restarted kubelet sets a new one.
    fn record(&mut self, pod: &KubeletPod) -> SourcePod {
        let static_seen = self.0.entry(pod.uid.clone()).or_insert_with(|| pod.static_seen.clone());
        pod.to_source_pod(static_seen.as_deref())
    }
}
