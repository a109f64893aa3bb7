//! The static pod with one name: what the sources report, and the pod to publish.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::time::Duration;

use jiff::SignedDuration;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_wire::annotations::CONFIG_SEEN;
use pods_api_wire::{PodEdit, decode, pod_to_json};

use super::edit::{EditAge, grace_period};
use super::encoding::encoded_as_manifest;
use crate::pod::id::PodUid;
use crate::pod::kubelet_identity::{KubeletIdentity, with_identity};
use crate::pod::reported::names_container;
use crate::pod::update::SourcePod;

/// How much earlier than this server the kubelet can read a manifest. If the server misses the event, its
/// next scan follows within 20 s.
const MAX_KUBELET_LEAD: SignedDuration = SignedDuration::from_secs(25);

/// What it means that the container runtime has no sandbox of a pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RuntimeEvidence {
    /// Nothing, because no runtime has been read in full.
    #[default]
    Missing,
    /// Little: the runtime has had none of the served pods, so it may not be the kubelet's.
    Unconfirmed,
    Confirmed,
}

/// What the sources report about the static pod with one name.
#[derive(Debug, Default)]
pub(super) struct StaticPod {
    pub(super) manifest: Option<SourcePod>,
    /// The pod that the kubelet made from the manifest.
    kubelet_pod: Option<KubeletPod>,
    pub(super) listed: Option<Listed>,
    /// Pods of this name that `listed` has replaced, and that have not left the kubelet's list yet.
    pub(super) replaced: Vec<Listed>,
    pub(super) mirror: Option<Mirror>,
    /// Identities from the container runtime.
    pub(super) sandboxes: Vec<KubeletIdentity>,
    /// The UIDs that the kubelet gave to this and earlier versions of the manifest, each with the UID that
    /// the manifest source gave to that version. An edited manifest does not get the UID of an earlier
    /// version, whose containers may still run.
    ///
    /// If the kubelet reads an edit before this server does, the new UID is recorded for the earlier version.
    /// So a listed pod of another version counts if the kubelet saw it at about the time of the edit, or
    /// later. If it is equal to the manifest, its version is corrected. Otherwise it counts only while it is
    /// listed.
    pub(super) versions: HashMap<PodUid, PodUid>,
    /// How long ago the manifest replaced an earlier version. [`EditAge::New`] without a manifest.
    pub(super) edit_age: EditAge,
    /// The longest grace period of the earlier versions of the manifest that the kubelet has run.
    pub(super) grace_period: Duration,
    /// How long the manifest waits for the kubelet's UID.
    pub(super) uid_wait: Duration,
    /// The last result of [`StaticPod::runs_older_version`] during that wait.
    pub(super) ran_older_version: bool,
    /// The UID of the published pod.
    pub(super) published: Option<PodUid>,
}

/// The pod that the kubelet made from a manifest.
#[derive(Debug)]
struct KubeletPod {
    identity: KubeletIdentity,
    /// The pod as the kubelet listed it last, or as it was published before an edit. `None` if the manifest
    /// provides metadata and spec, because the kubelet has not listed the pod.
    pod: Option<SourcePod>,
}

impl KubeletPod {
    fn is_equal_to(&self, manifest: &SourcePod) -> bool {
        self.pod.as_ref().is_none_or(|pod| is_equal(pod, &with_identity(manifest, &self.identity)))
    }
}

/// A static pod in the kubelet's list.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) identity: KubeletIdentity,
    pub(super) pod: SourcePod,
}

/// The mirror of a static pod.
#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) identity: KubeletIdentity,
    pub(super) pod: SourcePod,
    /// Whether it was deleted in the API server. The kubelet creates it again while the pod runs, within 90
    /// seconds.
    pub(super) is_deleted: bool,
}

