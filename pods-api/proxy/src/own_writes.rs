//! The recent writes of an agent to objects of which this server has copies. No I/O.
//!
//! At the API server, a client reads what it has written. Here, its gets of such an object are forwarded for
//! a while, and its lists wait until the copy has the write. A forwarded get also has the API server's
//! resource version, so the usual retry of an update succeeds.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use pods_api_core::pod::{KUBELET_CONDITIONS, Revision};
use pods_api_wire::varint::{put_length_field, values_of};
use pods_api_wire::{number, pod_to_json};
use serde_json::Value;
use tokio::time::Instant;

use super::target::RequestTarget;

/// For how long gets are forwarded in any case.
const FORWARDED_FOR: Duration = Duration::from_secs(10);

/// For how long a write that the copy lacks is kept. The server finds a silent connection sooner.
const KEPT_FOR: Duration = Duration::from_secs(60);

const MAX_WRITES: usize = 1024;

/// No object has a longer name.
const MAX_NAME_BYTES: usize = 253;

/// The writes, the oldest first.
#[derive(Default)]
pub(super) struct OwnWrites(VecDeque<OwnWrite>);

/// An attempt to write. An empty name means all objects of the namespace.
pub(super) struct OwnWrite {
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    /// What the copy still lacks.
    pub(super) awaited: Option<WriteEffect>,
    pub(super) at: Instant,
}

/// Shows that a copy has a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WriteEffect {
    /// The copies have this version.
    Version(Revision),
    /// The copies have this version, and then lose the object. The write that removes the last finalizer
    /// returns the version from before it.
    RemovedAfter(Revision),
    /// The pod has this [`digest`]. Pods have other versions here, so only their content shows the write.
    Content { digest: u64, has_status: bool },
    /// The pod with this UID is gone.
    Gone(String),
    /// The pod terminates, or is gone.
    Evicted,
    /// The response does not say what has changed.
    Unknown,
}

impl OwnWrites {
    /// Records a write of the agent, in place of an earlier one to the same object.
    ///
    /// `awaited` is the effect of a write that the cache does not show yet. If the new write has none, for
    /// example because its response has not arrived, it takes over that of the earlier write.
    pub(super) fn add(&mut self, mut write: OwnWrite) {
        // No object has such a name, so the write cannot succeed.
        if write.name.len() > MAX_NAME_BYTES || write.namespace.len() > MAX_NAME_BYTES {
            return;
        }

        let position = self.0.iter().position(|known| known.has_object_of(&write));
        let earlier = match position {
            Some(index) => self.0.remove(index),
            None => None,
        };
        if let Some(earlier) = earlier
            && write.awaited.is_none()
            && earlier.at.elapsed() < KEPT_FOR
        {
            write.awaited = earlier.awaited;
        }

        // Evict the oldest write if there are too many.
        if self.0.len() >= MAX_WRITES {
            self.0.pop_front();
        }
        self.0.push_back(write);
    }

    /// Notes which writes before a read the copies have by now, and drops old ones.
    pub(super) fn update(&mut self, read: &RequestTarget, is_copied: impl Fn(&OwnWrite) -> bool) {
        self.0.retain_mut(|write| {
            if write.awaited.is_some() && write.affects(read) && is_copied(write) {
                write.awaited = None;
            }
            let lifetime = if write.awaited.is_some() { KEPT_FOR } else { FORWARDED_FOR };
            write.at.elapsed() < lifetime
        });
    }

    /// The writes that a read could miss.
    pub(super) fn before(&self, read: &RequestTarget) -> impl Iterator<Item = &OwnWrite> {
        self.0.iter().filter(|write| write.affects(read))
    }
}

impl OwnWrite {
    fn has_object_of(&self, other: &Self) -> bool {
        self.name == other.name && self.namespace == other.namespace && self.resource == other.resource
    }

    fn affects(&self, read: &RequestTarget) -> bool {
        let overlap = |one: &str, other: &str| one.is_empty() || other.is_empty() || one == other;
        self.resource == read.path.resource
            && overlap(&self.namespace, &read.path.namespace)
            && overlap(&self.name, &read.path.name)
    }
}

