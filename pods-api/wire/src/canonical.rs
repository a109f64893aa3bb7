//! Brings pods that arrive as protobuf into canonical form.
//!
//! Protobuf allows many encodings of one message: fields and map entries can be in any order and occur
//! several times, a submessage can come in parts, and numbers can be packed. In canonical form equal pods
//! have equal bytes, so the rest of the server can compare, project and edit pods without decoding them:
//!
//! - Fields are sorted by number, map entries by key.
//! - Singular fields and map keys occur once.
//! - Numbers are unpacked and take as few bytes as possible.
//! - Text is UTF-8, see [`repair_text`].
//!
//! Fields that are not in the schema are kept and sorted, too. Zero values are kept.

mod check;

use std::borrow::Cow;

use bytes::Bytes;
use smallvec::SmallVec;

use super::number::POD_SPEC;
use super::schema::{self, Cardinality, FieldSchema, FieldType, MessageSchema};
use super::text::repair_text;
use super::varint::{
    DecodeError, Field, FieldValue, Fields, put_length_field, put_nested, put_varint, put_varint_field,
};

/// The parts of one message. If a singular submessage occurs several times, the message is their
/// concatenation.
type Parts<'a> = SmallVec<[&'a [u8]; 2]>;

/// Brings an encoded Pod into canonical form. Returns the same buffer if the Pod is canonical already.
///
/// # Errors
/// The bytes are not valid protobuf, or a field has the wrong wire type.
pub fn canonical_pod(pod: &Bytes) -> Result<Bytes, DecodeError> {
    canonical_pod_with(pod, None)
}

/// Like [`canonical_pod`], but does not check the pod's spec if it is this one, which is canonical.
pub fn canonical_pod_with(pod: &Bytes, spec: Option<&[u8]>) -> Result<Bytes, DecodeError> {
    let is_checked = |field: &Field<'_>| field.number == POD_SPEC && spec.is_some() && field.bytes() == spec;
    if check::is_canonical(schema::pod(), pod, &is_checked) {
        Ok(pod.clone())
    } else {
        rewrite(schema::pod(), pod)
    }
}

/// Returns a copy of a message in canonical form.
pub(super) fn rewrite(message: &'static MessageSchema, bytes: &[u8]) -> Result<Bytes, DecodeError> {
    let mut out = Vec::with_capacity(bytes.len());
    put_message(&mut out, message, &[bytes])?;
    Ok(out.into())
}

