//! The updates that the sources and the container runtime send to the store.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use pods_api_wire::{PodEdit, canonical_pod};

use super::cluster_identity::ClusterEpoch;
use super::id::{Namespace, PodName, PodUid};
use super::reported::status_of;
use super::runtime_state::RuntimeState;

/// A configured origin of pods. Its text is the name used by `--sources`, `--require`, `/readyz` and metrics.
/// If several sources have a pod, the first one in this order provides its metadata and spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SourceId {
    /// The API server. Its mirror pods provide only the status of static pods.
    ApiServer,
    /// The kubelet's own Pods API. It provides the status of a pod as long as it is connected.
    Upstream,
    /// Static pod manifests.
    Manifest,
    /// The container runtime. It provides the states of containers, and no pods.
    Cri,
}

impl SourceId {
    /// Every source.
    pub const ALL: [Self; 4] = [Self::ApiServer, Self::Upstream, Self::Manifest, Self::Cri];

    /// The name of the source in flags, messages and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ApiServer => "apiserver",
            Self::Upstream => "upstream",
            Self::Manifest => "manifest",
            Self::Cri => "cri",
        }
    }
}

/// One pod as a source has it.
#[derive(Debug, Clone, PartialEq)]
pub struct SourcePod {
    /// `metadata.uid`.
    pub uid: PodUid,
    /// `metadata.namespace`.
    pub namespace: Namespace,
    /// `metadata.name`.
    pub name: PodName,
    /// Whether this server generated the UID because the kubelet's is not known yet.
    pub is_uid_provisional: bool,
    /// The encoded core/v1 Pod, in canonical form (fields in order, no singular field twice).
    pub pod: Bytes,
}

impl SourcePod {
    /// Creates a pod with the UID that the kubelet uses. Copies the encoded pod: it is usually part of a
    /// larger buffer, which would otherwise stay in memory.
    pub fn new(uid: PodUid, namespace: Namespace, name: PodName, pod: &[u8]) -> Self {
        Self { uid, namespace, name, is_uid_provisional: false, pod: Bytes::copy_from_slice(pod) }
    }

    /// Brings a saved pod into canonical form. An earlier version of this server saved text that is not
    /// UTF-8.
    pub(super) fn canonical(self) -> Self {
        match canonical_pod(&self.pod) {
            Ok(pod) => Self { pod, ..self },
            // The store rejects and reports malformed pods.
            Err(_) => self,
        }
    }

    /// Replaces the status. `status` is an encoded PodStatus.
    pub(super) fn with_status(self, status: &[u8]) -> Self {
        if status_of(&self.pod) == Some(status) {
            return self;
        }
        match PodEdit::new(&self.pod).status(status).finish() {
            Ok(pod) => Self { pod, ..self },
            // The store rejects and reports malformed pods.
            Err(_) => self,
        }
    }
}

/// A message to the store's thread.
#[derive(Debug)]
pub enum Update {
    /// All pods of a source. Pods of earlier updates that are missing here are gone. The first such update
    /// makes the source ready, even if it is empty.
    Set {
        /// The source.
        source: SourceId,
        /// All its pods, each UID once.
        pods: Vec<SourcePod>,
    },
    /// The pods that were saved before a restart. They replace those of the API server until it answers. What
    /// the container runtime reports is newer than their status.
    Saved {
        /// All saved pods.
        pods: Vec<SourcePod>,
    },
    /// The pods that clients got before a restart. A late report does not undo their statuses, and those that
    /// no source has any more become deleted pods, if the cluster is the same. Must be the first update.
    Shown(Vec<SourcePod>),
    /// The pods that had a deletion timestamp before a restart. Those that still run are served until they
    /// have ended, even if no source has them. Must come before the first [`Update::LiveSet`].
    Terminating(Vec<SourcePod>),
    /// The changes since the source's last update. They are published together, so a pod that gets another
    /// UID is never missing.
    Changes {
        /// The source.
        source: SourceId,
        /// The pods that are new or have changed, each UID once.
        pods: Vec<SourcePod>,
        /// The pods that are gone, except those that are also in `pods`.
        gone: Vec<PodUid>,
    },
    /// The API server may be that of another cluster. Its next list shows which pods are of that cluster.
    OtherCluster(ClusterEpoch),
    /// The source is connected, and has sent everything that it missed before.
    Connected(SourceId),
    /// The source could not connect, or has lost its connection. Its pods stay.
    Disconnected(SourceId),
    /// The state of some pods in the container runtime.
    Live {
        /// The pods that have changed.
        pods: Vec<(PodUid, Arc<RuntimeState>)>,
    },
    /// The state of all pods in the container runtime. The first such update makes the source `cri` ready.
    LiveSet {
        /// All pods that the runtime has, also those that no source has reported.
        pods: Vec<(PodUid, Arc<RuntimeState>)>,
        /// The state of every other pod, until an update contains it.
        absent: Arc<RuntimeState>,
    },
    /// The node's own addresses, in the order of its Node object.
    NodeAddresses(Vec<IpAddr>),
    /// Advances the revision without a change. A client's revision then shows whether it has read the pods
    /// before or after this moment.
    SkipRevision,
}
