//! Static pods: one pod with the kubelet's UID, in whatever order its manifest, its containers and its mirror
//! arrive.
//!
//! The kubelet derives the UID of a static pod from its manifest in a way that no other program can
//! reproduce. Three things show it: the kubelet's own list of pods, the pod's sandbox in the container
//! runtime, and the mirror pod that the kubelet creates in the API server. A manifest without a UID of its
//! own waits for one of them. If none appears in time, the pod is published with a provisional UID, unless
//! the kubelet lists its pods: then it does not run this one.
//!
//! The manifest decides whether a static pod exists. What the kubelet lists or mirrors is published on its
//! own only if no manifest defines a pod of that name, as on a node whose manifests this server cannot read.
//!
//! If the kubelet's configuration names no path, the kubelet may not read the manifests. A manifest then
//! counts only while one of those three things shows its pod, unless a CNI plugin may wait for that pod. A
//! pod that is listed in vain does less harm than one that cannot start.
//!
//! No I/O and no clock. The store's thread passes in updates and times.

mod edit;
mod encoding;
mod entry;
mod evidence;
mod removed;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_wire::PodView;
use smallvec::SmallVec;

use super::id::{Namespace, PodName, PodUid};
use super::update::SourcePod;
use edit::{Edit, EditAge};
use entry::{RuntimeEvidence, StaticPod};
use removed::RemovedPods;

/// The kubelet starts an edited pod up to 15 seconds after the old one has stopped. From then on, an edited
/// manifest waits this many times longer for its UID than a new one.
const EDITED_WAIT_FACTOR: u32 = 4;
/// A provisional UID is for the CNI plugin, which needs the pod before it has a sandbox. A pod with
/// `hostNetwork` has no plugin, and kubeadm writes such manifests before it starts the kubelet. So they wait
/// this many times longer.
const HOST_NETWORK_WAIT_FACTOR: u32 = 12;

/// A namespace and a name.
type StaticPodKey = (Namespace, PodName);

/// Every static pod, by name.
#[derive(Debug, Default)]
pub(super) struct StaticPods {
    /// How long a new manifest waits for the kubelet's UID.
    uid_wait: Duration,
    /// Whether the kubelet may not read the manifests.
    pub(super) is_path_guessed: bool,
    pods: HashMap<StaticPodKey, StaticPod>,
    /// The name of each manifest, by the UID that the manifest source uses.
    manifests: HashMap<PodUid, StaticPodKey>,
    /// The name of each static pod in the kubelet's list.
    listed: HashMap<PodUid, StaticPodKey>,
    /// The name of each mirror, by the kubelet's UID.
    mirrors: HashMap<PodUid, StaticPodKey>,
    /// The name of each static pod in the container runtime.
    sandboxes: HashMap<PodUid, StaticPodKey>,
    /// Those of `sandboxes` that have containers, also ended ones. Only a guessed path needs them.
    with_containers: HashSet<PodUid>,
    /// The names of the manifests whose pod the kubelet has now. Only a guessed path needs them.
    kept_manifests: HashSet<StaticPodKey>,
    /// The name of each published pod.
    published: HashMap<PodUid, StaticPodKey>,
    /// Manifests that wait for their UID, and until when. `None` if the kubelet did not list the pod in that
    /// time.
    waiting: HashMap<StaticPodKey, Option<Instant>>,
    /// The edits that the kubelet may not have applied yet.
    edits: HashMap<StaticPodKey, Edit>,
    removed: RemovedPods,
    /// The names whose pod may have changed. A name can occur twice.
    dirty: Vec<StaticPodKey>,
    first_set: FirstSet,
    /// Whether the kubelet is connected and has listed its pods.
    has_kubelet_list: bool,
    runtime: RuntimeEvidence,
}

/// Whether the first complete set of manifests has been published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FirstSet {
    #[default]
    Missing,
    /// Some manifests wait for their UID, until this time at most.
    Waiting(Instant),
    Published,
}

/// Changes of the published static pods.
#[derive(Debug, Default)]
pub(super) struct StaticChanges {
    pub(super) pods: SmallVec<[SourcePod; 1]>,
    pub(super) gone: Vec<PodUid>,
    /// Whether the first complete set of manifests is published with this change.
    pub(super) completes_first_set: bool,
}

