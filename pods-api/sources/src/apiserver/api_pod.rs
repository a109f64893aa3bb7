//! Converts a pod of the API server to the form in which the kubelet serves it. No I/O.

use bytes::Bytes;
use pods_api_core::apiserver::{ApiResource, Collection, MalformedResponse, Object, ResourceVersion};
use pods_api_core::pod::{Namespace, PodName, PodUid, Snapshot, SourcePod, has_kubelet_status};
use pods_api_wire::annotations::{CONFIG_MIRROR, CONFIG_SOURCE};
use pods_api_wire::number::META_RESOURCE_VERSION;
use pods_api_wire::varint::text_of;
use pods_api_wire::{PodEdit, PodView};

use super::config::ApiServerConfig;
use super::response::{PodIdentity, as_protobuf};
use crate::kubelet_annotations;

/// The identity of a pod in the API server, and signs of who created it.
#[derive(Debug, Clone)]
pub(super) struct ApiObject {
    /// `metadata.uid`.
    pub(super) uid: PodUid,
    /// Whether this is a mirror pod, which the kubelet creates in the API server for each static pod.
    pub(super) is_mirror: bool,
    pub(super) has_kubelet_status: bool,
    pub(super) namespace: Namespace,
    pub(super) name: PodName,
}

impl ApiObject {
    pub(super) fn has_same_name(&self, other: &Self) -> bool {
        self.namespace == other.namespace && self.name == other.name
    }
}

/// A pod in a list or an event.
#[derive(Debug, Clone)]
pub(super) struct ApiPod {
    pub(super) object: ApiObject,
    /// The UID that the kubelet uses. For a mirror pod, this is the UID of the static pod.
    pub(super) uid: PodUid,
    pub(super) version: ResourceVersion,
    /// The pod in the form in which the kubelet serves it.
    pod: Bytes,
}

/// The pods of this node. An invalid pod is logged and skipped, so that it does not affect the others.
pub(super) fn pods_of_node(config: &ApiServerConfig) -> Collection<ApiPod> {
    let undecodable = config.undecodable.clone();
    let served = config.served.clone();
    let decode = move |media_type, pod: &Bytes| match as_protobuf(media_type, pod)
        .and_then(|pod| ApiPod::read_after(&pod, &served.load()))
    {
        Ok(pod) => {
            undecodable.resolve(pod.id());
            Ok(Some(pod))
        }
        Err(error) => {
            let identity = PodIdentity::of(media_type, pod);
            undecodable.record(&identity.uid, &error);
            tracing::warn!(pod = identity.full_name(), %error, "skipped a pod of the API server");
            Ok(None)
        }
    };

    // A listed pod shares its bytes with an equal pod, so that a list needs little memory.
    let pool = config.pool.clone();
    let served = config.served.clone();
    let compact = move |listed: ApiPod| {
        let pod = pool.share_with_served(&listed.uid, &listed.pod, &served.load());
        ApiPod { pod, ..listed }
    };

    Collection {
        resource: ApiResource::Pods,
        identity: config.identity.clone(),
        list_limit: config.list_limit.clone(),
        selected: Some(config.node_name.to_string()),
        decode: Box::new(decode),
        compact: Box::new(compact),
    }
}

impl Object for ApiPod {
    fn id(&self) -> &str {
        self.object.uid.as_str()
    }

    fn version(&self) -> ResourceVersion {
        self.version
    }

    fn encoded_bytes(&self) -> usize {
        self.pod.len()
    }
}

impl ApiPod {
    #[cfg(test)]
    pub(super) fn read(pod: &Bytes) -> Result<Self, MalformedResponse> {
        Self::read_after(pod, &Snapshot::default())
    }

    /// Reads an encoded pod of the API server. That is cheaper if the pod in `served` has the same spec.
    fn read_after(pod: &Bytes, served: &Snapshot) -> Result<Self, MalformedResponse> {
        let pod = served.canonical_pod(pod)?;
        let view = PodView::parse(&pod)?;
        if view.uid.is_empty() {
            return Err(MalformedResponse::new("a pod without a UID"));
        }

        // A mirror pod names its static pod in an annotation, and is served with that UID.
        let static_uid = view.annotation(CONFIG_MIRROR).filter(|uid| !uid.is_empty());
        let is_mirror = static_uid.is_some();
        let uid = PodUid::from(static_uid.as_deref().unwrap_or(&view.uid));
        Ok(Self {
            object: ApiObject {
                uid: PodUid::from(&*view.uid),
                is_mirror,
                has_kubelet_status: has_kubelet_status(&pod),
                namespace: Namespace::from(&*view.namespace),
                name: PodName::from(&*view.name),
            },
            version: ResourceVersion::parse(text_of(view.metadata, META_RESOURCE_VERSION))?,
            pod: served_form(&pod, is_mirror.then_some(&uid)),
            uid,
        })
    }

