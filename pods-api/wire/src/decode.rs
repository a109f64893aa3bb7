//! Decodes a pod or a part of it into the generated types.
//!
//! `Message::decode` is generic over the buffer, so each crate that called it would compile its own copy of
//! the decoder of a pod, which has over 300 kB of code. These functions are compiled once. For a pod from
//! another server, use [`decode_pod`](super::decode_pod), which also repairs its text.

use pods_api_proto::k8s::io::api::core::v1::{Pod, PodSpec, PodStatus};
use prost::{DecodeError, Message as _};

pub fn pod(encoded: &[u8]) -> Result<Pod, DecodeError> {
    Pod::decode(encoded)
}

pub fn spec(encoded: &[u8]) -> Result<PodSpec, DecodeError> {
    PodSpec::decode(encoded)
}

pub fn status(encoded: &[u8]) -> Result<PodStatus, DecodeError> {
    PodStatus::decode(encoded)
}
