//! Finds the fields of a later Kubernetes, and keeps them in a status that was decoded, changed and encoded
//! again.

use super::number;
use super::schema::{self, Cardinality, FieldSchema, MessageSchema};
use super::varint::{Field, put_length_field, text_of, valid_fields, values_of};

/// Calls `found` with the message and the number of each field of an encoded Pod that the schema lacks.
///
/// `old` is the state before, or empty. A change of labels must stay cheap, so this skips a spec or a status
/// that `old` has, too, and searches the metadata only of a new pod.
pub fn for_each_future_field(pod: &[u8], old: &[u8], found: &mut dyn FnMut(&'static str, u32)) {
    let mut old = valid_fields(old);
    let is_new = |part: &Field<'_>| {
        old.next().is_none_or(|old| part.number != number::POD_METADATA && old.raw != part.raw)
    };
    for part in valid_fields(pod).filter(is_new) {
        search(schema::pod(), part.raw, found);
    }
}

fn search(schema: &'static MessageSchema, message: &[u8], found: &mut dyn FnMut(&'static str, u32)) {
    for field in valid_fields(message) {
        let Some(known) = schema.by_number(field.number) else {
            found(&schema.name, field.number);
            continue;
        };
        // No map of a Pod has messages with fields as its values.
        if let Some((inner, value)) =
            known.message().filter(|_| known.cardinality != Cardinality::Map).zip(field.bytes())
        {
            search(inner, value, found);
        }
    }
}

/// Returns an encoded PodStatus with those fields of `original` that the schema lacks, at every depth.
pub fn with_future_fields(status: &[u8], original: &[u8]) -> Vec<u8> {
    let schema = schema::pod().by_number(number::POD_STATUS).and_then(FieldSchema::message);
    merge(schema.expect("a pod has a status"), status, original)
}

fn merge(schema: &MessageSchema, message: &[u8], original: &[u8]) -> Vec<u8> {
    let mut merged = Vec::with_capacity(original.len());
    let mut future =
        valid_fields(original).filter(|field| schema.by_number(field.number).is_none()).peekable();
    for field in valid_fields(message) {
        while let Some(earlier) = future.next_if(|future| future.number < field.number) {
            merged.extend(earlier.raw);
        }
        let inner = schema.by_number(field.number).zip(field.bytes()).and_then(|(known, value)| {
            // The first field of an element is its name or its type.
            let is_same = |other: &&[u8]| {
                known.cardinality == Cardinality::Singular || text_of(other, 1) == text_of(value, 1)
            };
            let inner = known.message().filter(|_| known.cardinality != Cardinality::Map)?;
            Some(merge(inner, value, values_of(original, field.number).find(is_same)?))
        });
        match inner {
            Some(value) => put_length_field(&mut merged, field.number, &value),
            None => merged.extend(field.raw),
        }
    }
    merged.extend(future.flat_map(|field| field.raw));
    merged
}