impl StaticPod {
    pub(super) fn has_manifest(&self, uid: &PodUid) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| manifest.uid == *uid)
    }

    /// Removes the manifest. Copies the published pod first, so that it does not change if it stays after an
    /// edit.
    pub(super) fn remove_manifest(&mut self) {
        self.edit_age = EditAge::New;
        let Some(manifest) = self.manifest.take() else { return };
        if !self.versions.is_empty() {
            self.grace_period = self.grace_period.max(grace_period(&manifest));
        }
        if let Some(kubelet_pod) = &mut self.kubelet_pod
            && kubelet_pod.pod.is_none()
        {
            kubelet_pod.pod = Some(with_identity(&manifest, &kubelet_pod.identity));
        }
    }

    /// Sets a new version of the manifest. Drops the kubelet's pod, unless the kubelet lists it and the
    /// manifest states no UID.
    pub(super) fn replace_manifest(&mut self, manifest: SourcePod) {
        self.remove_manifest();
        let is_listed =
            self.kubelet_pod.as_ref().is_some_and(|pod| self.listed_pod(&pod.identity.uid).is_some());
        let keeps_kubelet_pod = is_listed && manifest.is_uid_provisional;
        if !keeps_kubelet_pod {
            self.kubelet_pod = None;
        }
        self.manifest = Some(manifest);
    }

    /// Every identity that the kubelet gave to pods of this name, the likeliest first.
    pub(super) fn identities(&self) -> impl Iterator<Item = &KubeletIdentity> {
        let listed = self.listed.iter().map(|listed| &listed.identity);
        listed.chain(&self.sandboxes).chain(self.mirror.iter().map(|mirror| &mirror.identity))
    }

    /// The listed pod, if it has this UID.
    fn listed_pod(&self, uid: &PodUid) -> Option<&Listed> {
        self.listed.as_ref().filter(|listed| listed.identity.uid == *uid)
    }

    pub(super) fn has_sandbox(&self, uid: &PodUid) -> bool {
        self.sandboxes.iter().any(|identity| identity.uid == *uid)
    }

    pub(super) fn has_ready_sandbox(&self, uid: &PodUid) -> bool {
        self.sandboxes.iter().any(|identity| identity.uid == *uid && identity.rank.has_ready_sandbox)
    }

    /// Drops a deleted mirror once its pod has left the container runtime, too.
    pub(super) fn drop_deleted_mirror(&mut self) {
        let is_over = |mirror: &Mirror| mirror.is_deleted && !self.has_sandbox(&mirror.identity.uid);
        if self.mirror.as_ref().is_some_and(is_over) {
            self.mirror = None;
        }
    }

    /// Drops what a disconnected kubelet has listed, once a pod that was first seen later has a ready
    /// sandbox. Another version of the kubelet gives the same manifest another UID, and may have no Pods API.
    pub(super) fn drop_superseded_listing(&mut self) {
        let Some(Listed { identity: listed, .. }) = &self.listed else { return };
        let mut others = self.sandboxes.iter().filter(|it| it.uid != listed.uid && it.rank.has_ready_sandbox);
        if others.any(|other| other.seen_at() > listed.seen_at()) {
            self.listed = None;
            self.replaced = Vec::new();
        }
    }

    /// Whether containers of a version other than the current manifest still run.
    pub(super) fn runs_older_version(&self) -> bool {
        self.sandboxes
            .iter()
            .any(|identity| identity.rank.has_ready_sandbox && self.versions.contains_key(&identity.uid))
    }

    /// Whether the kubelet's UID for the current version of the manifest is known.
    pub(super) fn has_kubelet_uid(&self) -> bool {
        let version = self.kubelet_pod.as_ref().and_then(|pod| self.versions.get(&pod.identity.uid));
        version.is_some_and(|version| self.has_manifest(version))
    }

    /// Whether the pod is published with a provisional UID.
    pub(super) fn has_provisional_uid(&self) -> bool {
        let manifest = self.manifest.as_ref().filter(|manifest| manifest.is_uid_provisional);
        manifest.is_some_and(|manifest| self.published.as_ref() == Some(&manifest.uid))
    }

    /// Updates `kubelet_pod`, which is the pod that the kubelet has made from the manifest, and `versions`,
    /// which maps each UID of the kubelet to the version of the manifest that it was made from.
    ///
    /// The last `kubelet_pod` stays when no source shows it any more. `is_stated_elsewhere` returns whether a
    /// manifest with another name has a UID in its `metadata.uid`.
    pub(super) fn update_kubelet_pod(
        &mut self,
        has_kubelet_list: bool,
        is_stated_elsewhere: impl Fn(&PodUid) -> bool,
    ) {
        // There is nothing to do if no source shows a pod of this name, and none is remembered.
        let has_no_evidence =
            self.kubelet_pod.is_none() && self.versions.is_empty() && self.identities().next().is_none();
        if has_no_evidence {
            return;
        }

        match &self.manifest {
            // The manifest states no UID, so look for the one that the kubelet has chosen.
            Some(manifest) if manifest.is_uid_provisional => {
                self.match_manifest(has_kubelet_list, &is_stated_elsewhere);
            }
            Some(manifest) => {
                // The kubelet uses the stated UID. Record it, because the mirror pod remains for a while
                // after the manifest is removed, and must not be taken for a pod that never had a manifest.
                self.versions.insert(manifest.uid.clone(), manifest.uid.clone());
            }
            None => {}
        }

        // A UID belongs to the manifest that states it.
        if self.kubelet_pod.as_ref().is_some_and(|pod| is_stated_elsewhere(&pod.identity.uid)) {
            self.kubelet_pod = None;
        }
        self.forget_unused_versions();
    }

    /// Looks for the pod that the kubelet has made from a manifest that states no UID, and stores it in
    /// `kubelet_pod`.
    ///
    /// Each edit makes a new version of the manifest, which the manifest's provisional UID identifies.
    /// `versions` records to which version the found pod belongs.
    fn match_manifest(&mut self, has_kubelet_list: bool, is_stated_elsewhere: impl Fn(&PodUid) -> bool) {
        let Some(manifest) = &self.manifest else { return };
        let search = KubeletPodSearch { entry: self, manifest, has_kubelet_list, metadata: OnceCell::new() };
        let Some(found) = search.find(is_stated_elsewhere) else {
            // No source shows such a pod now. The one that was found earlier stays only if it belongs to the
            // current version of the manifest.
            if !self.has_kubelet_uid() {
                self.kubelet_pod = None;
            }
            return;
        };

        // A pod that is found for the first time belongs to the current version.
        let version = self.versions.entry(found.identity.uid.clone()).or_insert_with(|| manifest.uid.clone());
        // If the kubelet read an edit before this server did, its new pod was recorded for the earlier
        // version. That shows when the pod is equal to the current manifest.
        if *version != manifest.uid && found.is_equal_to(manifest) {
            *version = manifest.uid.clone();
        }
        self.kubelet_pod = Some(found);
    }

    /// Forgets the UIDs of earlier versions that no source shows any more. They cannot be mistaken for new
    /// ones.
    fn forget_unused_versions(&mut self) {
        let mut versions = std::mem::take(&mut self.versions);
        versions.retain(|uid, version| {
            self.has_manifest(version) || self.identities().any(|identity| identity.uid == *uid)
        });
        self.versions = versions;
    }

    /// Returns the static pod to serve under this name, if any. `is_waiting` is whether the manifest still
    /// waits for the UID that the kubelet gives to its pod.
    pub(super) fn pod(&self, is_waiting: bool, runtime: RuntimeEvidence) -> Option<SourcePod> {
        // If the kubelet still runs the old pod long after an edit of the manifest, the mirror of that pod is
        // served.
        if let Some(mirror) = self.outlasting_mirror() {
            return Some(encoded_as_manifest(mirror));
        }
        match (&self.manifest, &self.kubelet_pod) {
            // The kubelet's own version of the pod is known, and replaces the manifest.
            (Some(_), Some(KubeletPod { pod: Some(pod), identity })) => {
                Some(self.with_first_seen(encoded_as_manifest(pod), identity))
            }
            // Only the kubelet's UID is known, from a sandbox or a mirror pod. The manifest provides the
            // rest.
            (Some(manifest), Some(KubeletPod { identity, .. })) => {
                Some(self.with_first_seen(with_identity(manifest, identity), identity))
            }
            (Some(_), None) if is_waiting => None,
            // The manifest states its UID, or has waited in vain and keeps a provisional one.
            (Some(manifest), None) => Some(manifest.clone()),
            (None, _) => self.pod_without_manifest(runtime).map(encoded_as_manifest),
        }
    }

    /// The pod to publish if the kubelet does not read the manifest.
    pub(super) fn pod_of_other_path(&self, runtime: RuntimeEvidence) -> Option<SourcePod> {
        self.pod_without_manifest(runtime).map(encoded_as_manifest)
    }

    /// Whether something shows that the kubelet has this pod now. A stopped sandbox and a deleted mirror
    /// remain after the kubelet has dropped a pod.
    pub(super) fn is_kept_by_kubelet(&self, uid: &PodUid) -> bool {
        let is_mirrored = self.mirror.as_ref().is_some_and(|it| it.identity.uid == *uid && !it.is_deleted);
        self.listed_pod(uid).is_some() || self.has_ready_sandbox(uid) || is_mirrored
    }

    /// The mirror of a pod that continues to run after an edit, for example because the edit changed only
    /// fields that the kubelet does not know. `None` if the kubelet lists or runs the manifest's own pod.
    fn outlasting_mirror(&self) -> Option<&SourcePod> {
        if self.edit_age != EditAge::Applied {
            return None;
        }
        let mirror = self.mirror.as_ref()?;
        let is_alive = |uid: &PodUid| {
            self.has_ready_sandbox(uid) || self.listed.as_ref().is_some_and(|it| it.pod.uid == *uid)
        };
        let has_own_pod = self.kubelet_pod.as_ref().is_some_and(|own| is_alive(&own.identity.uid));
        if !has_own_pod && self.has_ready_sandbox(&mirror.pod.uid) { Some(&mirror.pod) } else { None }
    }

    /// Returns the pod with the time at which the kubelet first saw it. A restarted kubelet writes a new time
    /// to the pod, but not to its sandbox and its mirror.
    fn with_first_seen(&self, pod: SourcePod, identity: &KubeletIdentity) -> SourcePod {
        let same = self.identities().filter(|other| other.uid == identity.uid);
        let times = same.filter_map(|other| other.seen_at().zip(other.annotations.get(CONFIG_SEEN)));
        let Some((first, seen)) = times.min() else { return pod };
        if identity.seen_at() == Some(first) {
            return pod;
        }
        match PodEdit::new(&pod.pod).annotation(CONFIG_SEEN, seen).finish() {
            Ok(bytes) => SourcePod { pod: bytes, ..pod },
            // The store rejects and reports damaged pods.
            Err(_) => pod,
        }
    }

    /// The pod of a manifest that this server cannot read: the one that the kubelet lists, or else the
    /// mirror.
    fn pod_without_manifest(&self, runtime: RuntimeEvidence) -> Option<&SourcePod> {
        let pod = match (&self.listed, &self.mirror) {
            (Some(listed), _) => &listed.pod,
            (None, Some(mirror)) if self.is_mirror_genuine(mirror, runtime) => &mirror.pod,
            (None, _) => return None,
        };
        // After a manifest has gone, the kubelet and the API server show its pod for a while.
        let had_manifest = self.versions.contains_key(&pod.uid);
        if had_manifest { None } else { Some(pod) }
    }

    /// Whether a mirror counts as proof of its pod.
    ///
    /// Anyone who may create pods can create a mirror, so it needs a sandbox in the runtime, if there is a
    /// runtime. If that may be the wrong runtime, a container in its status is enough, which only the kubelet
    /// writes.
    fn is_mirror_genuine(&self, mirror: &Mirror, runtime: RuntimeEvidence) -> bool {
        let uid = &mirror.pod.uid;
        let has_sandbox = if mirror.is_deleted { self.has_ready_sandbox(uid) } else { self.has_sandbox(uid) };
        match runtime {
            RuntimeEvidence::Missing => true,
            RuntimeEvidence::Unconfirmed => {
                has_sandbox || (!mirror.is_deleted && names_container(&mirror.pod.pod))
            }
            RuntimeEvidence::Confirmed => has_sandbox,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.manifest.is_none()
            && self.listed.is_none()
            && self.mirror.is_none()
            && self.sandboxes.is_empty()
            && self.published.is_none()
    }
}

