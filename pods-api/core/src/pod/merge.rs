//! Merges the pods of several sources into one set.
//!
//! The pods of each source are kept apart. What is served follows from them:
//!
//! - **A pod of the API server** exists as long as the API server has it, and its metadata and spec come from
//!   there. The kubelet may list a pod that the API server has not reported yet. While the API server is not
//!   connected, a pod that leaves the kubelet's list is gone. A pod that one of the two has dropped returns
//!   if that one reports it again. The API server has the last word, see [`SourcePods::settle`].
//! - **A static pod** is published by [`StaticPods`](super::static_pods::StaticPods) as a pod of the
//!   manifests. Here the API server's mirror and the kubelet's list only provide its status.
//! - **The status that the kubelet reported** is chosen in [`base`].
//!
//! Pure: the store's thread calls it and applies the result.

mod base;
mod dropped;
mod kubelet_list;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_wire::PodView;

use super::activity::ApiServerActivity;
use super::id::PodUid;
use super::reported::{ReportedStatus, has_kubelet_status, shows_running_container, start_time, status_of};
use super::update::{SourceId, SourcePod};
use dropped::DroppedPods;

/// How long the API server may take to send the changes that a new watch has missed, or that the kubelet has
/// shown.
pub(super) const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// The pods of every source.
#[derive(Debug, Default)]
pub(super) struct SourcePods {
    /// By [`SourceId`].
    pods: [KnownPods; SourceId::ALL.len()],
    /// Whether the pods of the API server are saved ones.
    are_saved: bool,
    /// The pods that stay in the kubelet's list although it has restarted without them. See [`kubelet_list`].
    unreceived: Vec<PodUid>,
    api_server: SourceConnection,
    kubelet: SourceConnection,
    /// Whether the node belongs to a cluster. Without credentials, the source `apiserver` runs, but never
    /// connects.
    pub(super) has_cluster: bool,
    /// The pods that one source has dropped, and that the other one has not reported yet.
    dropped: DroppedPods,
    /// When [`SourcePods::settle`] is due.
    settle_at: Option<Instant>,
    pub(super) api_server_activity: Arc<ApiServerActivity>,
}

/// The connection of a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum SourceConnection {
    /// The source has not reported it yet, or is not in use.
    #[default]
    Unknown,
    Connected,
    Failed {
        since: Instant,
    },
}

/// The pods of one source. They are boxed, because up to half of a table is unused.
type KnownPods = HashMap<PodUid, Box<KnownPod>>;

/// A pod of one source.
#[derive(Debug)]
struct KnownPod {
    pod: SourcePod,
    /// Whether it comes from the kubelet's own configuration.
    is_static: bool,
    /// Whether the other one of API server and kubelet has dropped the pod, so that this source seems to be
    /// behind.
    is_dropped: bool,
    /// The last status that the kubelet reported through this source.
    status: Option<ReportedStatus>,
    /// If this static pod was deleted and created again with the same UID, its encoded start time before. A
    /// late status with this start time does not count.
    deleted_start_time: Option<Bytes>,
}

/// The pods that an update may have changed, as the sources have them now. `None` if no source has the pod.
pub(super) type AffectedPods = Vec<(PodUid, Option<SourcePod>)>;

impl SourcePods {
    /// Replaces all pods of a source, and returns the pods that this may have changed. If a UID occurs twice,
    /// the last pod counts.
    pub(super) fn set(&mut self, source: SourceId, pods: Vec<SourcePod>, now: Instant) -> AffectedPods {
        let new_uids: BTreeSet<_> = pods.iter().map(|pod| &pod.uid).collect();
        let mut gone: Vec<_> =
            self.pods_of(source).keys().filter(|uid| !new_uids.contains(uid)).cloned().collect();
        if source == SourceId::ApiServer {
            // This list replaces the saved pods that stood in for it.
            self.are_saved = false;
        }
        if source != SourceId::Upstream {
            return self.change(source, pods, gone, now);
        }

        // The rest is for the kubelet's list. If the kubelet restarts while the API server is down, it lists
        // only static pods, although the others still run. Those are taken out of `gone`.
        self.keep_unreceived(&pods, &mut gone);
        let mut affected = self.change(source, pods, gone, now);

        // If saved pods still stand in for the API server's list, the kubelet's list is newer. So the saved
        // pods that it lacks are gone.
        let unlisted = self.drop_unlisted_saved_pods();
        affected.extend(self.affected(unlisted));
        affected
    }

