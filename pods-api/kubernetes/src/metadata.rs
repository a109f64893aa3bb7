//! The metadata of a pod as clients of the Kubernetes API get it. JSON and protobuf are both made from this.

use bytes::Bytes;
use pods_api_core::columns::creation_time;
use pods_api_core::pod::{NodeUid, Record, Revision};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::OwnerReference;
use pods_api_wire::annotations::{CONFIG_HASH, CONFIG_MIRROR, CONFIG_SEEN, CONFIG_SOURCE};
use pods_api_wire::varint::{text_of, valid_fields};
use pods_api_wire::{Mask, PodEdit, PodView, decode, format_rfc3339, number};
use prost::Message as _;

use super::pod_json::Dialect;

/// Encodes a Pod that has only the metadata in `visible`. `revision` becomes its resource version, which
/// every client needs. With an `owner`, a static pod has the owner reference of its mirror pod.
pub(super) fn served_metadata(
    record: &Record,
    revision: Revision,
    visible: &Mask,
    dialect: Dialect,
    owner: Option<&NodeUid>,
) -> Bytes {
    let projection = record.projection(visible);
    let field = valid_fields(&projection).find(|field| field.number == number::POD_METADATA);
    let visible_metadata = field.map_or(&[][..], |field| field.raw);
    let stored = PodView::of_metadata(record.pod_bytes());
    let mut edit = PodEdit::new(visible_metadata);
    edit.resource_version(&revision.to_string());

    // The API server has the kubelet's annotations only on static pods.
    if dialect == Dialect::ApiServer && stored.annotation(CONFIG_SOURCE).as_deref() == Some("api") {
        edit.without_annotation(CONFIG_SOURCE).without_annotation(CONFIG_SEEN);
    }

    // Static pods have no creation time, but clients sort by it and compute ages.
    if stored.creation_timestamp().is_none()
        && visible.contains("metadata.creationTimestamp")
        && let Some(seconds) = derived_creation_time(record)
    {
        edit.creation_timestamp(seconds);
    }

    // By this annotation, clients of the API server find the pod of a static pod's container.
    let looks_like_mirror = owner.is_some() || (dialect == Dialect::ApiServer && stored.is_static());
    if looks_like_mirror && let Some(hash) = PodView::of_metadata(visible_metadata).annotation(CONFIG_HASH) {
        edit.annotation(CONFIG_MIRROR, &hash);
    }

    if let Some(owner) = owner
        && visible.contains("metadata.ownerReferences")
    {
        edit.owner(&node_reference(record, owner).encode_to_vec());
    }

    // The sources reject malformed metadata.
    edit.finish().unwrap_or_default()
}

/// The creation time that follows from the other fields of a pod, in Unix seconds. `None` if there is none,
/// or RFC 3339 cannot express it.
fn derived_creation_time(record: &Record) -> Option<i64> {
    let pod = decode::pod(record.pod_bytes()).ok()?;
    creation_time(&pod).filter(|seconds| format_rfc3339(*seconds).is_some())
}

fn node_reference(record: &Record, node: &NodeUid) -> OwnerReference {
    OwnerReference {
        api_version: Some("v1".into()),
        kind: Some("Node".into()),
        name: Some(text_of(record.view().spec, number::SPEC_NODE_NAME).into()),
        uid: Some(node.as_str().into()),
        controller: Some(true),
        block_owner_deletion: None,
    }
}
