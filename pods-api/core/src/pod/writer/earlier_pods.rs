//! The pods of an earlier process, and those of an earlier cluster.

use std::mem;
use std::sync::Arc;

use pods_api_wire::PodView;

use super::{EventSink, Now, StoreWriter};
use crate::pod::update::{SourceId, SourcePod};

impl<S: EventSink> StoreWriter<S> {
    /// Records a list of the API server in the origins of the pods. Call this before the store applies it.
    pub(super) fn record_list(&mut self, listed: &[SourcePod]) {
        if self.origins.epoch().is_some() {
            return self.record_reported(listed);
        }
        let deleted = self.tombstones.iter().map(|tombstone| &tombstone.record);
        let served = self.table.iter().chain(deleted).map(|pod| pod.uid().clone());
        let earlier = served.chain(self.saved.keys().cloned()).chain(self.sources.uids());
        Arc::make_mut(&mut self.origins).record_first_list(listed, earlier);
        self.has_new_origins = true;
    }

    /// Records that the API server has these pods.
    pub(super) fn record_reported(&mut self, pods: &[SourcePod]) {
        for pod in pods {
            if self.origins.is_unlisted(&pod.uid) {
                Arc::make_mut(&mut self.origins).remove(&pod.uid);
                self.newly_listed.push(pod.uid.clone());
                self.has_new_origins = true;
            }
        }
    }

    /// Removes the pods whose tombstones have gone from the origins.
    pub(super) fn forget_origins(&mut self) {
        for pod in &self.forgotten {
            if self.origins.is_unlisted(pod) {
                Arc::make_mut(&mut self.origins).remove(pod);
            }
        }
    }

    /// Turns the saved pods that have gone while no server ran into deleted pods, so that a log shipper still
    /// finds them. Does nothing until the pods of the API server and of all required sources are there.
    ///
    /// The node may have joined another cluster meanwhile, whose clients must not get these pods. Only a saved
    /// pod that the sources still have shows that the cluster is the same. A static pod shows nothing, because
    /// its UID follows from its manifest.
    pub(super) fn delete_missing_saved_pods(&mut self, now: Now) {
        if self.delivered.contains(&SourceId::ApiServer) {
            self.has_api_pods = true;
        }
        if !self.has_api_pods || !self.readiness.is_ready_with(&self.delivered) {
            return;
        }
        let saved = mem::take(&mut self.saved);
        let is_static = |pod: &SourcePod| PodView::of_metadata(&pod.pod).is_static();
        let is_same_cluster =
            saved.iter().any(|(uid, pod)| !is_static(pod) && self.sources.served(uid).is_some());
        if !is_same_cluster {
            return;
        }
        for (uid, pod) in saved {
            if self.table.get(uid.as_str()).is_none() && self.tombstones.get(uid.as_str()).is_none() {
                self.upsert(&pod, None, now);
                self.move_to_tombstones(&uid, now);
            }
        }
    }
}