impl StaticPods {
    pub(super) fn new(uid_wait: Duration) -> Self {
        Self { uid_wait, ..Self::default() }
    }

    /// Records the pods that were terminating before a restart.
    pub(super) fn set_removed(&mut self, pods: &[SourcePod], now: Instant) {
        self.removed = RemovedPods::new(pods, now);
    }

    /// Replaces all manifests.
    pub(super) fn set_manifests(&mut self, pods: Vec<SourcePod>, now: Instant) {
        if self.first_set == FirstSet::Missing {
            self.first_set = FirstSet::Waiting(now + self.uid_wait);
        }
        let new: BTreeSet<_> = pods.iter().map(|pod| pod.uid.clone()).collect();
        let gone = self.manifests.keys().filter(|uid| !new.contains(*uid)).cloned().collect();
        self.change_manifests(pods, gone, now);
    }

    /// Adds or replaces the manifests in `pods`, and removes those with the UIDs in `gone`.
    ///
    /// The UIDs are those of the manifest source, which gives an edited manifest a new one unless the
    /// manifest states its own. This only notes the affected names in `dirty`. [`StaticPods::take_changes`]
    /// publishes them.
    pub(super) fn change_manifests(&mut self, pods: Vec<SourcePod>, gone: Vec<PodUid>, now: Instant) {
        for uid in gone {
            let Some(key) = self.manifests.remove(&uid) else { continue };
            // Do nothing if a newer version of the manifest already has this name.
            if let Some(entry) = self.pods.get_mut(&key).filter(|entry| entry.has_manifest(&uid)) {
                entry.remove_manifest();
                self.waiting.remove(&key);
                self.edits.remove(&key);
                self.dirty.push(key);
            }
        }

        for pod in pods {
            let key = (pod.namespace.clone(), pod.name.clone());
            match self.pods.get_mut(&key) {
                Some(entry) if entry.has_manifest(&pod.uid) => entry.manifest = Some(pod),
                _ => self.add_manifest(&key, pod, now),
            }
            self.dirty.push(key);
        }
    }

    /// Records a manifest under its namespace and name (`key`). It is new, or was edited and so has another
    /// UID.
    ///
    /// If the manifest states no UID, it has a provisional one. It then waits for some time until a source
    /// shows the UID that the kubelet has given to the pod.
    fn add_manifest(&mut self, key: &StaticPodKey, pod: SourcePod, now: Instant) {
        // A manifest that states its UID keeps it when it is renamed. The old name then has no manifest any
        // more.
        let old_key = self.manifests.insert(pod.uid.clone(), key.clone());
        if let Some(old_key) = old_key
            && let Some(entry) = self.pods.get_mut(&old_key)
        {
            entry.manifest = None;
            entry.edit_age = EditAge::New;
            self.edits.remove(&old_key);
            self.dirty.push(old_key);
        }

        let entry = self.pods.entry(key.clone()).or_default();
        if pod.is_uid_provisional {
            // If the kubelet has made a pod from an earlier manifest of this name, this one is an edit.
            let is_edit = !entry.versions.is_empty();
            entry.uid_wait = self.uid_wait * wait_factor(&pod, is_edit, self.runtime);
            // At the start of the server, all manifests share one deadline.
            let until = match self.first_set {
                FirstSet::Waiting(until) => until,
                FirstSet::Missing | FirstSet::Published => now + entry.uid_wait,
            };
            self.waiting.insert(key.clone(), Some(until));
            if is_edit {
                // Track when the kubelet must have read the edit, and stopped the old pod.
                self.edits.insert(key.clone(), Edit::new(now, entry.grace_period));
            }
        } else {
            // The manifest states its UID, so there is nothing to wait for.
            self.waiting.remove(key);
            // A pod of another name may have been published with this UID, taken from a sandbox. The UID
            // belongs to the manifest that states it, so decide that other name again.
            if let Some(other_key) = self.published.get(&pod.uid) {
                self.dirty.push(other_key.clone());
            }
        }
        entry.replace_manifest(pod);
    }

