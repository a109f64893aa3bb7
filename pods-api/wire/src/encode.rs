//! Encodes a JSON object as a Pod.
//!
//! The output is canonical: fields in the order of their numbers, map entries in the order of their keys, and
//! no zero values where they mean the same as a missing field. So equal pods are equal bytes.
//!
//! The encoder accepts what the API server accepts. It ignores unknown names, and `null` is a missing field.
//! It does not convert strings to numbers or numbers to strings.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::quantity::Quantity;
use super::schema::{self, Cardinality, FieldSchema, FieldType, Leaf, MessageSchema};
use super::time::parse_rfc3339;
use super::tree::{ObjectMember, TreeNode, Value};
use super::varint::{put_int_field, put_length_field, put_nested, put_nested_unless_empty, put_varint_field};

/// Characters of a key that an error message shows.
pub(super) const SHOWN_CHARS: usize = 40;

/// A value that does not fit its field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct FieldError {
    /// The path of the field, such as `spec.containers[0].ports[1].containerPort`. Map keys are in brackets.
    pub path: String,
    /// The line in the source text, from 1; 0 for a value that is not from a text.
    pub line: u32,
    /// What is wrong: lower case, without a full stop. Shows the type of the value but never the value: that
    /// can be a secret, and messages appear in the log and on the admin listener.
    pub message: String,
}

impl FieldError {
    /// An error with an empty path. Each caller up to [`encode_pod`] adds its part with
    /// [`FieldError::within`].
    pub(super) fn new(node: &TreeNode, message: String) -> Self {
        Self { path: String::new(), line: node.line, message }
    }

    pub(super) fn within(mut self, segment: &PathSegment<'_>) -> Self {
        let mut path = match segment {
            PathSegment::Field(name) => (*name).to_owned(),
            PathSegment::Index(index) => format!("[{index}]"),
            PathSegment::Key(key) => format!("[{}]", clip(key, SHOWN_CHARS)),
        };
        if !self.path.is_empty() && !self.path.starts_with('[') {
            path.push('.');
        }
        self.path.insert_str(0, &path);
        self
    }
}