    /// Uses saved pods in place of the API server's. Drops those that the kubelet no longer lists, because
    /// its list is newer.
    pub(super) fn restore(&mut self, mut pods: Vec<SourcePod>, started: Instant) -> AffectedPods {
        if self.kubelet_has_api_pods() {
            pods.retain(|pod| is_static(&pod.pod) || self.pods_of(SourceId::Upstream).contains_key(&pod.uid));
        }
        let affected = self.set(SourceId::ApiServer, pods, started);
        self.are_saved = true;
        self.has_cluster = true;
        affected
    }

    /// Adds or replaces `pods` in a source, and removes those in `gone`. Returns the pods that have changed
    /// there, each as it would be served now. The cost does not depend on the number of other pods.
    pub(super) fn change(
        &mut self,
        source: SourceId,
        pods: impl IntoIterator<Item = SourcePod>,
        gone: Vec<PodUid>,
        now: Instant,
    ) -> AffectedPods {
        let mut changed = BTreeSet::new();
        let is_api_server = source == SourceId::ApiServer;
        // Whether the API server shows that a pod has come or gone, or has another status. The kubelet's
        // watch can miss such a change, so its source is told at the end.
        let mut has_activity = is_api_server && !gone.is_empty();
        for uid in gone {
            if self.remove(source, &uid) {
                changed.insert(uid);
            }
        }

        for mut pod in pods {
            let uid = pod.uid.clone();
            let old = self.known(source, &uid);
            if old.is_some_and(|old| old.pod == pod) {
                continue;
            }
            if is_api_server && old.is_none_or(|old| status_of(&old.pod.pod) != status_of(&pod.pod)) {
                has_activity = true;
            }

            // The served pod can differ from both sources for good, as that of a finished job does in its
            // times. The two then still need only one buffer.
            if let Some(other) = other_source(source).and_then(|other| self.known(other, &uid))
                && other.pod.pod == pod.pod
            {
                pod.pod = other.pod.pod.clone();
            }

            let mut new = KnownPod::new(source, pod, old, now);
            // The API server and the kubelet both report a pod that is not static, and one can be far behind.
            // If the other one has already removed this pod, it must not be served again.
            if old.is_none() && !new.is_static {
                new.is_dropped = self.record_arrival(source, &uid, now);
            }
            self.pods[source as usize].insert(uid.clone(), Box::new(new));
            changed.insert(uid);
        }

        if has_activity {
            self.api_server_activity.record_change();
        }
        self.affected(changed)
    }

    /// Records that a source has a pod that it did not have. Returns whether the other source has dropped
    /// that pod.
    fn record_arrival(&mut self, source: SourceId, uid: &PodUid, now: Instant) -> bool {
        let Some(other) = other_source(source) else { return false };
        if let Some(known) = self.pods[other as usize].get_mut(uid) {
            known.is_dropped = false;
        }
        let is_dropped = self.dropped.take(uid) == Some(other);
        if is_dropped && source == SourceId::ApiServer {
            self.settle_at = Some(now + CATCH_UP_TIME);
        }
        is_dropped
    }

    /// Removes a pod from a source. Returns whether the source had the pod.
    ///
    /// The API server and the kubelet both report a pod that is not static, and one can be behind. So this
    /// also records the removal for the other of the two, whose late copy must not keep the pod alive.
    fn remove(&mut self, source: SourceId, uid: &PodUid) -> bool {
        let Some(removed) = self.pods[source as usize].remove(uid) else { return false };
        if removed.is_static {
            return true;
        }
        let Some(other) = other_source(source) else { return true };

        // A removal by the API server always ends the pod. One by the kubelet does so only while the API
        // server is not connected.
        let is_authoritative =
            source == SourceId::ApiServer || self.api_server != SourceConnection::Connected;
        match self.pods[other as usize].get_mut(uid) {
            // The other source still has the pod. A dropped copy is not served.
            Some(copy) => copy.is_dropped = is_authoritative,
            // The other source has removed the pod before. Record the API server as the one that dropped it,
            // so that only the API server can bring it back.
            None if removed.is_dropped => self.dropped.insert(uid, SourceId::ApiServer),
            // The other source may report the pod later for the first time.
            None => self.dropped.insert(uid, source),
        }
        true
    }

