//! Decodes responses with pods. No I/O.
//!
//! Pods are always returned as protobuf. A pod that arrives as protobuf keeps fields that this build does not
//! know.

use bytes::Bytes;

use super::PodEvent;
use crate::apiserver::{self, MalformedResponse, MediaType, ResourceVersion};
use crate::wire::{encode_pod, parse_json};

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
    if media_type == MediaType::Json { Ok(encode_pod(&parse_json(pod)?)?) } else { Ok(pod.clone()) }
}

#[cfg(test)]
mod tests;