/// One segment of the path of a field in a JSON object.
#[derive(Debug, Clone, Copy)]
pub enum PathSegment<'a> {
    Field(&'a str),
    Index(usize),
    /// The key of a map entry.
    Key(&'a str),
}

/// Encodes a Pod. Ignores `apiVersion` and `kind`, which are not part of the protobuf message.
///
/// # Errors
/// A value has the wrong type for its field, or is out of range. Reports the first one in the order of field
/// numbers.
pub fn encode_pod(pod: &TreeNode) -> Result<Bytes, FieldError> {
    let mut out = Vec::with_capacity(4096);
    put_object(&mut out, schema::pod(), pod).map_err(|mut error| {
        if error.path.is_empty() {
            "pod".clone_into(&mut error.path);
        }
        error
    })?;
    Ok(out.into())
}

/// Writes the fields of a message. `node` is a JSON object. If it has several members with the same name, the
/// last one counts.
fn put_object(out: &mut Vec<u8>, message: &'static MessageSchema, node: &TreeNode) -> Result<(), FieldError> {
    // Report a value that is no object, whatever the fields are.
    members(node)?;
    for field in &message.fields {
        if let Some(inlined) = field.message().filter(|_| field.is_inlined) {
            // Its fields are members of the same object. Omit an empty message, which looks like a missing
            // one in JSON.
            put_nested_unless_empty(out, field.number, |out| put_object(out, inlined, node))?;
        } else if let Some(value) = node.get(&field.name) {
            put_field(out, field, value).map_err(|error| error.within(&PathSegment::Field(&field.name)))?;
        }
    }
    Ok(())
}

fn put_field(out: &mut Vec<u8>, field: &FieldSchema, node: &TreeNode) -> Result<(), FieldError> {
    match field.cardinality {
        Cardinality::Singular => put_value(out, field.number, field.field_type, node, field.keeps_zero),
        Cardinality::Repeated => {
            let Value::Array(items) = &node.value else { return Err(mismatch(node, "a list")) };
            for (index, item) in items.iter().enumerate() {
                put_value(out, field.number, field.field_type, item, true)
                    .map_err(|error| error.within(&PathSegment::Index(index)))?;
            }
            Ok(())
        }
        Cardinality::Map => put_map(out, field, node),
    }
}

fn put_map(out: &mut Vec<u8>, field: &FieldSchema, node: &TreeNode) -> Result<(), FieldError> {
    // Of several entries with the same key, the last one counts.
    let entries: BTreeMap<_, _> = members(node)?.iter().map(|entry| (&*entry.key, &entry.value)).collect();
    for (key, value) in entries {
        put_nested(out, field.number, |out| {
            put_length_field(out, 1, key.as_bytes());
            put_value(out, 2, field.field_type, value, true)
        })
        .map_err(|error| error.within(&PathSegment::Key(key)))?;
    }
    Ok(())
}

/// Writes one value. `null` is the zero value here: [`put_object`] has skipped fields that are `null`, so
/// this is an element of a list or the value of a map entry, which cannot be missing.
fn put_value(
    out: &mut Vec<u8>,
    number: u32,
    field_type: FieldType,
    node: &TreeNode,
    keeps_zero: bool,
) -> Result<(), FieldError> {
    match field_type {
        FieldType::Bool => {
            let value = match node.value {
                Value::Bool(value) => value,
                Value::Null => false,
                _ => return Err(mismatch(node, "true or false")),
            };
            if value || keeps_zero {
                put_varint_field(out, number, value.into());
            }
        }
        FieldType::Int32 | FieldType::Int64 => {
            let value = integer(node, field_type == FieldType::Int32)?;
            if value != 0 || keeps_zero {
                put_int_field(out, number, value);
            }
        }
        FieldType::String => {
            let value = match &node.value {
                Value::String(value) => &**value,
                Value::Null => "",
                Value::Number(_) | Value::Bool(_) => {
                    return Err(mismatch(node, "a string (put it in quotes)"));
                }
                _ => return Err(mismatch(node, "a string")),
            };
            if !value.is_empty() || keeps_zero {
                put_length_field(out, number, value.as_bytes());
            }
        }
        FieldType::Bytes => unreachable!("bytes occur only inside leaves"),
        FieldType::Message(id) => {
            let message = id.get();
            return match message.leaf {
                Some(leaf) => put_leaf(out, number, leaf, node),
                None => put_nested(out, number, |out| put_object(out, message, node)),
            };
        }
    }
    Ok(())
}

fn put_leaf(out: &mut Vec<u8>, number: u32, leaf: Leaf, node: &TreeNode) -> Result<(), FieldError> {
    match leaf {
        Leaf::Time => put_time(out, number, node),
        Leaf::Quantity => {
            let quantity = match &node.value {
                Value::Null => "0".to_owned(),
                Value::String(text) | Value::Number(text) => Quantity::parse(text)
                    .map_err(|error| FieldError::new(node, format!("{error}; found {}", describe(node))))?
                    .to_string(),
                _ => return Err(mismatch(node, "a quantity")),
            };
            put_nested(out, number, |out| {
                put_length_field(out, 1, quantity.as_bytes());
                Ok(())
            })
        }
        Leaf::IntOrString => put_nested(out, number, |out| {
            match &node.value {
                Value::String(text) => {
                    put_varint_field(out, 1, 1);
                    put_length_field(out, 3, text.as_bytes());
                }
                Value::Number(_) | Value::Null => {
                    put_varint_field(out, 1, 0);
                    put_int_field(out, 2, integer(node, true)?);
                }
                _ => return Err(mismatch(node, "an integer or a string")),
            }
            Ok(())
        }),
        Leaf::FieldsV1 => put_nested(out, number, |out| {
            put_length_field(out, 1, node.to_string().as_bytes());
            Ok(())
        }),
    }
}

/// Writes a time. Omits the zero time, which means that the field is not set.
fn put_time(out: &mut Vec<u8>, number: u32, node: &TreeNode) -> Result<(), FieldError> {
    let text = match &node.value {
        Value::String(text) => text,
        Value::Null => return Ok(()),
        _ => return Err(mismatch(node, "a time such as \"2026-01-31T12:00:00Z\"")),
    };
    let time = parse_rfc3339(text).ok_or_else(|| mismatch(node, "a time such as 2026-01-31T12:00:00Z"))?;
    let Some(seconds) = time else { return Ok(()) };
    put_nested(out, number, |out| {
        put_int_field(out, 1, seconds);
        Ok(())
    })
}

fn members(node: &TreeNode) -> Result<&[ObjectMember], FieldError> {
    match &node.value {
        Value::Object(members) => Ok(members),
        Value::Null => Ok(&[]),
        _ => Err(mismatch(node, "an object")),
    }
}

fn integer(node: &TreeNode, is_32_bit: bool) -> Result<i64, FieldError> {
    let text = match &node.value {
        Value::Number(text) => text,
        Value::Null => return Ok(0),
        Value::String(_) => return Err(mismatch(node, "an integer (without quotes)")),
        _ => return Err(mismatch(node, "an integer")),
    };
    // The API server rejects `1.0` and `1e3`, too, although their values are integers.
    if text.contains(['.', 'e', 'E']) {
        return Err(mismatch(node, "an integer"));
    }
    let (low, high) = if is_32_bit { (i32::MIN.into(), i32::MAX.into()) } else { (i64::MIN, i64::MAX) };
    text.parse()
        .ok()
        .filter(|value| (low..=high).contains(value))
        .ok_or_else(|| FieldError::new(node, format!("must be between {low} and {high}")))
}

fn mismatch(node: &TreeNode, expected: &str) -> FieldError {
    FieldError::new(node, format!("expected {expected}, found {}", describe(node)))
}

fn describe(node: &TreeNode) -> &'static str {
    match &node.value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Cuts a text to `max_chars` characters and marks the cut.
pub(super) fn clip(text: &str, max_chars: usize) -> String {
    let mut clipped: String = text.chars().take(max_chars).collect();
    if clipped.len() < text.len() {
        clipped.push('…');
    }
    clipped
}

#[cfg(test)]
mod tests;
