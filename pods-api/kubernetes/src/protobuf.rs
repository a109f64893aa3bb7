//! Writes pods as protobuf.
//!
//! An object is in an envelope that names its type: a magic number, and then a `runtime.Unknown`. An event of
//! a watch is its length, and then a `WatchEvent` that contains such an object.

use bytes::Bytes;
use pods_api_core::pod::Revision;
use pods_api_wire::varint::{length_field_len, put_length_field, put_length_head, put_varint_field};
use pods_api_wire::{Mask, encode_pod, parse_json};

use super::served_pod::ServedPod;
use super::status::KubernetesStatus;

pub const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
pub(super) const WATCH_MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// `PodList.items`.
const LIST_ITEMS: u32 = 2;

/// The fields of a pod that a caller may see, without a copy of its spec and status.
pub(super) struct EncodedPod {
    metadata: Bytes,
    /// The stored pod from the end of its metadata, which is the first field.
    rest: Bytes,
}

impl EncodedPod {
    pub(super) fn new(pod: &ServedPod, visible: &Mask) -> Self {
        Self { metadata: pod.encoded_metadata(visible), rest: pod.encoded_rest(visible) }
    }

    /// The same fields for an item of a list.
    pub(super) fn listed(pod: &ServedPod, visible: &Mask) -> Self {
        Self { metadata: pod.encoded_metadata(visible), rest: pod.listed_rest(visible) }
    }

    /// The pod in an envelope.
    pub(super) fn to_object(&self) -> Bytes {
        [&envelope("Pod", self.len())[..], &self.metadata[..], &self.rest[..]].concat().into()
    }

    /// The number of bytes that [`EncodedPod::put_item`] appends.
    pub(super) fn item_len(&self) -> usize {
        length_field_len(LIST_ITEMS, self.len())
    }

    /// Appends the pod to the items of a list.
    pub(super) fn put_item(&self, out: &mut Vec<u8>) {
        put_length_head(out, LIST_ITEMS, self.len());
        out.extend_from_slice(&self.metadata);
        out.extend_from_slice(&self.rest);
    }

    fn len(&self) -> usize {
        self.metadata.len() + self.rest.len()
    }
}

/// Encodes the JSON of a bookmark's pod, with an envelope.
pub(super) fn bookmark(pod: &[u8]) -> Bytes {
    object("Pod", &parse_json(pod).ok().and_then(|pod| encode_pod(&pod).ok()).unwrap_or_default())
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