impl WriteEffect {
    /// Returns how the cache will show a successful write to a pod, the Node or a namespace. `object` is the
    /// body of the API server's response to that write.
    pub(super) fn of(target: &RequestTarget, object: &Value) -> Self {
        if target.path.subresource == "eviction" {
            return Self::Evicted;
        }
        let metadata = &object["metadata"];
        // A response without a UID, such as a Status, does not have the written object.
        let Some(uid) = metadata["uid"].as_str() else { return Self::Unknown };

        if target.path.resource == "pods" {
            // The API server removes a deleted pod once it has no grace period and no finalizers.
            let is_gone = metadata["deletionGracePeriodSeconds"] == 0 && metadata["finalizers"].is_null();
            if is_gone {
                return Self::Gone(uid.to_owned());
            }
            // Cached pods have other resource versions than the API server's, so their content is compared.
            let has_status = target.path.subresource == "status";
            return Self::Content { digest: digest(object, has_status), has_status };
        }

        // The object is a Node or a namespace. These are cached with the API server's resource versions.
        let Some(version) = metadata["resourceVersion"].as_str().and_then(|text| text.parse().ok()) else {
            return Self::Unknown;
        };
        // The API server removes a deleted object with its last finalizer. A namespace has some in its spec.
        let is_removed = metadata["deletionTimestamp"].is_string()
            && metadata["finalizers"].is_null()
            && object["spec"]["finalizers"].is_null();
        if is_removed { Self::RemovedAfter(Revision(version)) } else { Self::Version(Revision(version)) }
    }

    /// Whether this state of a pod has the write. `None` is a pod that is not here.
    pub(super) fn is_in(&self, pod: Option<&Value>) -> bool {
        match self {
            Self::Content { digest: written, has_status } => {
                pod.is_some_and(|pod| digest(pod, *has_status) == *written)
            }
            Self::Gone(uid) => pod.is_none_or(|pod| pod["metadata"]["uid"] != *uid),
            Self::Evicted => pod.is_none_or(|pod| pod["metadata"]["deletionTimestamp"].is_string()),
            Self::Version(_) | Self::RemovedAfter(_) | Self::Unknown => false,
        }
    }
}

/// Reads the object in a response of the API server, which is JSON or protobuf. In protobuf, reads a whole
/// pod, but only the metadata of a Node or a namespace. `None` if the body is invalid, or is protobuf of
/// another kind.
pub(super) fn read_object(body: &[u8]) -> Option<Value> {
    let Some(envelope) = body.strip_prefix(b"k8s\0") else { return serde_json::from_slice(body).ok() };
    // The envelope is the message Unknown. Its field 1 is a TypeMeta, with the kind in field 2. Its own field
    // 2 is the object. If a field is repeated, the last value counts.
    let type_meta = values_of(envelope, 1).last()?;
    let kind = values_of(type_meta, 2).last()?;
    let object = values_of(envelope, 2).last()?;
    match kind {
        b"Pod" => pod_to_json(object).ok(),
        b"Node" | b"Namespace" | b"PartialObjectMetadata" => {
            // These kinds have their metadata in the same field as a pod, so the decoder of pods can read it.
            let metadata = values_of(object, number::POD_METADATA).last()?;
            let mut pod = Vec::new();
            put_length_field(&mut pod, number::POD_METADATA, metadata);
            pod_to_json(&pod).ok()
        }
        _ => None,
    }
}

/// Returns a digest of the parts of a pod that agents write. If a cached pod has the same digest as the
/// response to a write, the cache has that write.
///
/// `has_status` says that the write was to the status. The digest then includes the conditions that are not
/// the kubelet's.
fn digest(pod: &Value, has_status: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    for field in ["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp"] {
        pod["metadata"][field].hash(&mut hasher);
    }
    // The generation stands for the spec, whose changes increase it.
    pod["metadata"]["generation"].as_u64().unwrap_or_default().hash(&mut hasher);

    let mut other_conditions = Vec::new();
    if has_status && let Some(conditions) = pod["status"]["conditions"].as_array() {
        for condition in conditions {
            let kind = condition["type"].as_str().unwrap_or_default();
            if !KUBELET_CONDITIONS.contains(&kind) {
                other_conditions.push((kind, condition["status"].as_str()));
            }
        }
    }
    other_conditions.sort_unstable();
    other_conditions.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn write_that_removes_the_last_finalizer_is_a_removal() {
        let request = http::Request::put("/api/v1/namespaces/shop/finalize").body(()).unwrap();
        let target = RequestTarget::parse(&request, Revision(0)).unwrap();
        let metadata =
            json!({"uid": "u", "resourceVersion": "7", "deletionTimestamp": "2026-01-02T03:04:05Z"});
        let effect = |spec| WriteEffect::of(&target, &json!({"metadata": metadata, "spec": spec}));
        assert_eq!(effect(json!({"finalizers": ["kubernetes"]})), WriteEffect::Version(Revision(7)));
        assert_eq!(effect(json!({})), WriteEffect::RemovedAfter(Revision(7)));
    }
}
