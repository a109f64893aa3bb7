//! What the kubelet, the API server and the container runtime show of static pods.

use std::collections::BTreeSet;
use std::time::Instant;

use pods_api_wire::PodView;

use super::edit::EditAge;
use super::entry::{Listed, Mirror, RuntimeEvidence};
use super::{StaticPodKey, StaticPods};
use crate::pod::id::PodUid;
use crate::pod::kubelet_identity::KubeletIdentity;
use crate::pod::update::SourcePod;

/// An encoded PodStatus whose phase is `Pending`.
const PENDING: &[u8] = b"\x0a\x07Pending";

impl StaticPods {
    /// Records that the kubelet has listed all its pods. It does not run those that still have a provisional
    /// UID.
    pub(in crate::pod) fn complete_kubelet_list(&mut self) {
        self.has_kubelet_list = true;
        for (key, _) in self.pods.iter().filter(|(_, entry)| entry.has_provisional_uid()) {
            self.waiting.insert(key.clone(), None);
            self.dirty.push(key.clone());
        }
        // A pod that the kubelet still lists long after an edit counts only now that the list is current.
        let edited = self.pods.iter().filter(|(_, entry)| entry.edit_age >= EditAge::Read);
        self.dirty.extend(edited.map(|(key, _)| key.clone()));
        self.reconsider_guessed_manifests();
    }

    /// Records that the kubelet no longer answers. It may still start pods, so its last list says nothing
    /// about new manifests. A manifest that it did not list in time stays unpublished.
    pub(in crate::pod) fn disconnect_kubelet(&mut self, now: Instant) {
        self.has_kubelet_list = false;
        for until in self.waiting.values_mut() {
            if until.is_some_and(|until| until <= now) {
                *until = None;
            }
        }
        self.reconsider_guessed_manifests();
    }

    /// Records whether the runtime has containers of a pod whose sandbox is known. The kubelet removes those
    /// of a pod that it has dropped long before the sandbox, but keeps those of a pod that has finished or
    /// restarts.
    pub(in crate::pod) fn set_has_containers(&mut self, uid: &PodUid, has_containers: bool) {
        if self.is_path_guessed
            && let Some(key) = self.sandboxes.get(uid)
        {
            let has_changed = if has_containers {
                self.with_containers.insert(uid.clone())
            } else {
                self.with_containers.remove(uid)
            };
            if has_changed {
                self.dirty.push(key.clone());
            }
        }
    }

    /// Whether a manifest in a guessed path needs proof depends on the kubelet's list.
    fn reconsider_guessed_manifests(&mut self) {
        if self.is_path_guessed {
            self.dirty.extend(self.manifests.values().cloned());
        }
    }

    /// Records the static pod with this UID as the kubelet lists it, or that it does not.
    pub(in crate::pod) fn set_listed(&mut self, uid: &PodUid, pod: Option<&SourcePod>) {
        let Some(pod) = pod else {
            if let Some(old_key) = self.listed.remove(uid) {
                self.unlist(uid, old_key);
            }
            return;
        };
        let key = key_of(pod);
        if let Some(old_key) = self.listed.insert(uid.clone(), key.clone())
            && old_key != key
        {
            self.unlist(uid, old_key);
        }

        // Static pods are published with an initial status. The kubelet's status is merged later.
        let pod = pod.clone().with_status(PENDING);
        let entry = self.pods.entry(key.clone()).or_default();
        // After an edit, the kubelet still sends events of the old pod. They must not replace the new one.
        if let Some(replaced) = entry.replaced.iter_mut().find(|listed| listed.pod.uid == *uid) {
            *replaced = Listed { identity: KubeletIdentity::of(&pod), pod };
            return;
        }
        if entry.listed.as_ref().is_some_and(|listed| listed.pod == pod) {
            return;
        }

        let old = entry.listed.replace(Listed { identity: KubeletIdentity::of(&pod), pod });
        if let Some(old) = old
            && old.pod.uid != *uid
        {
            entry.replaced.push(old);
        }
        self.dirty.push(key);
    }

    /// Records that the kubelet no longer lists this UID under this name. The pod that it replaced counts
    /// again.
    fn unlist(&mut self, uid: &PodUid, key: StaticPodKey) {
        if let Some(entry) = self.pods.get_mut(&key) {
            entry.replaced.retain(|listed| listed.identity.uid != *uid);
            if entry.listed.as_ref().is_some_and(|listed| listed.identity.uid == *uid) {
                entry.listed = entry.replaced.pop();
            }
        }
        self.dirty.push(key);
    }

