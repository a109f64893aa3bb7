//! Removes the times from a pod or a namespace that have no form in JSON.
//!
//! RFC 3339 has only years with four digits. But the API server stores any time: for example,
//! `9999-12-31T23:59:59-01:00` is valid, and is in the year 10000 in UTC. A strict client rejects a whole list
//! for one such time.

use std::collections::BTreeSet;
use std::fmt;

use super::schema::{self, Cardinality, FieldSchema, Leaf, MessageSchema};
use super::time::{format_rfc3339, parse_rfc3339};
use super::tree::{TreeNode, Value};
use super::varint::{DecodeError, Fields, put_nested};
use super::view::read_time;

/// The paths of the fields that a conversion has left out, such as `status.conditions.lastProbeTime`. They
/// have no indexes, so the schema bounds their number.
#[derive(Debug, Default)]
pub struct OmittedFields(BTreeSet<String>);

impl OmittedFields {
    pub fn insert(&mut self, path: &str) {
        self.0.insert(path.to_owned());
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for OmittedFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths: Vec<_> = self.0.iter().map(String::as_str).collect();
        f.write_str(&paths.join(", "))
    }
}

/// Returns an encoded Pod without the times that RFC 3339 cannot express, and adds their fields to `omitted`.
///
/// # Errors
/// The bytes are not valid protobuf.
pub fn without_invalid_times(pod: &[u8], omitted: &mut OmittedFields) -> Result<Vec<u8>, DecodeError> {
    let mut out = Vec::with_capacity(pod.len());
    copy_message(&mut out, schema::pod(), pod, "", omitted)?;
    Ok(out)
}

/// Removes the times that are not RFC 3339 from the JSON of a Pod, and adds their fields to `omitted`.
pub fn remove_invalid_times(pod: &mut TreeNode, omitted: &mut OmittedFields) {
    clean_object(schema::pod(), pod, "", omitted);
}

/// Like [`without_invalid_times`], for any message. `parent` is its path.
pub(super) fn copy_message(
    out: &mut Vec<u8>,
    message: &MessageSchema,
    bytes: &[u8],
    parent: &str,
    omitted: &mut OmittedFields,
) -> Result<(), DecodeError> {
    for wire in Fields::new(bytes) {
        let wire = wire?;
        let known = message.by_number(wire.number).and_then(|field| Some((field, message_of(field)?)));
        let (Some((field, inner)), Some(content)) = (known, wire.bytes()) else {
            out.extend_from_slice(wire.raw);
            continue;
        };

        let path = path_of(parent, field);
        let is_invalid_time = inner.leaf == Some(Leaf::Time)
            && read_time(content)?.is_some_and(|seconds| format_rfc3339(seconds).is_none());
        if is_invalid_time {
            omitted.insert(&path);
        } else {
            put_nested(out, wire.number, |out| copy_message(out, inner, content, &path, omitted))?;
        }
    }
    Ok(())
}

fn clean_object(message: &MessageSchema, object: &mut TreeNode, parent: &str, omitted: &mut OmittedFields) {
    for field in &message.fields {
        let Some(inner) = message_of(field) else { continue };
        let path = path_of(parent, field);
        if field.is_inlined {
            clean_object(inner, object, &path, omitted);
            continue;
        }

        let Some(member) = object.get_mut(&field.name) else { continue };
        match (inner.leaf, &mut member.value) {
            (Some(Leaf::Time), Value::String(text)) if parse_rfc3339(text).is_none() => {
                member.value = Value::Null;
                omitted.insert(&path);
            }
            (Some(_), _) => {}
            (None, Value::Array(items)) => {
                for item in items {
                    clean_object(inner, item, &path, omitted);
                }
            }
            (None, _) => clean_object(inner, member, &path, omitted),
        }
    }
}

/// The schema of a field's values, if they are messages. No map of a Pod contains a time.
fn message_of(field: &FieldSchema) -> Option<&'static MessageSchema> {
    field.message().filter(|_| field.cardinality != Cardinality::Map)
}

fn path_of(parent: &str, field: &FieldSchema) -> String {
    if field.is_inlined {
        parent.to_owned()
    } else if parent.is_empty() {
        field.name.to_string()
    } else {
        format!("{parent}.{}", field.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{encode_pod, parse_json};

    const PATHS: &str = "metadata.deletionTimestamp, status.conditions.lastProbeTime, status.containerStatuses.state.running.startedAt";

    fn pod_with(time: Option<&str>) -> TreeNode {
        let pod = json!({
            "metadata": {"name": "a", "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": time,
                "annotations": {"deletionTimestamp": "10000-01-01T00:00:00Z"}},
            "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}]},
            "status": {
                "conditions": [{"type": "A", "lastProbeTime": "9999-12-31T23:59:59Z"}, {"type": "B", "lastProbeTime": time}],
                "containerStatuses": [{"name": "c", "state": {"running": {"startedAt": time}}}],
            },
        });
        parse_json(pod.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn encoded_pod_loses_only_the_times_outside_of_the_years_0_to_9999() {
        for time in ["9999-12-31T23:59:59-01:00", "0000-01-01T00:00:00+01:00"] {
            let mut omitted = OmittedFields::default();
            let pod = without_invalid_times(&encode_pod(&pod_with(Some(time))).unwrap(), &mut omitted);
            assert_eq!(pod.unwrap(), encode_pod(&pod_with(None)).unwrap());
            assert_eq!(omitted.to_string(), PATHS);
        }
    }

    #[test]
    fn json_loses_only_the_times_that_are_not_rfc_3339() {
        for time in ["10000-01-01T00:59:59Z", "-0001-12-31T23:00:00Z"] {
            let mut omitted = OmittedFields::default();
            let mut pod = pod_with(Some(time));
            remove_invalid_times(&mut pod, &mut omitted);
            assert_eq!(encode_pod(&pod), encode_pod(&pod_with(None)));
            assert_eq!(omitted.to_string(), PATHS);
        }
    }
}
