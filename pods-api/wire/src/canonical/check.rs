//! Checks whether a message is in canonical form already, as those of Kubernetes are. Reads each byte once
//! and writes nothing.

use crate::schema::{Cardinality, FieldSchema, FieldType, MessageSchema};
use crate::varint::{Field, FieldValue, Fields, varint_len};

/// Whether the bytes are a valid message that [`super::put_message`] would write unchanged. `is_checked`
/// returns whether the value of a singular field of this message is known to be canonical.
pub(super) fn is_canonical(
    schema: &'static MessageSchema,
    message: &[u8],
    is_checked: &dyn Fn(&Field<'_>) -> bool,
) -> bool {
    let mut last_number = 0;
    let mut last_key = None;
    Fields::new(message).all(|field| {
        let Some(field) = field.ok().filter(|field| field.number >= last_number && is_shortest(field)) else {
            return false;
        };
        let is_first = field.number != last_number;
        last_number = field.number;

        let Some(known) = schema.by_number(field.number) else { return true };
        match known.cardinality {
            Cardinality::Singular => {
                is_first && (is_checked(&field) || is_canonical_value(known, field.value))
            }
            Cardinality::Repeated => is_canonical_value(known, field.value),
            Cardinality::Map => {
                let Some(key) = canonical_key(known, &field) else { return false };
                let is_in_order = is_first || last_key < Some(key);
                last_key = Some(key);
                is_in_order
            }
        }
    })
}

/// Whether the tag and the number after it have no needless bytes.
fn is_shortest(field: &Field<'_>) -> bool {
    let value_len = match field.value {
        FieldValue::Varint(value) => varint_len(value),
        FieldValue::Length(bytes) => varint_len(bytes.len() as u64) + bytes.len(),
        FieldValue::Fixed64(bytes) => bytes.len(),
        FieldValue::Fixed32(bytes) => bytes.len(),
    };
    field.raw.len() == varint_len(u64::from(field.number) << 3) + value_len
}

fn is_canonical_value(schema: &FieldSchema, value: FieldValue<'_>) -> bool {
    match (schema.field_type, value) {
        (FieldType::String, FieldValue::Length(text)) => is_text(text),
        (FieldType::Message(id), FieldValue::Length(message)) => is_canonical(id.get(), message, &|_| false),
        (FieldType::Bool, FieldValue::Varint(value)) => value <= 1,
        (FieldType::Int32, FieldValue::Varint(value)) => i32::try_from(value.cast_signed()).is_ok(),
        (FieldType::Bytes, FieldValue::Length(_)) | (FieldType::Int64, FieldValue::Varint(_)) => true,
        _ => false,
    }
}

/// Returns the key of a map entry that has one key, then one value, and nothing else.
fn canonical_key<'a>(schema: &FieldSchema, entry: &Field<'a>) -> Option<&'a [u8]> {
    let mut parts = Fields::new(entry.bytes()?);
    let mut next = |number| parts.next()?.ok().filter(|part| part.number == number && is_shortest(part));
    let key = next(1)?.bytes()?;
    let value = next(2)?;
    (is_text(key) && is_canonical_value(schema, value.value) && parts.next().is_none()).then_some(key)
}

fn is_text(bytes: &[u8]) -> bool {
    // The first check is much faster for short texts.
    bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()
}
