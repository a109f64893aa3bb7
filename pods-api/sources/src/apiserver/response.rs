//! Decodes responses with pods. No I/O.
//!
//! Pods are always returned as protobuf. A pod that arrives as protobuf keeps fields that this build does not
//! know.

use bytes::Bytes;
use pods_api_core::apiserver::{self, MalformedResponse, MediaType, ResourceVersion};
use pods_api_wire::number::{META_NAME, META_NAMESPACE, META_UID};
use pods_api_wire::varint::text_of;
use pods_api_wire::{
    OmittedFields, PodView, encode_pod, parse_json, remove_invalid_times, repair_text, without_managed_fields,
};
use serde::Deserialize;

use super::PodEvent;

/// Names a pod in the log. A field that cannot be read is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodIdentity {
    pub(super) uid: String,
    namespace: String,
    name: String,
}

impl PodIdentity {
    /// Reads as much as it can from a pod that may be invalid.
    pub(super) fn of(media_type: MediaType, pod: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct JsonPod {
            metadata: PodIdentity,
        }

        if media_type == MediaType::Json {
            return serde_json::from_slice::<JsonPod>(pod).map(|pod| pod.metadata).unwrap_or_default();
        }
        let text = |number| text_of(PodView::of_metadata(pod).metadata, number).to_owned();
        Self { uid: text(META_UID), namespace: text(META_NAMESPACE), name: text(META_NAME) }
    }

    pub(super) fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

/// One page of a list of pods.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PodPage {
    /// The version of the list.
    pub version: ResourceVersion,
    /// The token that requests the next page. Empty on the last page.
    pub next: String,
    /// The encoded pods.
    pub pods: Vec<Bytes>,
}

/// Decodes an event that [`EventSplitter`](super::EventSplitter) returned.
///
/// # Errors
/// The bytes are not an event with a valid pod.
pub fn read_event(media_type: MediaType, event: &Bytes) -> Result<PodEvent, MalformedResponse> {
    Ok(match apiserver::read_event(media_type, event)? {
        PodEvent::Changed(pod) => PodEvent::Changed(as_protobuf(media_type, &pod)?),
        PodEvent::Deleted(pod) => PodEvent::Deleted(as_protobuf(media_type, &pod)?),
        other => other,
    })
}

/// Decodes one page of a list of pods.
///
/// # Errors
/// The bytes are not a `PodList` of valid pods.
pub fn read_page(media_type: MediaType, body: &Bytes) -> Result<PodPage, MalformedResponse> {
    let page = apiserver::read_page(media_type, body)?;
    let pods = page.items.iter().map(|pod| as_protobuf(media_type, pod)).collect::<Result<_, _>>()?;
    Ok(PodPage { version: page.version, next: page.next, pods })
}

pub(super) fn as_protobuf(media_type: MediaType, pod: &Bytes) -> Result<Bytes, MalformedResponse> {
    if media_type == MediaType::Protobuf {
        return Ok(pod.clone());
    }
    match parse_json(pod).map(|tree| encode_pod(&tree)) {
        Ok(Ok(encoded)) => Ok(encoded),
        _ => encode_leniently(pod),
    }
}

/// Encodes the JSON of a pod without the values that the API server stores and the encoder rejects: times
/// out of range, and managed fields, which can nest to any depth.
#[cold]
fn encode_leniently(pod: &[u8]) -> Result<Bytes, MalformedResponse> {
    let mut tree = parse_json(without_managed_fields(&repair_text(pod))?.as_bytes())?;
    let mut omitted = OmittedFields::default();
    remove_invalid_times(&mut tree, &mut omitted);
    let encoded = encode_pod(&tree)?;

    // No client gets the managed fields, so they are not missed.
    if !omitted.is_empty() {
        let pod = PodIdentity::of(MediaType::Protobuf, &encoded).full_name();
        tracing::warn!(pod, fields = %omitted, "left out fields of a pod whose times are not RFC 3339");
    }
    Ok(encoded)
}

#[cfg(test)]
mod tests;