fn put_message(
    out: &mut Vec<u8>,
    message: &'static MessageSchema,
    parts: &[&[u8]],
) -> Result<(), DecodeError> {
    // Nearly every message has at most 12 fields, which need no allocation.
    let mut fields: SmallVec<[Field<'_>; 12]> = SmallVec::new();
    for part in parts {
        for field in Fields::new(part) {
            fields.push(field?);
        }
    }
    // The sort is stable, so fields with the same number keep their order. It takes linear time if the fields
    // are already sorted.
    fields.sort_by_key(|field| field.number);
    for same_number in fields.chunk_by(|a, b| a.number == b.number) {
        match message.by_number(same_number[0].number) {
            // The field is not in the schema.
            None => {
                for field in same_number {
                    put_value(out, field.number, field.value);
                }
            }
            Some(field) => match field.cardinality {
                Cardinality::Singular => put_singular(out, field, same_number)?,
                Cardinality::Repeated => put_repeated(out, field, same_number)?,
                Cardinality::Map => put_map(out, field, same_number)?,
            },
        }
    }
    Ok(())
}

fn put_value(out: &mut Vec<u8>, number: u32, value: FieldValue<'_>) {
    let tag = |wire_type: u64| u64::from(number) << 3 | wire_type;
    match value {
        FieldValue::Varint(value) => put_varint_field(out, number, value),
        FieldValue::Length(bytes) => put_length_field(out, number, bytes),
        FieldValue::Fixed64(bytes) => {
            put_varint(out, tag(1));
            out.extend_from_slice(bytes);
        }
        FieldValue::Fixed32(bytes) => {
            put_varint(out, tag(5));
            out.extend_from_slice(bytes);
        }
    }
}

/// Writes one value of a field that is not a message.
fn put_scalar(out: &mut Vec<u8>, field: &FieldSchema, value: FieldValue<'_>) {
    match (field.field_type, value) {
        (FieldType::String, FieldValue::Length(text)) => put_text(out, field.number, text),
        _ => put_value(out, field.number, value),
    }
}

fn put_text(out: &mut Vec<u8>, number: u32, text: &[u8]) {
    put_length_field(out, number, repair_text(text).as_bytes());
}

/// Writes a singular field. If it occurs several times, the last value of a scalar counts; a message consists
/// of all its parts.
fn put_singular(
    out: &mut Vec<u8>,
    field: &FieldSchema,
    occurrences: &[Field<'_>],
) -> Result<(), DecodeError> {
    match field.field_type {
        FieldType::Message(id) => {
            let parts: Parts<'_> =
                occurrences.iter().map(|part| content(field, part)).collect::<Result<_, _>>()?;
            put_nested(out, field.number, |out| put_message(out, id.get(), &parts))
        }
        _ => {
            let mut last = None;
            for occurrence in occurrences {
                // Even a singular field can contain packed numbers. The last one counts.
                each_scalar(field, occurrence, |value| last = Some(value))?;
            }
            if let Some(value) = last {
                put_scalar(out, field, value);
            }
            Ok(())
        }
    }
}

fn put_repeated(
    out: &mut Vec<u8>,
    field: &FieldSchema,
    occurrences: &[Field<'_>],
) -> Result<(), DecodeError> {
    for occurrence in occurrences {
        match field.field_type {
            FieldType::Message(id) => {
                let part = content(field, occurrence)?;
                put_nested(out, field.number, |out| put_message(out, id.get(), &[part]))?;
            }
            _ => each_scalar(field, occurrence, |value| put_scalar(out, field, value))?,
        }
    }
    Ok(())
}

/// Writes the entries of a map. Of several equal keys the last one counts. Like the API server, this writes
/// key and value even if they are empty.
fn put_map(out: &mut Vec<u8>, field: &FieldSchema, occurrences: &[Field<'_>]) -> Result<(), DecodeError> {
    let mut entries: SmallVec<[(Cow<'_, str>, Parts<'_>); 12]> = SmallVec::new();
    for occurrence in occurrences {
        let mut key: &[u8] = &[];
        let mut values = Parts::new();
        for part in Fields::new(content(field, occurrence)?) {
            let part = part?;
            match part.number {
                1 => key = content(field, &part)?,
                2 => values.push(content(field, &part)?),
                _ => {}
            }
        }
        entries.push((repair_text(key), values));
    }
    // The sort is stable, so entries with the same key keep their order.
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    for same_key in entries.chunk_by(|(a, _), (b, _)| a == b) {
        let Some((key, values)) = same_key.last() else { continue };
        put_nested(out, field.number, |out| {
            put_length_field(out, 1, key.as_bytes());
            match field.message() {
                Some(value) => put_nested(out, 2, |out| put_message(out, value, values)),
                None => {
                    put_text(out, 2, values.last().copied().unwrap_or_default());
                    Ok(())
                }
            }
        })?;
    }
    Ok(())
}

/// Calls `on_scalar` for each scalar in one field: a packed field contains several.
fn each_scalar<'a>(
    field: &FieldSchema,
    occurrence: &Field<'a>,
    mut on_scalar: impl FnMut(FieldValue<'a>),
) -> Result<(), DecodeError> {
    let normalize = |value: u64| match field.field_type {
        FieldType::Bool => u64::from(value != 0),
        // An int32 is sent as 64 bits. Decoders use the low 32 bits, and encoders extend their sign.
        FieldType::Int32 => i64::from(value as i32).cast_unsigned(),
        _ => value,
    };
    match (field.field_type, occurrence.value) {
        (FieldType::String | FieldType::Bytes, text @ FieldValue::Length(_)) => on_scalar(text),
        (FieldType::Bool | FieldType::Int32 | FieldType::Int64, FieldValue::Varint(value)) => {
            on_scalar(FieldValue::Varint(normalize(value)));
        }
        (FieldType::Bool | FieldType::Int32 | FieldType::Int64, FieldValue::Length(packed)) => {
            let mut reader = Fields::new(packed);
            while reader.offset() < packed.len() {
                on_scalar(FieldValue::Varint(normalize(reader.read_varint()?)));
            }
        }
        _ => return Err(wire_type_error(field, occurrence)),
    }
    Ok(())
}

/// Returns the bytes of a length-delimited field.
fn content<'a>(field: &FieldSchema, occurrence: &Field<'a>) -> Result<&'a [u8], DecodeError> {
    occurrence.bytes().ok_or_else(|| wire_type_error(field, occurrence))
}

#[cold]
fn wire_type_error(field: &FieldSchema, occurrence: &Field<'_>) -> DecodeError {
    let found = match occurrence.value {
        FieldValue::Varint(_) => "a varint",
        FieldValue::Fixed64(_) | FieldValue::Fixed32(_) => "a fixed number",
        FieldValue::Length(_) => "bytes",
    };
    DecodeError { what: format!("{} is {found}", field.qualified_name).into(), offset: 0 }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::testing::{self, Choices};
    use crate::{encode_pod, parse_json};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn check_accepts_exactly_the_pods_that_rewriting_does_not_change(
            entropy in vec(any::<u8>(), 0..2048),
            damages in vec(any::<(Index, u8)>(), 64),
        ) {
            let mut choices = Choices::new(&entropy);
            let pod = testing::with_unknown_fields(&testing::pod_bytes(&mut Choices::new(&entropy)), &mut choices);
            let canonical = rewrite(schema::pod(), &pod).unwrap();
            let damaged = damages.iter().filter(|_| !canonical.is_empty()).map(|(index, byte)| {
                let mut bytes = canonical.to_vec();
                *index.get_mut(&mut bytes) = *byte;
                Bytes::from(bytes)
            });
            for bytes in damaged.chain([testing::scrambled(&pod, &mut choices), canonical.clone()]) {
                let is_unchanged = rewrite(schema::pod(), &bytes).is_ok_and(|rewritten| rewritten == bytes);
                prop_assert_eq!(check::is_canonical(schema::pod(), &bytes, &|_| false), is_unchanged);
            }
        }
    }

    fn pod(json: &str) -> Bytes {
        encode_pod(&parse_json(json.as_bytes()).unwrap()).unwrap()
    }

    fn canonical(bytes: &[u8]) -> Bytes {
        canonical_pod(&Bytes::copy_from_slice(bytes)).unwrap()
    }

    #[test]
    fn canonical_bytes_are_returned_without_a_copy() {
        let bytes =
            pod(r#"{"metadata": {"name": "a", "labels": {"x": "1", "y": "2"}}, "spec": {"priority": -5}}"#);
        assert_eq!(canonical_pod(&bytes).unwrap().as_ptr(), bytes.as_ptr());
        assert!(canonical_pod(&Bytes::new()).unwrap().is_empty());
    }

    #[test]
    fn known_spec_does_not_hide_other_faults() {
        let known = pod(r#"{"spec": {"nodeName": "n"}}"#);
        let other_spec = Bytes::from_static(b"\x12\x04\x52\x81\x00n");
        let twice = Bytes::from([&*known, &*known].concat());
        for bytes in [&known, &other_spec, &twice] {
            assert_eq!(canonical_pod_with(bytes, Some(&known[2..])).unwrap(), known);
        }
    }

    #[test]
    fn parts_of_a_message_are_merged_and_the_last_scalar_counts() {
        let first = pod(r#"{"spec": {"nodeName": "old", "securityContext": {"runAsUser": 1}},
            "metadata": {"name": "a", "labels": {"x": "1"}, "finalizers": ["f"]}}"#);
        let second = pod(r#"{"spec": {"nodeName": "new", "securityContext": {"fsGroup": 2}},
            "metadata": {"labels": {"x": "2", "w": "3"}, "finalizers": ["g"]}}"#);
        let merged = pod(r#"{"spec": {"nodeName": "new", "securityContext": {"runAsUser": 1, "fsGroup": 2}},
            "metadata": {"name": "a", "labels": {"x": "2", "w": "3"}, "finalizers": ["f", "g"]}}"#);
        assert_eq!(canonical(&[first, second].concat()), merged);
    }

    #[test]
    fn fields_and_map_entries_are_sorted() {
        // spec before metadata, value before key, label b before a.
        let bytes = b"\x12\x05\x1a\x03abc\x0a\x10\x5a\x06\x12\x011\x0a\x01b\x5a\x06\x0a\x01a\x12\x012";
        assert_eq!(
            canonical(bytes),
            pod(r#"{"spec": {"restartPolicy": "abc"}, "metadata": {"labels": {"b": "1", "a": "2"}}}"#)
        );
    }

    #[test]
    fn packed_numbers_become_unpacked() {
        let unpacked = pod(r#"{"spec": {"securityContext": {"supplementalGroups": [1, 300, -1]}}}"#);
        let packed = b"\x12\x11\x72\x0f\x22\x0d\x01\xac\x02\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        assert_eq!(canonical(packed), unpacked);
        assert_eq!(canonical(&unpacked), unpacked);
    }

    #[test]
    fn numbers_take_as_few_bytes_as_possible() {
        // hostNetwork is 2 instead of 1, priority is -1 in 32 bits, and a length and a tag have a redundant
        // byte.
        let bytes = b"\x12\x8e\x00\x58\x02\xc8\x81\x00\xff\xff\xff\xff\x0f\x52\x81\x00n";
        assert_eq!(
            canonical(bytes),
            pod(r#"{"spec": {"hostNetwork": true, "priority": -1, "nodeName": "n"}}"#).as_ref()
        );
    }

    #[test]
    fn unknown_fields_are_kept_and_sorted() {
        // These unknown fields are in canonical order: 2000 in a container, 60 in the spec, 4 and 5 in the
        // pod.
        let container = b"\x0a\x01c\x82\x7d\x03new";
        let mut spec = Vec::new();
        put_length_field(&mut spec, 2, container);
        put_varint_field(&mut spec, 60, 7);
        let mut bytes = Vec::new();
        put_length_field(&mut bytes, 2, &spec);
        bytes.extend(b"\x25abcd\x29abcdefgh");
        assert_eq!(canonical(&bytes), bytes);
        // These are not: 5 and 4 precede the spec. Fields with the same number keep their order.
        let mut mixed = b"\x29abcdefgh\x25abcd\x25efgh".to_vec();
        put_length_field(&mut mixed, 2, &spec);
        let mut expected = Vec::new();
        put_length_field(&mut expected, 2, &spec);
        expected.extend(b"\x25abcd\x25efgh\x29abcdefgh");
        assert_eq!(canonical(&mixed), expected);
    }

    #[test]
    fn missing_key_and_value_of_a_map_entry_are_written_as_empty() {
        assert_eq!(canonical(b"\x0a\x02\x5a\x00"), pod(r#"{"metadata": {"labels": {"": ""}}}"#));
    }

    #[test]
    fn truncated_map_entry_is_an_error() {
        // The entry ends after the tag of its last field.
        let bytes = b"\x12\x0e\x82\x02\x0b\x0a\x01c\x12\x03\x0a\x011\x12\x00\x12\x00";
        assert!(canonical_pod(&Bytes::from_static(bytes)).is_err());
    }

    #[test]
    fn parts_of_a_map_value_are_merged() {
        // The value of `overhead` is a quantity, which is a message.
        let bytes = b"\x12\x0d\x82\x02\x0a\x0a\x01c\x12\x03\x0a\x011\x12\x00";
        assert_eq!(canonical(bytes), pod(r#"{"spec": {"overhead": {"c": "1"}}}"#));
    }

    #[test]
    fn field_of_the_wrong_wire_type_is_reported_by_name() {
        for (bytes, expected) in [
            (&b"\x08\x01"[..], "malformed protobuf: Pod.metadata is a varint at byte 0"),
            (b"\x12\x02\x50\x01", "malformed protobuf: PodSpec.nodeName is a varint at byte 0"),
            (
                b"\x12\x05\x5d\x00\x00\x00\x00",
                "malformed protobuf: PodSpec.hostNetwork is a fixed number at byte 0",
            ),
            (b"\x12\x02\x52\x05", "malformed protobuf: value longer than the message at byte 2"),
        ] {
            assert_eq!(canonical_pod(&Bytes::from_static(bytes)).unwrap_err().to_string(), expected);
        }
    }
}
