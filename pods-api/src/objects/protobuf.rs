//! Reads a namespace from protobuf. No I/O.
//!
//! Each node lists all namespaces, and the API server needs twice the time to write them in JSON.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::object::ClusterObject;
use crate::wire::number::{
    CONDITION_MESSAGE, CONDITION_REASON, CONDITION_STATUS, CONDITION_TYPE, META_RESOURCE_VERSION,
    POD_METADATA, POD_SPEC, POD_STATUS, STATUS_CONDITIONS, STATUS_PHASE,
};
use crate::wire::varint::{last_field, text_of, values_of};
use crate::wire::{PodView, format_rfc3339, json_text, put_pod_member, read_time};

// The other fields have the same numbers as in a pod.
const SPEC_FINALIZERS: u32 = 1;
const CONDITION_LAST_TRANSITION_TIME: u32 = 4;

/// Returns the object that the API server's JSON gives. `None` if it is invalid.
pub(super) fn read_namespace(namespace: &[u8]) -> Option<ClusterObject> {
    let only_metadata = last_field(namespace, POD_METADATA)?.raw;
    let view = PodView::parse(only_metadata).ok()?;
    let version = text_of(view.metadata, META_RESOURCE_VERSION).parse().ok()?;
    let labels: BTreeMap<&str, &str> = view.labels.iter().map(|(key, value)| (&**key, &**value)).collect();
    let mut member = Vec::with_capacity(2 * only_metadata.len());
    put_pod_member(&mut member, only_metadata, POD_METADATA)?;
    let metadata = str::from_utf8(&member).ok()?.strip_prefix(r#""metadata":"#)?;

    let spec = json_text(&spec(last_value(namespace, POD_SPEC)));
    let status = json_text(&status(last_value(namespace, POD_STATUS))?);
    let rest = format!(r#","spec":{spec},"status":{status}}}"#);
    ClusterObject::new(&view.name, version, &labels, metadata, &rest)
}

fn spec(spec: &[u8]) -> Value {
    let finalizers: Vec<_> = values_of(spec, SPEC_FINALIZERS).map(String::from_utf8_lossy).collect();
    if finalizers.is_empty() { json!({}) } else { json!({"finalizers": finalizers}) }
}

fn status(status: &[u8]) -> Option<Value> {
    let mut members = Map::new();
    insert_unless_empty(&mut members, "phase", text_of(status, STATUS_PHASE));
    let conditions: Vec<_> = values_of(status, STATUS_CONDITIONS).map(condition).collect::<Option<_>>()?;
    if !conditions.is_empty() {
        members.insert("conditions".to_owned(), conditions.into());
    }
    Some(members.into())
}

fn condition(condition: &[u8]) -> Option<Value> {
    let seconds = read_time(last_value(condition, CONDITION_LAST_TRANSITION_TIME)).ok()?;
    let mut members = Map::new();
    members.insert("type".to_owned(), text_of(condition, CONDITION_TYPE).into());
    members.insert("status".to_owned(), text_of(condition, CONDITION_STATUS).into());
    members.insert("lastTransitionTime".to_owned(), seconds.and_then(format_rfc3339).into());
    insert_unless_empty(&mut members, "reason", text_of(condition, CONDITION_REASON));
    insert_unless_empty(&mut members, "message", text_of(condition, CONDITION_MESSAGE));
    Some(members.into())
}

fn insert_unless_empty(members: &mut Map<String, Value>, name: &str, text: &str) {
    if !text.is_empty() {
        members.insert(name.to_owned(), text.into());
    }
}

fn last_value(message: &[u8], number: u32) -> &[u8] {
    values_of(message, number).last().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    // An API server of 1.37 has sent each namespace in both encodings.
    const PLAIN: (&[u8], &str) = (include_bytes!("protobuf/plain.pb"), include_str!("protobuf/plain.json"));
    const TERMINATING: (&[u8], &str) =
        (include_bytes!("protobuf/terminating.pb"), include_str!("protobuf/terminating.json"));

    /// All that the cache keeps of an object, apart from the order of members.
    fn content(object: &ClusterObject) -> Value {
        let mut content = serde_json::to_value(object).unwrap();
        content["metadata"] = serde_json::from_str(&object.metadata).unwrap();
        content
    }

    #[test]
    fn both_encodings_give_the_same_object() {
        for (protobuf, json) in [PLAIN, TERMINATING] {
            let expected = ClusterObject::read(serde_json::from_str(json).unwrap()).unwrap();
            let object = read_namespace(protobuf).unwrap();
            assert_eq!(content(&object), content(&expected));
            assert_eq!(object.memory_bytes(), expected.memory_bytes());
        }
    }

    #[test]
    fn damaged_bytes_give_valid_json_or_no_object() {
        let (protobuf, _) = TERMINATING;
        assert!(read_namespace(&[]).is_none());
        for (place, bits) in (0..protobuf.len()).flat_map(|place| [(place, 0x01), (place, 0x88)]) {
            let mut damaged = protobuf.to_vec();
            damaged[place] ^= bits;
            let Some(object) = read_namespace(&damaged) else { continue };
            let text = format!(r#"{{"metadata":{}{}"#, object.metadata, object.rest);
            assert!(serde_json::from_str::<Value>(&text).is_ok(), "{text}");
        }
    }
}