/// A search for the pod that the kubelet has made from a manifest.
struct KubeletPodSearch<'a> {
    entry: &'a StaticPod,
    manifest: &'a SourcePod,
    /// Whether the kubelet is connected and has listed its pods.
    has_kubelet_list: bool,
    /// The metadata of the manifest. It is decoded only if a rule needs it.
    metadata: OnceCell<ObjectMeta>,
}

impl KubeletPodSearch<'_> {
    /// Finds the newest pod that the kubelet can have made from the manifest, among those in the kubelet's
    /// list, in the runtime's sandboxes and in the mirror pod, in this order.
    ///
    /// `is_stated_elsewhere` returns whether a manifest with another name has a UID in its `metadata.uid`.
    /// Such a UID is skipped.
    fn find(self, is_stated_elsewhere: impl Fn(&PodUid) -> bool) -> Option<KubeletPod> {
        let mut candidates =
            self.entry.identities().filter(|it| !is_stated_elsewhere(&it.uid) && self.is_candidate(it));
        let mut identity = candidates.next()?;

        // Suppose that the kubelet is disconnected, and the first candidate belongs to an earlier version of
        // the manifest. The kubelet may have started the current version since its last list, so a candidate
        // of that version wins. The exception is a first candidate that still runs long after the edit.
        let may_be_outdated =
            !self.has_kubelet_list && !self.is_of_manifest(identity) && !self.outlasts_edit(identity);
        if may_be_outdated && let Some(newer) = candidates.find(|other| self.is_of_manifest(other)) {
            identity = newer;
        }

        // The result of the last search, if it had the same UID.
        let last_found = self.entry.kubelet_pod.as_ref().filter(|last| last.identity.uid == identity.uid);
        if last_found.is_none() {
            tracing::debug!(namespace = %identity.namespace, name = %identity.name, uid = %identity.uid, "using the UID that the kubelet gave to this static pod");
        }

        // Only the kubelet's list has the whole pod. If the list lacks it now, the copy from the last search
        // stays.
        let pod = match self.entry.listed_pod(&identity.uid) {
            Some(listed) => Some(listed.pod.clone()),
            None => last_found.and_then(|last| last.pod.clone()),
        };
        Some(KubeletPod { identity: identity.clone(), pod })
    }

    /// Whether the kubelet can have made the pod with this identity from the current version of the manifest.
    ///
    /// Each pod is recorded for the version that this server had when it first found the pod. That can be
    /// wrong, because the kubelet can read an edit before this server does.
    fn is_candidate(&self, identity: &KubeletIdentity) -> bool {
        let Some(listed) = self.entry.listed_pod(&identity.uid) else {
            // Only a sandbox or a mirror pod shows this pod. It must have the manifest's labels and
            // annotations. It also must not be recorded for another version, unless it still runs long after
            // the edit.
            let has_right_version = self.is_of_manifest(identity) || self.outlasts_edit(identity);
            return has_right_version && identity.is_made_from(self.metadata());
        };
        // A pod in the kubelet's list has its own metadata and spec, so it need not match the manifest.
        if self.is_of_manifest(identity) {
            return true;
        }

        // The listed pod was recorded for another version. It still counts if the kubelet first saw it after
        // this server read the edit. For a pod that is being served, the kubelet may also have been a little
        // earlier. A pod that is gone gets no such margin, so it returns only if the kubelet has started it
        // again.
        let is_published = self.entry.published.as_ref() == Some(&identity.uid);
        let margin = if is_published { MAX_KUBELET_LEAD } else { SignedDuration::ZERO };
        if listed.identity.is_seen_since(self.metadata(), margin) {
            return true;
        }

        // It also counts if it is still listed when the kubelet must have read the edit. The last list of a
        // disconnected kubelet can keep a pod that is being served, but cannot bring one back.
        let has_kubelet_read_edit = self.entry.edit_age >= EditAge::Read;
        has_kubelet_read_edit && (self.has_kubelet_list || is_published)
    }

    /// Whether the pod was recorded for this version of the manifest, or for none.
    fn is_of_manifest(&self, identity: &KubeletIdentity) -> bool {
        self.entry.versions.get(&identity.uid).is_none_or(|version| *version == self.manifest.uid)
    }

    /// Whether the kubelet started the pod at about the time of the edit or later, and has not stopped it.
    /// Such a pod counts even if it was recorded for another version.
    fn outlasts_edit(&self, identity: &KubeletIdentity) -> bool {
        self.entry.edit_age == EditAge::Applied
            && identity.rank.has_ready_sandbox
            && identity.is_seen_since(self.metadata(), MAX_KUBELET_LEAD)
    }

    fn metadata(&self) -> &ObjectMeta {
        self.metadata.get_or_init(|| {
            decode::pod(&self.manifest.pod).ok().and_then(|pod| pod.metadata).unwrap_or_default()
        })
    }
}

/// Whether two pods are equal. Their bytes can differ nevertheless, because the kubelet also encodes empty
/// fields.
fn is_equal(a: &SourcePod, b: &SourcePod) -> bool {
    matches!((pod_to_json(&a.pod), pod_to_json(&b.pod)), (Ok(a), Ok(b)) if a == b)
}