    /// Records the mirror of the static pod with this UID, or that there is none.
    pub(in crate::pod) fn set_mirror(&mut self, uid: &PodUid, pod: Option<&SourcePod>) {
        let Some(pod) = pod else {
            self.delete_mirror(uid);
            return;
        };
        let key = key_of(pod);
        // The UID may have had another name before.
        if let Some(old_key) = self.mirrors.insert(uid.clone(), key.clone())
            && old_key != key
        {
            if let Some(entry) = self.pods.get_mut(&old_key) {
                entry.mirror = None;
            }
            self.dirty.push(old_key);
        }

        let mirror = &mut self.pods.entry(key.clone()).or_default().mirror;
        // Saved pods can have the old version of an edited pod beside the new one. Only they have a deletion
        // timestamp.
        let is_terminating = PodView::parse(&pod.pod).is_ok_and(|pod| pod.deletion_timestamp.is_some());
        if is_terminating && mirror.as_ref().is_some_and(|other| other.pod.uid != *uid) {
            return;
        }
        *mirror = Some(Mirror { identity: KubeletIdentity::of(pod), pod: pod.clone(), is_deleted: false });
        self.dirty.push(key);
    }

    /// Marks the mirror with this UID as deleted.
    fn delete_mirror(&mut self, uid: &PodUid) {
        let Some(key) = self.mirrors.remove(uid) else { return };
        if let Some(entry) = self.pods.get_mut(&key)
            && let Some(mirror) = &mut entry.mirror
            && mirror.identity.uid == *uid
        {
            mirror.is_deleted = true;
        }
        self.dirty.push(key);
    }

    /// Records what the container runtime has of the static pod with this UID, or that it has nothing.
    pub(in crate::pod) fn set_sandbox(&mut self, uid: &PodUid, identity: Option<&KubeletIdentity>) {
        let Some(identity) = identity else {
            self.remove_sandbox(uid);
            return;
        };
        let key = (identity.namespace.clone(), identity.name.clone());
        let had_other_name = self.sandboxes.get(uid).is_some_and(|old_key| *old_key != key);
        if had_other_name {
            self.remove_sandbox(uid);
        }

        let sandboxes = &mut self.pods.entry(key.clone()).or_default().sandboxes;
        if sandboxes.contains(identity) {
            return;
        }
        sandboxes.retain(|known| known.uid != *uid);
        sandboxes.push(identity.clone());
        // The greatest rank comes first.
        sandboxes.sort_by(|a, b| (b.rank, &b.uid).cmp(&(a.rank, &a.uid)));
        self.sandboxes.insert(uid.clone(), key.clone());
        self.dirty.push(key);
    }

    /// Records that the container runtime has nothing of the pod with this UID.
    fn remove_sandbox(&mut self, uid: &PodUid) {
        let Some(key) = self.sandboxes.remove(uid) else { return };
        self.with_containers.remove(uid);
        if let Some(entry) = self.pods.get_mut(&key) {
            entry.sandboxes.retain(|known| known.uid != *uid);
            // A disconnected kubelet would list the pod for ever.
            let is_listed = entry.listed.as_ref().is_some_and(|listed| listed.pod.uid == *uid);
            if is_listed && !self.has_kubelet_list {
                entry.listed = None;
            }
        }
        self.dirty.push(key);
    }

    /// Records everything that the container runtime has of static pods.
    pub(in crate::pod) fn replace_sandboxes<'a>(
        &mut self,
        identities: impl Iterator<Item = &'a KubeletIdentity>,
    ) {
        let mut gone: BTreeSet<_> = self.sandboxes.keys().cloned().collect();
        for identity in identities {
            gone.remove(&identity.uid);
            self.set_sandbox(&identity.uid, Some(identity));
        }
        for uid in gone {
            self.remove_sandbox(&uid);
        }
        self.raise_runtime_evidence(RuntimeEvidence::Unconfirmed);
    }

    /// Records that the container runtime has had one of the served pods.
    pub(in crate::pod) fn confirm_runtime(&mut self) {
        self.raise_runtime_evidence(RuntimeEvidence::Confirmed);
    }

    fn raise_runtime_evidence(&mut self, evidence: RuntimeEvidence) {
        if evidence > self.runtime {
            self.runtime = evidence;
            self.dirty.extend(self.mirrors.values().cloned());
        }
    }
}

fn key_of(pod: &SourcePod) -> StaticPodKey {
    (pod.namespace.clone(), pod.name.clone())
}
