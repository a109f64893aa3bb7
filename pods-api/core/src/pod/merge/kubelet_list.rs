//! What the kubelet's list says about the pods of the API server, while that is not connected.
//!
//! A kubelet of 1.36 answers before it has reached the API server. After a restart in an outage, it lists
//! only static pods, and the others continue to run. So a list without any pod of the API server removes none
//! of them, unless the kubelet has listed some over the same connection. If the API server is not a source,
//! every list counts, because nothing else would ever remove these pods.

use std::collections::BTreeSet;

use super::{SourceConnection, SourcePods, is_static};
use crate::pod::id::PodUid;
use crate::pod::update::{SourceId, SourcePod};

impl SourcePods {
    /// Takes the pods out of `gone` that the kubelet does not list only because it has not received them.
    pub(super) fn keep_unreceived(&mut self, listed: &[SourcePod], gone: &mut Vec<PodUid>) {
        let was_waiting = !std::mem::take(&mut self.unreceived).is_empty();
        let is_api_server_down = matches!(self.api_server, SourceConnection::Failed { .. });
        let may_have_restarted = was_waiting || self.kubelet != SourceConnection::Connected;
        if is_api_server_down && may_have_restarted && listed.iter().all(|pod| is_static(&pod.pod)) {
            let kept = gone.extract_if(.., |uid| self.static_pod(SourceId::Upstream, uid).is_none());
            self.unreceived = kept.collect();
        }
    }

    /// Removes these pods from the kubelet's list, because the API server decides again. Returns their UIDs.
    pub(super) fn drop_unreceived(&mut self) -> BTreeSet<PodUid> {
        let mut dropped = BTreeSet::new();
        for uid in std::mem::take(&mut self.unreceived) {
            if self.remove(SourceId::Upstream, &uid) {
                dropped.insert(uid);
            }
        }
        dropped
    }

    /// Whether the kubelet is connected, and its list covers the pods of the API server.
    pub(super) fn kubelet_has_api_pods(&self) -> bool {
        self.kubelet == SourceConnection::Connected
            && self.pods_of(SourceId::Upstream).values().any(|known| !known.is_static)
    }

    /// Whether the kubelet is connected, and has not restarted without the pods of the API server.
    pub(super) fn kubelet_reports_all_pods(&self) -> bool {
        if self.kubelet != SourceConnection::Connected || !self.unreceived.is_empty() {
            return false;
        }
        let mut api_pods = self.pods_of(SourceId::ApiServer).values();
        self.kubelet_has_api_pods() || api_pods.all(|known| known.is_static || known.is_dropped)
    }

    /// Removes the saved pods that the kubelet no longer lists. Returns their UIDs.
    pub(super) fn drop_unlisted_saved_pods(&mut self) -> BTreeSet<PodUid> {
        if !self.are_saved || !self.kubelet_has_api_pods() {
            return BTreeSet::new();
        }
        let [saved, listed] = self.api_and_listed_pods();
        saved
            .extract_if(|uid, known| !known.is_static && !listed.contains_key(uid))
            .map(|(uid, _)| uid)
            .collect()
    }
}