    /// When [`SourcePods::settle`] has something to do.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.settle_at
    }

    /// Resolves disagreements on which pods exist in favour of the API server, once that has had time to
    /// catch up. Returns the pods that this has changed.
    ///
    /// Does nothing before `settle_at`, or if the API server is not connected then.
    pub(super) fn settle(&mut self, now: Instant) -> AffectedPods {
        let is_due = self.settle_at.is_some_and(|at| at <= now);
        if !is_due {
            return AffectedPods::new();
        }
        self.settle_at = None;
        if self.api_server != SourceConnection::Connected {
            return AffectedPods::new();
        }

        let is_kubelet_away = matches!(self.kubelet, SourceConnection::Failed { .. });
        let [api_pods, kubelet_pods] = self.api_and_listed_pods();
        let mut changed = BTreeSet::new();

        // A pod that the API server still has exists, even if it has left the kubelet's list (`is_dropped`).
        // A kubelet that has just started lists too few pods, and the API server's watch does not send them
        // again.
        for (uid, known) in api_pods.iter_mut().filter(|(_, known)| known.is_dropped) {
            known.is_dropped = false;
            changed.insert(uid.clone());
        }

        // A pod that only a disconnected kubelet has is gone. This leaves out static pods, which do not
        // depend on the API server, and dropped ones, which are not served anyway.
        if is_kubelet_away {
            let is_gone = |uid: &PodUid, known: &mut Box<KnownPod>| {
                !known.is_static && !known.is_dropped && !api_pods.contains_key(uid)
            };
            changed.extend(kubelet_pods.extract_if(is_gone).map(|(uid, _)| uid));
        }
        self.affected(changed)
    }

    /// Records that a source is connected and up to date. Returns the pods that this may have changed.
    pub(super) fn connect(&mut self, source: SourceId, now: Instant) -> AffectedPods {
        match source {
            SourceId::ApiServer => {
                self.api_server = SourceConnection::Connected;
                self.api_server_activity.set_connected(true);
                self.are_saved = false;
                self.has_cluster = true;
                // After this time, the API server decides which pods exist, also against the kubelet.
                self.settle_at = Some(now + CATCH_UP_TIME);

                // If the kubelet has restarted during the outage, the pods that it no longer knew were kept
                // in its list. The API server decides on them again.
                let mut uids = self.drop_unreceived();
                // The statuses that come from the API server count as current again, which affects all its
                // pods.
                uids.extend(self.pods_of(source).keys().cloned());
                self.affected(uids)
            }
            SourceId::Upstream => {
                // From now on, the kubelet's status replaces that of the API server, which affects the pods
                // that the kubelet lists. Other pods stay, because a kubelet that has just started may list
                // none. But if saved pods stand in for the API server's, the kubelet's list replaces them, so
                // any pod can be affected.
                let listed = self.pods_of(source).keys();
                let uids = if self.are_saved { self.uids() } else { listed.cloned().collect() };
                self.kubelet = SourceConnection::Connected;
                self.drop_unlisted_saved_pods();
                self.affected(uids)
            }
            SourceId::Manifest | SourceId::Cri => AffectedPods::new(),
        }
    }

    /// Records that a source is not connected. Its pods stay.
    pub(super) fn disconnect(&mut self, source: SourceId, now: Instant) {
        match source {
            SourceId::ApiServer => {
                self.api_server = SourceConnection::Failed { since: now };
                self.api_server_activity.set_connected(false);
            }
            SourceId::Upstream => {
                self.kubelet = SourceConnection::Failed { since: now };
                self.settle_at.get_or_insert(now + CATCH_UP_TIME);
            }
            SourceId::Manifest | SourceId::Cri => {}
        }
    }

    /// Whether the kubelet's list replaces that of the API server, because the API server cannot be reached.
    pub(super) fn kubelet_replaces_api_server(&self) -> bool {
        matches!(self.api_server, SourceConnection::Failed { .. }) && self.kubelet_has_api_pods()
    }

    /// Whether neither the API server nor the kubelet's Pods API brings the kubelet's reports.
    pub(super) fn lacks_reports(&self) -> bool {
        let is_down = self.are_saved || matches!(self.api_server, SourceConnection::Failed { .. });
        self.has_cluster && is_down && !self.kubelet_reports_all_pods()
    }

    /// Whether only the API server brings the kubelet's reports.
    pub(super) fn relies_on_api_server(&self) -> bool {
        self.api_server == SourceConnection::Connected && self.kubelet != SourceConnection::Connected
    }

    /// Replaces copies of `pod` with this one, so that each pod is in memory once.
    pub(super) fn share(&mut self, uid: &PodUid, pod: &Bytes) {
        let is_copy = |bytes: &Bytes| bytes.as_ptr() != pod.as_ptr() && bytes == pod;
        for known in self.pods.iter_mut().filter_map(|pods| pods.get_mut(uid)) {
            if is_copy(&known.pod.pod) {
                known.pod.pod = pod.clone();
            }
            if let Some(status) = known.status.as_mut().filter(|status| is_copy(&status.pod)) {
                status.pod = pod.clone();
            }
        }
    }

    /// The pod with this UID, without its live status.
    pub(super) fn served(&self, uid: &PodUid) -> Option<SourcePod> {
        let known = self.api_pod(uid).or_else(|| self.known(SourceId::Manifest, uid));
        known.map(|known| known.pod.clone())
    }

    /// The UIDs of all pods of all sources.
    pub(super) fn uids(&self) -> BTreeSet<PodUid> {
        self.pods.iter().flat_map(HashMap::keys).cloned().collect()
    }

    /// The static pod with this UID in one source.
    pub(super) fn static_pod(&self, source: SourceId, uid: &PodUid) -> Option<&SourcePod> {
        self.known(source, uid).filter(|known| known.is_static).map(|known| &known.pod)
    }

    /// Records that a pod was deleted. A static pod can be created again with the same UID. Then it must not
    /// get its old status.
    pub(super) fn record_deletion(&mut self, uid: &PodUid) {
        for source in [SourceId::ApiServer, SourceId::Upstream] {
            let known = self.pods[source as usize].get_mut(uid).filter(|known| known.is_static);
            if let Some(known) = known
                && let Some(status) = known.status.take()
            {
                known.deleted_start_time = Some(Bytes::copy_from_slice(start_time(&status.pod)));
            }
        }
    }

    fn api_pod(&self, uid: &PodUid) -> Option<&KnownPod> {
        let of = |source| self.known(source, uid).filter(|known| !known.is_static && !known.is_dropped);
        of(SourceId::ApiServer).or_else(|| of(SourceId::Upstream))
    }

    /// Returns the current pods with these UIDs.
    pub(super) fn affected(&self, uids: impl IntoIterator<Item = PodUid>) -> AffectedPods {
        uids.into_iter().map(|uid| (uid.clone(), self.served(&uid))).collect()
    }

    fn api_and_listed_pods(&mut self) -> [&mut KnownPods; 2] {
        let indices = [SourceId::ApiServer as usize, SourceId::Upstream as usize];
        self.pods.get_disjoint_mut(indices).expect("the sources differ")
    }

    fn pods_of(&self, source: SourceId) -> &KnownPods {
        &self.pods[source as usize]
    }

    fn known(&self, source: SourceId, uid: &PodUid) -> Option<&KnownPod> {
        self.pods_of(source).get(uid).map(Box::as_ref)
    }
}

