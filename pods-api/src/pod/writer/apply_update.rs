//! Applies an update to the sources, static pods and live states, and finds the pods that it affects.

use super::{EventSink, Now, StoreWriter};
use crate::pod::merge::AffectedPods;
use crate::pod::update::{SourceId, SourcePod, Update};

impl<S: EventSink> StoreWriter<S> {
    /// Applies an update. Returns the pods for [`StoreWriter::update_table`].
    pub(super) fn apply_update(&mut self, update: Update, now: Now) -> AffectedPods {
        match update {
            Update::Set { source: SourceId::Manifest, pods } => {
                self.static_pods.set_manifests(pods, now.instant);
                AffectedPods::new()
            }
            Update::Changes { source: SourceId::Manifest, pods, gone } => {
                self.static_pods.change_manifests(pods, gone, now.instant);
                AffectedPods::new()
            }
            Update::Set { source, pods } => {
                self.delivered.push(source);
                let affected = self.sources.set(source, pods, now.instant);
                self.accept_kubelet_list();
                self.update_static_pods(source, &affected);
                affected
            }
            Update::Saved { pods } => {
                self.delivered.push(SourceId::ApiServer);
                let pods = pods.into_iter().map(SourcePod::canonical).collect();
                let affected = self.sources.restore(pods, self.started);
                self.update_static_pods(SourceId::ApiServer, &affected);
                affected
            }
            Update::Shown(pods) => {
                if !pods.is_empty() {
                    self.live.outage.resume(now.instant);
                }
                let canonical = pods.into_iter().map(SourcePod::canonical);
                self.live.saved = Some(canonical.map(|it| (it.uid, it.pod)).collect());
                AffectedPods::new()
            }
            Update::Terminating(pods) => {
                self.static_pods.set_removed(&pods, now.instant);
                self.live.saved_terminating = pods.into_iter().map(SourcePod::canonical).collect();
                AffectedPods::new()
            }
            Update::Changes { source, pods, gone } => {
                let affected = self.sources.change(source, pods, gone, now.instant);
                self.update_static_pods(source, &affected);
                affected
            }
            Update::Connected(source) => {
                let affected = self.sources.connect(source, now.instant);
                if source == SourceId::Upstream {
                    self.static_pods.complete_kubelet_list();
                    self.accept_kubelet_list();
                }
                affected
            }
            Update::Disconnected(SourceId::Cri) => {
                if !self.live.stop_waiting() {
                    return AffectedPods::new();
                }
                self.delivered.push(SourceId::Cri);
                self.sources.affected(self.sources.uids())
            }
            Update::Disconnected(source) => {
                self.sources.disconnect(source, now.instant);
                if source == SourceId::Upstream {
                    self.static_pods.disconnect_kubelet(now.instant);
                }
                self.accept_kubelet_list();
                if source != SourceId::ApiServer {
                    return AffectedPods::new();
                }
                // A final phase no longer waits for the API server.
                self.sources.affected(self.live.based_on_api_server())
            }
            Update::Live { pods } => {
                for (uid, live) in &pods {
                    self.static_pods.set_sandbox(uid, live.kubelet_identity());
                }
                let uids = self.live.update(pods);
                self.sources.affected(uids)
            }
            Update::LiveSet { pods, absent } => {
                self.delivered.push(SourceId::Cri);
                let identities = pods.iter().filter_map(|(_, live)| live.kubelet_identity());
                self.static_pods.replace_sandboxes(identities);
                self.live.replace(pods, absent);
                self.all_pods()
            }
            Update::NodeAddresses(addresses) => {
                self.live.node_addresses = addresses.into();
                self.sources.affected(self.sources.uids())
            }
        }
    }

    /// Stops waiting for the first list of the API server if the kubelet's list replaces it.
    fn accept_kubelet_list(&mut self) {
        if self.sources.kubelet_replaces_api_server() {
            self.delivered.push(SourceId::ApiServer);
        }
    }

    /// Passes the static pods of the API server or the kubelet to [`StaticPods`](crate::pod::static_pods::StaticPods).
    fn update_static_pods(&mut self, source: SourceId, affected: &AffectedPods) {
        for (uid, _) in affected {
            let pod = self.sources.static_pod(source, uid);
            match source {
                SourceId::ApiServer => self.static_pods.set_mirror(uid, pod),
                SourceId::Upstream => self.static_pods.set_listed(uid, pod),
                SourceId::Manifest | SourceId::Cri => {}
            }
        }
    }
}