    /// Returns the pod for the store.
    pub(super) fn to_source_pod(&self) -> SourcePod {
        SourcePod {
            uid: self.uid.clone(),
            namespace: self.object.namespace.clone(),
            name: self.object.name.clone(),
            is_uid_provisional: false,
            pod: self.pod.clone(),
        }
    }
}

/// Returns a canonical pod as the kubelet serves it. A mirror pod becomes its static pod, which has
/// `static_uid`.
fn served_form(pod: &[u8], static_uid: Option<&PodUid>) -> Bytes {
    let mut edit = PodEdit::new(pod);
    edit.without_bookkeeping();
    if let Some(uid) = static_uid {
        // Deleting a mirror pod does not stop the static pod: the kubelet creates a new mirror pod.
        edit.uid(uid.as_str()).without_deletion().without_generation();
        edit.without_annotation(CONFIG_MIRROR).without_owners("Node");
        // Mirror pods of the kubelet have `file` or `http` there. Other users can create mirror pods without
        // it.
        if !PodView::of_metadata(pod).is_static() {
            edit.annotation(CONFIG_SOURCE, "file");
        }
    } else {
        kubelet_annotations::add(&mut edit, pod);
    }
    edit.finish().expect("a canonical pod can be edited")
}

#[cfg(test)]
mod tests {
    use pods_api_wire::{encode_pod, parse_json, pod_to_json};
    use serde_json::json;

    use super::*;

    fn read(json: &serde_json::Value) -> ApiPod {
        ApiPod::read(&encode_pod(&parse_json(json.to_string().as_bytes()).unwrap()).unwrap()).unwrap()
    }

    #[test]
    fn api_pod_gets_the_annotations_of_the_kubelet() {
        let pod = read(
            &json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u-1", "resourceVersion": "7",
            "creationTimestamp": "2026-01-02T03:04:05Z", "generation": 2,
            "managedFields": [{"manager": "kubelet"}], "annotations": {"a": "b"},
            "ownerReferences": [{"kind": "Node", "name": "n"}]}}),
        );
        assert_eq!((pod.version, pod.object.is_mirror), (ResourceVersion(7), false));
        let served = pod.to_source_pod();
        assert_eq!(
            (served.uid.as_str(), served.namespace.as_str(), served.name.as_str()),
            ("u-1", "shop", "web")
        );
        assert_eq!(
            pod_to_json(&served.pod).unwrap()["metadata"],
            json!({"name": "web", "namespace": "shop", "uid": "u-1", "generation": 2,
                "creationTimestamp": "2026-01-02T03:04:05Z", "annotations": {"a": "b",
                "kubernetes.io/config.source": "api", "kubernetes.io/config.seen": "2026-01-02T03:04:05Z"},
                "ownerReferences": [{"kind": "Node", "name": "n"}]})
        );
    }

    #[test]
    fn mirror_pod_becomes_its_static_pod() {
        let pod = read(
            &json!({"metadata": {"name": "etcd-n", "namespace": "kube-system", "uid": "a-b", "generation": 1,
            "deletionTimestamp": "2026-01-02T03:04:05Z", "deletionGracePeriodSeconds": 30,
            "resourceVersion": "7", "ownerReferences": [{"kind": "Node", "name": "n"}],
            "annotations": {"kubernetes.io/config.mirror": "0123", "kubernetes.io/config.hash": "0123",
                "kubernetes.io/config.source": "http", "kubernetes.io/config.seen": "then"}}}),
        );
        assert_eq!((pod.object.uid.as_str(), pod.uid.as_str(), pod.object.is_mirror), ("a-b", "0123", true));
        assert_eq!(
            pod_to_json(&pod.to_source_pod().pod).unwrap()["metadata"],
            json!({"name": "etcd-n", "namespace": "kube-system", "uid": "0123",
                "annotations": {"kubernetes.io/config.hash": "0123",
                    "kubernetes.io/config.source": "http", "kubernetes.io/config.seen": "then"}})
        );
    }

    #[test]
    fn pod_without_uid_or_version_is_malformed() {
        for json in [r#"{"metadata": {"resourceVersion": "7"}}"#, r#"{"metadata": {"uid": "u"}}"#] {
            assert!(ApiPod::read(&encode_pod(&parse_json(json.as_bytes()).unwrap()).unwrap()).is_err());
        }
    }
}