impl KnownPod {
    /// Creates the state of a pod that a source has sent. `old` is the pod's state in that source before.
    ///
    /// The status in `pod` is recorded as the kubelet's report, unless it does not count. Then the report in
    /// `old` stays.
    fn new(source: SourceId, pod: SourcePod, old: Option<&Self>, now: Instant) -> Self {
        // A manifest has no status.
        if source == SourceId::Manifest {
            return Self { pod, is_static: true, is_dropped: false, status: None, deleted_start_time: None };
        }

        // A static pod can be deleted, and created again with the same UID. The source can then still send
        // the status of the deleted pod. That status has the old start time and no running container. The old
        // start time is remembered only until the source sends another status.
        let deleted_start_time = match old.and_then(|old| old.deleted_start_time.as_ref()) {
            Some(time) if start_time(&pod.pod) == &**time && !shows_running_container(&pod.pod) => {
                Some(time.clone())
            }
            _ => None,
        };
        let is_of_deleted_pod = deleted_start_time.is_some();
        // Before the kubelet has looked at a pod's containers, it lists the pod with a status that is not its
        // own.
        let is_real_report = source == SourceId::ApiServer || has_kubelet_status(&pod.pod);

        let old_status = old.and_then(|old| old.status.as_ref());
        let status = if is_real_report && !is_of_deleted_pod {
            let received = match old_status {
                // If only the metadata has changed, the status is as old as before.
                Some(old) if status_of(&old.pod) == status_of(&pod.pod) => old.received,
                _ => now,
            };
            Some(ReportedStatus { pod: pod.pod.clone(), received })
        } else {
            old_status.cloned()
        };
        Self {
            is_static: is_static(&pod.pod),
            is_dropped: old.is_some_and(|old| old.is_dropped),
            status,
            deleted_start_time,
            pod,
        }
    }
}

/// The other source that has the pods of the API server.
fn other_source(source: SourceId) -> Option<SourceId> {
    match source {
        SourceId::ApiServer => Some(SourceId::Upstream),
        SourceId::Upstream => Some(SourceId::ApiServer),
        SourceId::Manifest | SourceId::Cri => None,
    }
}

/// Whether this is a static pod. The writer reports unreadable pods.
fn is_static(pod: &[u8]) -> bool {
    PodView::of_metadata(pod).is_static()
}

#[cfg(test)]
mod tests;
