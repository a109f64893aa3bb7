//! Writes an encoded pod or namespace as the JSON text of the Kubernetes API, in one pass and without a tree
//! of values.
//!
//! The values are those of [`super::pod_to_json`], and the members that the API server always writes. Each
//! value is written with a comma after it, and the end of an object or a list replaces the last comma.

use std::io::Write as _;

use serde_json::Value;

use super::canonical::canonical_pod;
use super::json::read_fields_v1;
use super::schema::{self, Cardinality, FieldSchema, FieldType, Leaf, MessageSchema, RequiredField};
use super::text::repair_text;
use super::time::format_rfc3339;
use super::varint::{FieldValue, Fields, last_field, valid_fields, values_of};
use super::view::read_time;

/// Appends the field `number` of an encoded Pod as a member, such as `"spec":{…}`. The Pod need not be
/// canonical.
///
/// Returns `None` and appends nothing if the field is malformed, or contains a time that RFC 3339 cannot
/// express.
pub fn put_pod_member(out: &mut Vec<u8>, pod: &[u8], number: u32) -> Option<()> {
    let field = schema::pod().by_number(number)?;
    if put_canonical_member(out, pod, field).is_some() {
        return Some(());
    }
    let canonical = canonical_pod(&pod.to_vec().into()).ok()?;
    put_canonical_member(out, &canonical, field)
}

/// Like [`put_pod_member`], but also returns `None` if the field has several parts, or is not in canonical
/// order.
pub(super) fn put_canonical_member(out: &mut Vec<u8>, pod: &[u8], field: &FieldSchema) -> Option<()> {
    let start = out.len();
    let mut parts = values_of(pod, field.number);
    out.extend_from_slice(field.json_prefix.as_bytes());
    let value = FieldValue::Length(parts.next().unwrap_or_default());
    let is_written = put_value(out, field, value).is_some();
    if !is_written || parts.next().is_some() {
        out.truncate(start);
        return None;
    }
    // Remove the comma after the value.
    out.pop();
    Some(())
}

/// Appends the members of a canonical Pod whose fields follow the field `number`, each after a comma.
pub fn put_pod_members_after(out: &mut Vec<u8>, pod: &[u8], number: u32) -> Option<()> {
    put_members_after(out, schema::pod(), pod, number)
}

/// Like [`put_pod_members_after`], for any message.
pub(super) fn put_members_after(
    out: &mut Vec<u8>,
    message: &MessageSchema,
    bytes: &[u8],
    number: u32,
) -> Option<()> {
    let later = valid_fields(bytes).filter(|it| it.number > number && message.by_number(it.number).is_some());
    let later: Vec<u8> = later.flat_map(|field| field.raw).copied().collect();
    let required = &message.required[message.required.partition_point(|it| it.number <= number)..];
    out.push(b',');
    put_fields(out, message, required, &later)?;
    // Remove the last comma.
    out.pop()?;
    Some(())
}

/// Writes a value. Escapes the line separators of Unicode as the API server does, because some clients split
/// the events of a watch at them.
pub fn json_text(value: &Value) -> String {
    let text = value.to_string();
    if text.is_ascii() { text } else { text.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029") }
}

/// Appends the members of a message. Also returns `None` if its fields are not in canonical order.
fn put_members(out: &mut Vec<u8>, message: &MessageSchema, bytes: &[u8]) -> Option<()> {
    put_fields(out, message, &message.required, bytes)
}

/// Like [`put_members`], but adds only these required members.
fn put_fields(
    out: &mut Vec<u8>,
    message: &MessageSchema,
    mut required: &[RequiredField],
    bytes: &[u8],
) -> Option<()> {
    let mut last_number = 0;
    let mut last_key = None;
    // The bracket that ends the list or the map of the last field.
    let mut bracket = None;
    let mut fields = Fields::new(bytes);
    while fields.offset() < bytes.len() {
        let (number, value) = next_field(&mut fields).filter(|(number, _)| *number >= last_number)?;
        let is_first = number != last_number;
        last_number = number;
        let Some(field) = message.by_number(number) else { continue };
        if is_first {
            if is_omitted(field, value) {
                continue;
            }
            if let Some(bracket) = bracket.take() {
                close(out, bracket);
            }
            while let Some((next, rest)) = required.split_first().filter(|(next, _)| next.number <= number) {
                if next.number < number {
                    put_missing(out, message, *next)?;
                }
                required = rest;
            }
            out.extend_from_slice(field.json_prefix.as_bytes());
        }
        match field.cardinality {
            Cardinality::Singular if !is_first => return None,
            Cardinality::Singular => put_value(out, field, value)?,
            Cardinality::Repeated => {
                if bracket.replace(b']').is_none() {
                    out.push(b'[');
                }
                put_value(out, field, value)?;
            }
            Cardinality::Map => {
                if bracket.replace(b'}').is_none() {
                    out.push(b'{');
                }
                let key = put_entry(out, field, value)?;
                if last_key.replace(key) >= Some(key) && !is_first {
                    return None;
                }
            }
        }
    }
    if let Some(bracket) = bracket {
        close(out, bracket);
    }
    for missing in required {
        put_missing(out, message, *missing)?;
    }
    Some(())
}

#[inline(always)]
fn next_field<'a>(fields: &mut Fields<'a>) -> Option<(u32, FieldValue<'a>)> {
    fields.next_short().or_else(|| fields.next()?.ok().map(|field| (field.number, field.value)))
}