    /// When [`StaticPods::take_changes`] may have a result without a further update.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let first_set = match self.first_set {
            FirstSet::Waiting(until) => Some(until),
            FirstSet::Missing | FirstSet::Published => None,
        };
        let waits = self.waiting.values().flatten().filter(|_| !self.has_kubelet_list);
        let edits = self.edits.values().map(Edit::next_due);
        waits.copied().chain(first_set).chain(edits).chain(self.removed.next_due()).min()
    }

    /// Whether the path of the manifests is guessed, and nothing shows that the kubelet has one of their pods.
    pub(super) fn is_path_unused(&self) -> bool {
        self.is_path_guessed && self.kept_manifests.is_empty()
    }

    /// Whether an update may have changed a pod since the last call of [`StaticPods::take_changes`].
    pub(super) fn has_changes(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Returns the static pods that may have changed since the last call, and the UIDs of those that are
    /// gone. This includes changes that only time has caused, as for a manifest that has waited long enough
    /// for the kubelet's UID.
    pub(super) fn take_changes(&mut self, now: Instant) -> StaticChanges {
        // Advance the timers, which add the affected names to `dirty`. The waits for a UID do not end while
        // the kubelet lists its pods: it does not run a manifest that is missing from its list.
        if !self.has_kubelet_list && !self.waiting.is_empty() {
            self.end_waits(now);
        }
        self.age_edits(now);
        self.removed.advance(now, &mut self.dirty);

        let mut changes = StaticChanges::default();
        while let Some(key) = self.dirty.pop() {
            self.publish(&key, &mut changes);
        }
        // A UID that is now published under another name is not gone.
        changes.gone.retain(|uid| !self.published.contains_key(uid));

        // The manifests that were found at the start are complete once none waits for its UID any more, or
        // their common deadline has passed.
        if let FirstSet::Waiting(until) = self.first_set
            && (self.waiting.is_empty() || until <= now)
        {
            self.first_set = FirstSet::Published;
            changes.completes_first_set = true;
        }
        changes
    }

    /// Replaces a copy of `pod` with this one, so that each pod is in memory once.
    pub(super) fn share(&mut self, namespace: &Namespace, name: &PodName, pod: &Bytes) {
        let entry = self.pods.get_mut(&(namespace.clone(), name.clone()));
        if let Some(manifest) = entry.and_then(|entry| entry.manifest.as_mut()).filter(|it| it.pod == *pod) {
            manifest.pod = pod.clone();
        }
    }

    /// Records the age that each edit has reached, and forgets the edits that the kubelet must have applied.
    fn age_edits(&mut self, now: Instant) {
        self.edits.retain(|key, edit| {
            let Some(entry) = self.pods.get_mut(key) else { return false };
            if let Some(age) = edit.advance(now) {
                entry.edit_age = age;
                self.dirty.push(key.clone());
            }
            entry.edit_age < EditAge::Applied
        });
    }

    /// Removes the manifests from `waiting` that have waited long enough for the kubelet's UID, and adds
    /// their names to `dirty`, so that they are published with a provisional UID.
    fn end_waits(&mut self, now: Instant) {
        self.waiting.retain(|key, deadline| {
            // A manifest has no deadline if the kubelet's list has shown that it does not run. It keeps
            // waiting.
            let Some(deadline) = deadline else { return true };
            let Some(entry) = self.pods.get_mut(key) else { return true };

            // After an edit, the kubelet starts the new pod only when the old one has stopped. So the wait
            // begins anew in each call while the old pod runs, and once more in the first call after it has
            // stopped.
            let runs_older_version = entry.runs_older_version();
            if runs_older_version || entry.ran_older_version {
                *deadline = now + entry.uid_wait;
            }
            entry.ran_older_version = runs_older_version;

            let is_over = *deadline <= now;
            if is_over {
                self.dirty.push(key.clone());
            }
            !is_over
        });
    }

    /// Decides which static pod to serve under this namespace and name, if any, and adds it to `changes`. If
    /// the name was served with another UID before, adds that UID as gone.
    fn publish(&mut self, key: &StaticPodKey, changes: &mut StaticChanges) {
        let Some(entry) = self.pods.get_mut(key) else { return };

        // Drop outdated evidence. Then find out which pod, and so which UID, the kubelet has made from the
        // manifest. A UID that a manifest of another name states cannot be that one.
        entry.drop_deleted_mirror();
        if !self.has_kubelet_list {
            entry.drop_superseded_listing();
        }
        let is_stated_elsewhere = |uid: &PodUid| self.manifests.get(uid).is_some_and(|other| other != key);
        entry.update_kubelet_pod(self.has_kubelet_list, is_stated_elsewhere);
        if entry.has_kubelet_uid() {
            self.waiting.remove(key);
        }

        // Choose the pod. The sandbox is no proof that a CNI plugin can wait for, because it comes after the
        // plugin's answer. Nor is the mirror pod, which an outage or admission can prevent.
        let is_waiting = self.waiting.contains_key(key);
        let has_proof = |uid: &PodUid| entry.is_kept_by_kubelet(uid) || self.with_containers.contains(uid);
        let needs_proof = || self.has_kubelet_list || entry.manifest.as_ref().is_some_and(has_host_network);
        let mut pod = entry.pod(is_waiting, self.runtime);
        if self.is_path_guessed && !pod.as_ref().is_some_and(|pod| has_proof(&pod.uid)) {
            // If nothing is left of the kubelet's pod, only the manifest remains, as before its first start.
            let has_left =
                |pod: &SourcePod| self.runtime != RuntimeEvidence::Missing && !entry.has_sandbox(&pod.uid);
            if pod.as_ref().is_some_and(has_left) {
                pod.clone_from(&entry.manifest);
            }
            // The kubelet can run a pod of this name from another path.
            pod = entry.pod_of_other_path(self.runtime).or(pod.filter(|_| !needs_proof()));
        }

        // Any version of the pod shows that the path is in use, also the one before an edit.
        if self.is_path_guessed {
            let is_kept = entry.manifest.is_some() && entry.identities().any(|it| has_proof(&it.uid));
            if is_kept {
                self.kept_manifests.insert(key.clone());
            } else {
                self.kept_manifests.remove(key);
            }
        }

        // Without a manifest, the pod comes from the kubelet's list or from a mirror pod. It is not served in
        // two cases. A mirror with the UID of another static pod is not the kubelet's. And a pod whose
        // manifest was removed before a restart of this server stays in both for a while (`removed`).
        if entry.manifest.is_none()
            && let Some(found) = &pod
        {
            let has_foreign_uid = self.published.get(&found.uid).is_some_and(|owner| owner != key);
            if has_foreign_uid || self.removed.hides(found, entry.has_ready_sandbox(&found.uid)) {
                pod = None;
            }
        }

        // Record the UID, both in the entry and in the map from UIDs to names. If the name had another UID
        // before, that pod is gone.
        let new_uid = pod.as_ref().map(|pod| &pod.uid);
        if entry.published.as_ref() != new_uid {
            if let Some(old_uid) = entry.published.take() {
                // Another name may have taken over the old UID already. Then the map keeps it.
                if self.published.get(&old_uid) == Some(key) {
                    self.published.remove(&old_uid);
                }
                changes.gone.push(old_uid);
            }
            if let Some(new_uid) = new_uid {
                self.published.insert(new_uid.clone(), key.clone());
                entry.published = Some(new_uid.clone());
            }
        }

        if let Some(pod) = pod {
            changes.pods.push(pod);
        } else if entry.is_empty() {
            self.pods.remove(key);
        }
    }
}

/// How many times longer than usual this manifest waits for the kubelet's UID.
fn wait_factor(manifest: &SourcePod, is_edit: bool, runtime: RuntimeEvidence) -> u32 {
    let awaits_sandbox = runtime != RuntimeEvidence::Missing && has_host_network(manifest);
    if awaits_sandbox {
        HOST_NETWORK_WAIT_FACTOR
    } else if is_edit {
        EDITED_WAIT_FACTOR
    } else {
        1
    }
}

fn has_host_network(manifest: &SourcePod) -> bool {
    PodView::parse(&manifest.pod).is_ok_and(|pod| pod.host_network)
}

#[cfg(test)]
mod tests;
