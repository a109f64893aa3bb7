//! Removes `metadata.managedFields` from the JSON text of an object, without decoding them.
//!
//! Whoever may write an object chooses its managed fields. The API server stores them also if they nest
//! deeper than a decoder allows, or have a time that is not RFC 3339.

use std::collections::BTreeMap;

use serde_json::value::{RawValue, to_raw_value};

/// The members of a JSON object, whose values are not decoded.
type RawMembers<'a> = BTreeMap<String, &'a RawValue>;

/// Returns the text of an object without its managed fields. The order of members can change.
///
/// # Errors
/// The text or its `metadata` is not a JSON object.
pub fn without_managed_fields(object: &str) -> serde_json::Result<String> {
    let members: RawMembers<'_> = serde_json::from_str(object)?;
    let Some(metadata) = members.get("metadata") else { return Ok(object.to_owned()) };
    let mut metadata: RawMembers<'_> = serde_json::from_str(metadata.get())?;
    metadata.remove("managedFields");

    let metadata = to_raw_value(&metadata)?;
    let mut members = members;
    members.insert("metadata".to_owned(), &metadata);
    serde_json::to_string(&members)
}