/// Whether a value means the same as a missing field.
fn is_omitted(field: &FieldSchema, value: FieldValue<'_>) -> bool {
    matches!(value, FieldValue::Varint(0) | FieldValue::Length([]))
        && field.cardinality == Cardinality::Singular
        && field.message().map_or(!field.keeps_zero, |message| message.leaf == Some(Leaf::Time))
}

fn put_missing(out: &mut Vec<u8>, message: &MessageSchema, missing: RequiredField) -> Option<()> {
    let field = message.by_number(missing.number)?;
    out.extend_from_slice(field.json_prefix.as_bytes());
    match (field.cardinality, field.field_type) {
        _ if missing.is_nullable => out.extend_from_slice(b"null,"),
        (Cardinality::Repeated, _) => out.extend_from_slice(b"[],"),
        (Cardinality::Map, _) => out.extend_from_slice(b"{},"),
        (_, FieldType::Bool | FieldType::Int32 | FieldType::Int64) => {
            put_value(out, field, FieldValue::Varint(0))?;
        }
        _ => put_value(out, field, FieldValue::Length(&[]))?,
    }
    Some(())
}

/// Appends an entry of a map, and returns its key.
fn put_entry<'a>(out: &mut Vec<u8>, field: &FieldSchema, entry: FieldValue<'a>) -> Option<&'a [u8]> {
    let FieldValue::Length(entry) = entry else { return None };
    let mut parts = Fields::new(entry);
    let (1, FieldValue::Length(key)) = next_field(&mut parts)? else { return None };
    let (2, value) = next_field(&mut parts)? else { return None };
    put_text(out, key);
    out.push(b':');
    put_value(out, field, value)?;
    parts.next().is_none().then_some(key)
}

#[inline(always)]
fn put_value(out: &mut Vec<u8>, field: &FieldSchema, value: FieldValue<'_>) -> Option<()> {
    match (field.field_type, value) {
        (FieldType::String | FieldType::Bytes, FieldValue::Length(text)) => put_text(out, text),
        (FieldType::Bool, FieldValue::Varint(0)) => out.extend_from_slice(b"false"),
        (FieldType::Bool, FieldValue::Varint(_)) => out.extend_from_slice(b"true"),
        (FieldType::Int32, FieldValue::Varint(number)) => write!(out, "{}", number as i32).ok()?,
        (FieldType::Int64, FieldValue::Varint(number)) => write!(out, "{}", number.cast_signed()).ok()?,
        (FieldType::Message(id), FieldValue::Length(bytes)) => match id.get().leaf {
            Some(leaf) => put_leaf(out, leaf, bytes)?,
            None if field.is_inlined => return put_members(out, id.get(), bytes),
            None => {
                out.push(b'{');
                put_members(out, id.get(), bytes)?;
                close(out, b'}');
                return Some(());
            }
        },
        _ => return None,
    }
    out.push(b',');
    Some(())
}

#[inline(never)]
fn put_leaf(out: &mut Vec<u8>, leaf: Leaf, bytes: &[u8]) -> Option<()> {
    let text = |number| values_of(bytes, number).last().filter(|text| !text.is_empty());
    let integer = |number| last_field(bytes, number).and_then(|field| field.varint()).unwrap_or_default();
    match leaf {
        Leaf::Time => match read_time(bytes).ok()? {
            Some(seconds) => put_text(out, format_rfc3339(seconds)?.as_bytes()),
            None => out.extend_from_slice(b"null"),
        },
        Leaf::Quantity => put_text(out, text(1).unwrap_or(b"0")),
        Leaf::IntOrString if integer(1) == 1 => put_text(out, text(3).unwrap_or_default()),
        Leaf::IntOrString => write!(out, "{}", integer(2) as i32).ok()?,
        Leaf::FieldsV1 => out.extend_from_slice(json_text(&read_fields_v1(bytes)).as_bytes()),
    }
    Some(())
}

