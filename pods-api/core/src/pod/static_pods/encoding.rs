//! One encoding for a static pod, whichever source it comes from.
//!
//! The kubelet and the API server also encode empty fields, and the manifest source does not. The store
//! compares bytes, so a change of the source would otherwise be an event.

use bytes::Bytes;
use pods_api_wire::{decode, encode_pod, parse_json, pod_to_json};
use prost::Message as _;

use crate::pod::reported::status_of;
use crate::pod::update::SourcePod;

/// Encodes the metadata and spec of a pod as those of a manifest.
///
/// A pod with fields that the schema lacks stays as it is. It would lose them, and is not equal to a manifest
/// anyway.
pub(super) fn encoded_as_manifest(pod: &SourcePod) -> SourcePod {
    let Some(bytes) = encode_again(&pod.clone().with_status(&[]).pod) else { return pod.clone() };
    SourcePod { pod: bytes, ..pod.clone() }.with_status(status_of(&pod.pod).unwrap_or_default())
}

/// Encodes a pod again by way of JSON. `None` if that fails or would lose a field.
fn encode_again(pod: &[u8]) -> Option<Bytes> {
    let has_unknown_fields = decode::pod(pod).ok()?.encoded_len() != pod.len();
    if has_unknown_fields {
        return None;
    }
    let json = pod_to_json(pod).ok()?.to_string();
    encode_pod(&parse_json(json.as_bytes()).ok()?).ok()
}
