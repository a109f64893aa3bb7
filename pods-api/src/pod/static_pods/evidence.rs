//! What the kubelet, the API server and the container runtime show of static pods.

use std::collections::BTreeSet;
use std::time::Instant;

use super::entry::{Listed, Mirror};
use super::{StaticPodKey, StaticPods};
use crate::pod::id::PodUid;
use crate::pod::kubelet_identity::KubeletIdentity;
use crate::pod::update::SourcePod;

/// An encoded PodStatus whose phase is `Pending`.
const PENDING: &[u8] = b"\x0a\x07Pending";

impl StaticPods {
    /// Records that the kubelet has listed all its pods. It does not run those that still have a provisional UID.
    pub(in crate::pod) fn complete_kubelet_list(&mut self) {
        self.has_kubelet_list = true;
        for (key, _) in self.pods.iter().filter(|(_, entry)| entry.has_provisional_uid()) {
            self.waiting.insert(key.clone(), None);
            self.dirty.push(key.clone());
        }
    }

    /// Records that the kubelet no longer answers. It may still start pods, so its last list says nothing about new
    /// manifests. A manifest that it did not list in time stays unpublished.
    pub(in crate::pod) fn disconnect_kubelet(&mut self, now: Instant) {
        self.has_kubelet_list = false;
        for until in self.waiting.values_mut() {
            until.take_if(|until| *until <= now);
        }
    }

    /// Records the static pod with this UID as the kubelet lists it, or that it does not.
    pub(in crate::pod) fn set_listed(&mut self, uid: &PodUid, pod: Option<&SourcePod>) {
        let old = match pod {
            Some(pod) => self.listed.insert(uid.clone(), key_of(pod)),
            None => self.listed.remove(uid),
        };
        let is_known = old.is_some();
        if let Some(old) = old.filter(|old| pod.is_none_or(|pod| *old != key_of(pod))) {
            if let Some(entry) = self.pods.get_mut(&old) {
                entry.listed.take_if(|listed| listed.identity.uid == *uid);
            }
            self.dirty.push(old);
        }
        let Some(pod) = pod else { return };
        // Static pods are published with an initial status. The kubelet's status is merged later.
        let pod = pod.clone().with_status(PENDING);
        let entry = self.pods.entry(key_of(&pod)).or_default();
        // After an edit, the kubelet still sends events of the old pod. They must not replace the new one.
        let is_replaced = is_known && entry.listed.as_ref().is_some_and(|listed| listed.pod.uid != *uid);
        if !is_replaced && entry.listed.as_ref().is_none_or(|listed| listed.pod != pod) {
            self.dirty.push(key_of(&pod));
            entry.listed = Some(Listed { identity: KubeletIdentity::of(&pod), pod });
        }
    }

    /// Records the mirror of the static pod with this UID, or that there is none.
    pub(in crate::pod) fn set_mirror(&mut self, uid: &PodUid, pod: Option<&SourcePod>) {
        let Some(pod) = pod else {
            if let Some(key) = self.mirrors.remove(uid) {
                let mirror = self.pods.get_mut(&key).and_then(|entry| entry.mirror.as_mut());
                if let Some(mirror) = mirror.filter(|mirror| mirror.identity.uid == *uid) {
                    mirror.is_deleted = true;
                }
                self.dirty.push(key);
            }
            return;
        };
        let key = key_of(pod);
        let old = self.mirrors.insert(uid.clone(), key.clone());
        if let Some(old) = old.filter(|old| *old != key) {
            if let Some(entry) = self.pods.get_mut(&old) {
                entry.mirror = None;
            }
            self.dirty.push(old);
        }
        self.pods.entry(key.clone()).or_default().mirror =
            Some(Mirror { identity: KubeletIdentity::of(pod), pod: pod.clone(), is_deleted: false });
        self.dirty.push(key);
    }

    /// Records what the container runtime has of the static pod with this UID, or that it has nothing.
    pub(in crate::pod) fn set_sandbox(&mut self, uid: &PodUid, identity: Option<&KubeletIdentity>) {
        let Some(identity) = identity else {
            if let Some(key) = self.sandboxes.remove(uid) {
                if let Some(entry) = self.pods.get_mut(&key) {
                    entry.sandboxes.retain(|known| known.uid != *uid);
                }
                self.dirty.push(key);
            }
            return;
        };
        let key = (identity.namespace.clone(), identity.name.clone());
        if self.sandboxes.get(uid).is_some_and(|old| *old != key) {
            self.set_sandbox(uid, None);
        }
        let sandboxes = &mut self.pods.entry(key.clone()).or_default().sandboxes;
        if sandboxes.contains(identity) {
            return;
        }
        sandboxes.retain(|known| known.uid != *uid);
        sandboxes.push(identity.clone());
        sandboxes.sort_by(|a, b| (b.rank, &b.uid).cmp(&(a.rank, &a.uid)));
        self.sandboxes.insert(uid.clone(), key.clone());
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
            self.set_sandbox(&uid, None);
        }
        if !std::mem::replace(&mut self.has_runtime, true) {
            self.dirty.extend(self.mirrors.values().cloned());
        }
    }
}

fn key_of(pod: &SourcePod) -> StaticPodKey {
    (pod.namespace.clone(), pod.name.clone())
}
