//! The identity that the kubelet gave to a static pod, as the kubelet's list, a sandbox or a mirror shows it.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_wire::annotations::{CONFIG_HASH, CONFIG_SEEN};
use pods_api_wire::decode;
use pods_api_wire::splice::PodEdit;

use super::id::{Namespace, PodName, PodUid};
use super::update::SourcePod;

/// Annotations that the kubelet adds to a pod.
const CONFIG_PREFIX: &str = "kubernetes.io/config.";
/// Labels and annotations that the kubelet and the runtime add to a sandbox.
const RUNTIME_PREFIX: &str = "io.kubernetes.";

/// The identity that the kubelet gave to a static pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeletIdentity {
    /// The kubelet's UID.
    pub uid: PodUid,
    /// The pod's namespace.
    pub namespace: Namespace,
    /// The pod's name.
    pub name: PodName,
    /// The labels; may include some that were added to the manifest's.
    pub labels: BTreeMap<String, String>,
    /// The annotations; may include some that were added to the manifest's.
    pub annotations: BTreeMap<String, String>,
    /// Orders the sandboxes of one name: the pod in use first, then the newest.
    pub rank: IdentityRank,
}

/// How likely an identity is the current one. The greatest wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdentityRank {
    /// Whether the pod has a sandbox in use.
    pub has_ready_sandbox: bool,
    /// When the sandbox was created, in nanoseconds since 1970.
    pub created_at: i64,
}

impl KubeletIdentity {
    /// The identity of a static pod that the kubelet or the API server has.
    pub(super) fn of(pod: &SourcePod) -> Self {
        let metadata = decode::pod(&pod.pod).ok().and_then(|pod| pod.metadata).unwrap_or_default();
        Self {
            uid: pod.uid.clone(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            labels: metadata.labels,
            annotations: metadata.annotations,
            rank: IdentityRank { has_ready_sandbox: false, created_at: i64::MIN },
        }
    }

    /// When the kubelet first saw the pod.
    pub(super) fn seen_at(&self) -> Option<Timestamp> {
        self.annotations.get(CONFIG_SEEN)?.parse().ok()
    }

    /// Whether the kubelet first saw this pod after this server read the manifest, or at most `lead` earlier.
    pub(super) fn is_seen_since(&self, manifest: &ObjectMeta, lead: SignedDuration) -> bool {
        let ours = manifest.annotations.get(CONFIG_SEEN).and_then(|seen| seen.parse::<Timestamp>().ok());
        self.seen_at().zip(ours).is_some_and(|(theirs, ours)| ours.duration_since(theirs) <= lead)
    }

    /// Whether the kubelet can have made this pod from a manifest with these labels and annotations. The
    /// mirror may have more of them, for example from a network plugin.
    pub(super) fn is_made_from(&self, manifest: &ObjectMeta) -> bool {
        let has_all = |ours: &BTreeMap<String, String>, theirs: &BTreeMap<String, String>| {
            let is_own = |key: &str| !key.starts_with(RUNTIME_PREFIX) && !key.starts_with(CONFIG_PREFIX);
            ours.iter().filter(|(key, _)| is_own(key)).all(|(key, value)| theirs.get(key) == Some(value))
        };
        has_all(&manifest.labels, &self.labels) && has_all(&manifest.annotations, &self.annotations)
    }
}

/// The manifest's pod with the kubelet's UID, and with the annotations that depend on it.
pub(super) fn with_identity(manifest: &SourcePod, identity: &KubeletIdentity) -> SourcePod {
    let mut edit = PodEdit::new(&manifest.pod);
    edit.uid(identity.uid.as_str()).annotation(CONFIG_HASH, identity.uid.as_str());
    if let Some(seen) = identity.annotations.get(CONFIG_SEEN) {
        edit.annotation(CONFIG_SEEN, seen);
    }
    match edit.finish() {
        Ok(pod) => {
            SourcePod { uid: identity.uid.clone(), is_uid_provisional: false, pod, ..manifest.clone() }
        }
        // The manifest source encoded these bytes. The store rejects and reports them if they are damaged.
        Err(_) => manifest.clone(),
    }
}
