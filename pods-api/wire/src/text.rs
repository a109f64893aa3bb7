//! Repairs text that is not UTF-8.
//!
//! A string in Go can have any bytes, and Kubernetes and container runtimes pass them on in protobuf
//! messages. For example, the kubelet cuts a termination message after a number of bytes, even within a
//! letter. Decoders in other languages, and prost, reject the whole message then.

use std::borrow::Cow;

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1::Pod;
use prost_reflect::{Kind, MessageDescriptor};

use super::canonical::canonical_pod;
use super::decode;
use super::varint::{DecodeError, Fields, put_length_field, put_nested};

/// Replaces each byte that is not part of a valid sequence with U+FFFD, as the API server does in JSON.
/// [`String::from_utf8_lossy`] differs: it replaces all bytes of a truncated sequence with one.
pub fn repair_text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(text)
}

/// Decodes a Pod from another server, whose text may not be UTF-8.
pub fn decode_pod(pod: &Bytes) -> Result<Pod, prost::DecodeError> {
    decode::pod(pod).or_else(|error| decode::pod(&canonical_pod(pod).map_err(|_| error)?))
}

/// Appends a message to `out`, with the text of all its string fields repaired. The schema must not be
/// recursive.
pub fn repair_message(
    schema: &MessageDescriptor,
    message: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    for field in Fields::new(message) {
        let field = field?;
        match (schema.get_field(field.number).map(|known| known.kind()), field.bytes()) {
            (Some(Kind::String), Some(text)) => {
                put_length_field(out, field.number, repair_text(text).as_bytes());
            }
            (Some(Kind::Message(schema)), Some(inner)) => {
                put_nested(out, field.number, |out| repair_message(&schema, inner, out))?;
            }
            _ => out.extend_from_slice(field.raw),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::pod_to_json;

    /// Nests `value` in fields with these numbers, the outermost first.
    fn nested(numbers: &[u32], value: &[u8]) -> Vec<u8> {
        numbers.iter().rev().fold(value.to_vec(), |inner, number| {
            let mut outer = Vec::new();
            put_length_field(&mut outer, *number, &inner);
            outer
        })
    }

    #[test]
    fn each_invalid_byte_is_replaced() {
        let word = "日本語".as_bytes();
        assert_eq!(repair_text(&word[1..8]), "\u{fffd}\u{fffd}本\u{fffd}\u{fffd}");
        assert!(matches!(repair_text(word), Cow::Borrowed("日本語")));
    }

    #[test]
    fn keys_that_are_equal_after_the_repair_occur_once() {
        let annotation =
            |key: &[u8], value: &[u8]| nested(&[1, 12], &[nested(&[1], key), nested(&[2], value)].concat());
        let pod = canonical_pod(&[annotation(b"\xff", b"1"), annotation(b"\xfe", b"2")].concat().into());
        assert_eq!(pod.unwrap(), annotation("\u{fffd}".as_bytes(), b"2"));
    }

    proptest! {
        #[test]
        fn any_bytes_in_any_kind_of_text_field_spoil_nothing_else(text in prop::collection::vec(any::<u8>(), 1..200)) {
            // The name, a termination message, an argument, and the key and the value of an annotation.
            let fields: [&[u32]; 5] = [&[1, 1], &[3, 8, 3, 3, 4], &[2, 2, 4], &[1, 12, 1], &[1, 12, 2]];
            for numbers in fields {
                let with = |text: &[u8]| Bytes::from([nested(numbers, text), nested(&[3, 1], b"Running")].concat());
                let (pod, expected) = (with(&text), with(repair_text(&text).as_bytes()));
                prop_assert_eq!(canonical_pod(&pod), canonical_pod(&expected));
                prop_assert_eq!(pod_to_json(&pod), pod_to_json(&expected));
                prop_assert_eq!(decode_pod(&pod).unwrap(), Pod::decode(expected).unwrap());
            }
        }
    }
}
