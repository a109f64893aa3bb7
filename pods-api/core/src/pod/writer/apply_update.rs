//! Applies an update to the sources, static pods and live states, and finds the pods that it affects.

use std::sync::Arc;

use super::{EventSink, Now, StoreWriter};
use crate::pod::merge::AffectedPods;
use crate::pod::origins::PodOrigins;
use crate::pod::update::{SourceId, SourcePod, Update};

impl<S: EventSink> StoreWriter<S> {
    /// Records an update in the state of the sources, the static pods and the container runtime. Returns the
    /// pods that it may have changed, which the caller passes to [`StoreWriter::update_table`].
    ///
    /// Changes of static pods are not in the result: `static_pods` collects them, and the caller takes them
    /// afterwards. A source is added to `delivered` when the server's readiness need no longer wait for it.
    pub(super) fn apply_update(&mut self, update: Update, now: Now) -> AffectedPods {
        match update {
            // Manifests go only to `static_pods`, which first finds the kubelet's UID for each.
            Update::Set { source: SourceId::Manifest, pods } => {
                self.static_pods.set_manifests(pods, now.instant);
                AffectedPods::new()
            }
            Update::Changes { source: SourceId::Manifest, pods, gone } => {
                self.static_pods.change_manifests(pods, gone, now.instant);
                AffectedPods::new()
            }
            // A complete list of the API server or the kubelet.
            Update::Set { source, pods } => {
                self.delivered.push(source);
                if source == SourceId::ApiServer {
                    self.record_list(&pods);
                }
                let affected = self.sources.set(source, pods, now.instant);
                self.accept_kubelet_list();
                self.update_static_pods(source, &affected);
                affected
            }
            // The pods that were saved before a restart stand in for the API server's list. They count as
            // received at the start of this server, so that all that the runtime reports is newer.
            Update::Saved { pods } => {
                self.delivered.push(SourceId::ApiServer);
                let pods = pods.into_iter().map(SourcePod::canonical).collect();
                let affected = self.sources.restore(pods, self.started);
                self.update_static_pods(SourceId::ApiServer, &affected);
                affected
            }
            // The pods that clients got before a restart. A late report must not undo their statuses.
            Update::Shown(pods) => {
                if !pods.is_empty() {
                    // An outage may have ended while no server ran.
                    self.live.outage.resume(now.instant);
                }
                self.saved = pods.into_iter().map(|pod| (pod.uid.clone(), pod.canonical())).collect();
                self.live.saved =
                    Some(self.saved.values().map(|it| (it.uid.clone(), it.pod.clone())).collect());
                AffectedPods::new()
            }
            // The pods that were terminating before a restart. They are served while they still run.
            Update::Terminating(pods) => {
                self.static_pods.set_removed(&pods, now.instant);
                self.live.saved_terminating = pods.into_iter().map(SourcePod::canonical).collect();
                AffectedPods::new()
            }
            Update::Changes { source, pods, gone } => {
                if source == SourceId::ApiServer {
                    self.record_reported(&pods);
                }
                let affected = self.sources.change(source, pods, gone, now.instant);
                self.update_static_pods(source, &affected);
                affected
            }
            Update::OtherCluster(epoch) => {
                self.origins = Arc::new(PodOrigins::new(epoch));
                self.has_new_origins = true;
                AffectedPods::new()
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
                // If other sources know the status of pods, the server does not wait for an unreachable
                // runtime to become ready.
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
                // A final phase can wait for the API server's report, which will not come now. So decide all
                // pods again whose last report came from there.
                self.sources.affected(self.live.based_on_api_server())
            }
            // The state of some pods in the runtime. The sandbox of a static pod shows the kubelet's UID.
            Update::Live { pods } => {
                for (uid, live) in &pods {
                    self.static_pods.set_sandbox(uid, live.kubelet_identity());
                    self.static_pods.set_has_containers(uid, has_containers(live));
                }
                let uids = self.live.update(pods);
                self.sources.affected(uids)
            }
            // The state of all pods in the runtime.
            Update::LiveSet { pods, absent } => {
                self.delivered.push(SourceId::Cri);
                let identities = pods.iter().filter_map(|(_, live)| live.kubelet_identity());
                self.static_pods.replace_sandboxes(identities);
                for (uid, live) in &pods {
                    self.static_pods.set_has_containers(uid, has_containers(live));
                }
                self.live.replace(pods, absent);
                self.all_pods()
            }
            Update::SkipRevision => {
                self.revision = self.next_revision(false);
                AffectedPods::new()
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

    /// Passes the static pods of the API server or the kubelet to
    /// [`StaticPods`](crate::pod::static_pods::StaticPods).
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

fn has_containers(live: &crate::pod::RuntimeState) -> bool {
    live.evidence().is_some_and(|(pod, _)| !pod.containers().is_empty())
}
