//! Converts an encoded Namespace to the JSON of the Kubernetes API, with all fields that its schema has.

use super::canonical::rewrite;
use super::json_times::{OmittedFields, copy_message};
use super::json_write::{put_canonical_member, put_members_after};
use super::schema::{self, FieldSchema};
use super::varint::{DecodeError, values_of};

/// The JSON of a namespace, in two parts.
pub struct NamespaceJson {
    /// The value of the member `metadata`.
    pub metadata: String,
    /// The other members, each after a comma, and the closing brace.
    pub rest: String,
}

/// Returns the encoded ObjectMeta. Checks nothing.
pub fn metadata(namespace: &[u8]) -> &[u8] {
    values_of(namespace, metadata_field().number).last().unwrap_or_default()
}

/// Returns `None` if the bytes are malformed, or contain a time that RFC 3339 cannot express.
pub fn to_json(namespace: &[u8]) -> Option<NamespaceJson> {
    canonical_to_json(namespace).or_else(|| canonical_to_json(&rewrite(schema::namespace(), namespace).ok()?))
}

/// Removes the times that RFC 3339 cannot express, and adds their fields to `omitted`.
///
/// # Errors
/// The bytes are not valid protobuf.
pub fn without_invalid_times(namespace: &[u8], omitted: &mut OmittedFields) -> Result<Vec<u8>, DecodeError> {
    let mut out = Vec::with_capacity(namespace.len());
    copy_message(&mut out, schema::namespace(), namespace, "", omitted)?;
    Ok(out)
}

/// Like [`to_json`], but also returns `None` if the fields are not in canonical order.
fn canonical_to_json(namespace: &[u8]) -> Option<NamespaceJson> {
    let field = metadata_field();
    let mut metadata = Vec::with_capacity(2 * namespace.len());
    put_canonical_member(&mut metadata, namespace, field)?;
    metadata.drain(..field.json_prefix.len());

    let mut rest = Vec::new();
    put_members_after(&mut rest, schema::namespace(), namespace, field.number)?;
    rest.push(b'}');
    Some(NamespaceJson { metadata: String::from_utf8(metadata).ok()?, rest: String::from_utf8(rest).ok()? })
}

fn metadata_field() -> &'static FieldSchema {
    schema::namespace().by_proto_name("metadata").expect("each object of Kubernetes has metadata")
}
