//! The pods that the store has from this source. No I/O.
//!
//! The store ignores a pod that has not changed, so the source can send a pod again at any time.

use std::collections::{HashMap, HashSet, VecDeque};

use pods_api_core::pod::{PodUid, SourceId, SourcePod, Update};
use pods_api_core::sizing::supported_node;

use super::pod::KubeletPod;

/// All pods of a node can stop at once.
const MAX_UNLISTED: usize = supported_node::PODS;

/// The pods in the store.
#[derive(Debug, Default)]
pub(super) struct SentKubeletPods {
    /// For a static pod, the value is the time when the kubelet first saw it.
    pods: HashMap<PodUid, Option<Box<str>>>,
    /// The last pods that have left the kubelet's list, oldest first.
    unlisted: VecDeque<PodUid>,
}

impl SentKubeletPods {
    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }

    /// Handles a new or changed pod.
    pub(super) fn change(&mut self, pod: &KubeletPod) -> Update {
        Update::Changes { source: SourceId::Upstream, pods: vec![self.record(pod)], gone: Vec::new() }
    }

    /// Whether an event with this pod shows that the pod exists. If not, only a get or a list can show it.
    ///
    /// When a pod has left the kubelet's list, the kubelet still sends events for it until its containers
    /// have stopped. These events have the type MODIFIED. If the pod has no deletion timestamp, such as a
    /// static pod or one that was deleted by force, they can have the type ADDED.
    pub(super) fn is_proven(&self, pod: &KubeletPod, is_added: bool) -> bool {
        if self.pods.contains_key(&pod.uid) {
            return true;
        }
        let is_static = pod.static_seen.is_some();
        is_added && !is_static && !self.unlisted.contains(&pod.uid)
    }

    /// Replaces the recorded pods by those of a list of the kubelet, and returns the update for the store.
    ///
    /// The pods in `newer` have had an event since the list was requested, so the list may be outdated for
    /// them. They are neither changed nor removed.
    pub(super) fn replace(&mut self, listed: &[KubeletPod], newer: &HashSet<PodUid>) -> Update {
        let uids: HashSet<&PodUid> = listed.iter().map(|pod| &pod.uid).collect();
        let is_gone = |uid: &PodUid| !uids.contains(uid) && !newer.contains(uid);
        let gone: Vec<_> = self.pods.extract_if(|uid, _| is_gone(uid)).map(|(uid, _)| uid).collect();
        self.record_unlisted(&gone);

        let mut pods = Vec::new();
        for pod in listed {
            if !newer.contains(&pod.uid) {
                pods.push(self.record(pod));
            }
        }

        if newer.is_empty() {
            Update::Set { source: SourceId::Upstream, pods }
        } else {
            // `Update::Set` replaces all pods of this source, so it would remove those in `newer`.
            Update::Changes { source: SourceId::Upstream, pods, gone }
        }
    }

    /// Handles a pod that the kubelet no longer has.
    pub(super) fn remove(&mut self, uid: &PodUid) -> Option<Update> {
        let (removed, _) = self.pods.remove_entry(uid)?;
        let gone = vec![removed];
        self.record_unlisted(&gone);
        Some(Update::Changes { source: SourceId::Upstream, pods: Vec::new(), gone })
    }

    fn record_unlisted(&mut self, gone: &[PodUid]) {
        self.unlisted.extend(gone.iter().cloned());
        let excess = self.unlisted.len().saturating_sub(MAX_UNLISTED);
        self.unlisted.drain(..excess);
    }

    /// Records a pod and returns it for the store. A static pod keeps the time when the kubelet first saw it,
    /// because a restarted kubelet sets a new one.
    fn record(&mut self, pod: &KubeletPod) -> SourcePod {
        let static_seen = self.pods.entry(pod.uid.clone()).or_insert_with(|| pod.static_seen.clone());
        pod.to_source_pod(static_seen.as_deref())
    }
}