#[inline]
fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    if may_need_escapes(text) {
        return put_escaped(out, text);
    }
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
}

#[cold]
fn put_escaped(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(json_text(&repair_text(text).into()).as_bytes());
}

fn may_need_escapes(text: &[u8]) -> bool {
    let needs_care = |byte: &u8| (byte.cast_signed() < 0x20) | (*byte == b'"') | (*byte == b'\\');
    // With a fixed length and no early exit, the compiler checks all bytes at once. The last block overlaps
    // the one before.
    let in_block =
        |block: &[u8; 16]| block.iter().fold(0, |found, byte| found | u8::from(needs_care(byte))) != 0;
    match text.last_chunk() {
        Some(last) => text.as_chunks().0.iter().any(in_block) || in_block(last),
        None => text.iter().any(needs_care),
    }
}

/// Ends an object or a list.
#[inline]
fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.extend_from_slice(&[bracket, b',']);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::complete::complete_pod_json;
    use crate::pod_to_json;
    use crate::testing::{Choices, pod_bytes, scrambled, with_unknown_fields};
    use crate::varint::{put_length_field, put_varint_field};

    fn written(pod: &[u8], field: &FieldSchema) -> Option<Value> {
        let mut text = b"{".to_vec();
        put_pod_member(&mut text, pod, field.number)?;
        text.push(b'}');
        let mut object: Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(json_text(&object).len(), text.len(), "a member occurs twice in {object}");
        Some(object[&*field.name].take())
    }

    fn assert_equals_tree(pod: &[u8]) {
        let mut tree = pod_to_json(pod).unwrap();
        complete_pod_json(tree.as_object_mut().unwrap());
        for field in &schema::pod().fields {
            assert_eq!(written(pod, field).as_ref(), tree.get(&*field.name));
        }
    }

    /// Encodes every field down to this depth with its zero value, as the API server does for many.
    fn zeros(message: &MessageSchema, depth: usize) -> Vec<u8> {
        let mut out = Vec::new();
        for field in message.fields.iter().filter(|_| depth > 0) {
            match field.field_type {
                FieldType::Bool | FieldType::Int32 | FieldType::Int64 => {
                    put_varint_field(&mut out, field.number, 0);
                }
                FieldType::Message(id) => {
                    put_length_field(&mut out, field.number, &zeros(id.get(), depth - 1));
                }
                FieldType::String | FieldType::Bytes => put_length_field(&mut out, field.number, &[]),
            }
        }
        out
    }

    #[test]
    fn members_after_a_field_are_those_of_the_schema() {
        let mut pod = zeros(schema::pod(), 1);
        put_length_field(&mut pod, 900, b"unknown");
        for (number, expected) in
            [(1, r#","spec":{"containers":[]},"status":{}"#), (2, r#","status":{}"#), (900, "")]
        {
            let mut text = Vec::new();
            put_pod_members_after(&mut text, &pod, number).unwrap();
            assert_eq!(str::from_utf8(&text), Ok(expected));
        }
    }

    #[test]
    fn zero_values_and_empty_messages_are_as_in_the_tree() {
        (0..10).for_each(|depth| assert_equals_tree(&zeros(schema::pod(), depth)));
    }

    #[test]
    fn every_byte_of_a_text_is_as_in_the_tree() {
        (0..=u8::MAX).for_each(|byte| assert_equals_tree(&[0x0a, 3, 0x0a, 1, byte]));
        for (length, place) in (1..50).flat_map(|length| (0..length).map(move |place| (length, place))) {
            let text: Vec<_> = (0..length).map(|index| if index == place { b'"' } else { b'a' }).collect();
            assert!(may_need_escapes(&text), "byte {place} of {length}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn text_equals_the_tree_of_values(entropy in vec(any::<u8>(), 0..3000), more in vec(any::<u8>(), 2..500)) {
            let (pod, mut choices) = (pod_bytes(&mut Choices::new(&entropy)), Choices::new(&more));
            assert_equals_tree(&pod);
            assert_equals_tree(&scrambled(&with_unknown_fields(&pod, &mut choices), &mut choices));
            // Damaged bytes give valid JSON or none.
            let mut damaged = pod.to_vec();
            damaged[usize::from(more[0]) * pod.len() / 256] ^= more[1];
            schema::pod().fields.iter().for_each(|field| drop(written(&damaged, field)));
        }
    }
}
