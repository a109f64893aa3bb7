//! Writes pods as protobuf.
//!
//! An object is in an envelope that names its type: a magic number, and then a `runtime.Unknown`. An event of a watch is
//! its length, and then a `WatchEvent` that contains such an object.

use bytes::Bytes;

use super::served_pod::ServedPod;
use super::status::KubernetesStatus;
use crate::pod::Revision;
use crate::wire::varint::{length_field_len, put_length_field, put_length_head, put_varint_field, values_of};
use crate::wire::{Mask, encode_pod, number, parse_json};

pub(crate) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
pub(super) const WATCH_MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// Encodes the fields of a pod that are in `visible`.
pub(super) fn pod(pod: &ServedPod, visible: &Mask) -> Vec<u8> {
    let mut encoded = pod.encoded_metadata(visible).to_vec();
    let stored = pod.record.projection(visible);
    for number in [number::POD_SPEC, number::POD_STATUS] {
        values_of(&stored, number).for_each(|value| put_length_field(&mut encoded, number, value));
    }
    encoded
}

/// Encodes a pod whose JSON this server has written. Only metadata of more than 10 MiB can fail, and gives an empty pod.
pub(super) fn from_json(pod: &[u8]) -> Bytes {
    parse_json(pod).ok().and_then(|pod| encode_pod(&pod).ok()).unwrap_or_default()
}

/// Puts an encoded pod into an envelope.
pub(super) fn pod_object(pod: &[u8]) -> Bytes {
    object("Pod", pod)
}

/// The bytes of a `PodList` before its items, which take `items_bytes`.
pub(super) fn list_start(revision: Revision, items_bytes: usize) -> Vec<u8> {
    // PodList {metadata = 1: ListMeta {resourceVersion = 2}}
    let mut metadata = Vec::new();
    put_length_field(&mut metadata, 2, revision.to_string().as_bytes());
    let mut start = envelope("PodList", length_field_len(1, metadata.len()) + items_bytes);
    put_length_field(&mut start, 1, &metadata);
    start
}

/// Appends an encoded pod to the items of a list.
pub(super) fn put_item(pod: &[u8], out: &mut Vec<u8>) {
    put_length_field(out, 2, pod);
}

/// The object of an error event.
pub(super) fn status(status: &KubernetesStatus) -> Bytes {
    // Status {status = 2, message = 3, reason = 4, code = 6}
    let mut encoded = Vec::new();
    for (number, text) in [(2, "Failure"), (3, &status.message), (4, status.reason)] {
        put_length_field(&mut encoded, number, text.as_bytes());
    }
    put_varint_field(&mut encoded, 6, status.code.into());
    object("Status", &encoded)
}

/// An event of a watch. `object` has its envelope.
pub(super) fn event(kind: &str, object: &[u8]) -> Bytes {
    // WatchEvent {type = 1, object = 2: RawExtension {raw = 1}}
    let extension_bytes = length_field_len(1, object.len());
    let length = length_field_len(1, kind.len()) + length_field_len(2, extension_bytes);
    let mut frame = Vec::with_capacity(4 + length);
    frame.extend_from_slice(&u32::try_from(length).expect("no pod has 4 GiB").to_be_bytes());
    put_length_field(&mut frame, 1, kind.as_bytes());
    put_length_head(&mut frame, 2, extension_bytes);
    put_length_field(&mut frame, 1, object);
    frame.into()
}

fn object(kind: &str, encoded: &[u8]) -> Bytes {
    [&envelope(kind, encoded.len()), encoded].concat().into()
}

/// The bytes before an object of this length.
fn envelope(kind: &str, object_bytes: usize) -> Vec<u8> {
    // Unknown {typeMeta = 1: TypeMeta {apiVersion = 1, kind = 2}, raw = 2}
    let mut type_meta = Vec::new();
    put_length_field(&mut type_meta, 1, b"v1");
    put_length_field(&mut type_meta, 2, kind.as_bytes());
    let mut start = b"k8s\0".to_vec();
    put_length_field(&mut start, 1, &type_meta);
    put_length_head(&mut start, 2, object_bytes);
    start
}
