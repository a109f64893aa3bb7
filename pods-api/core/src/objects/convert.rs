//! Converts the Node or a namespace of the API server to the form of the cache. No I/O.
//!
//! Whoever may patch one namespace decides what it contains, and all nodes read it. So a field that cannot be
//! converted is left out, or else its object, and the list or the watch goes on.

use std::sync::Arc;

use pods_api_wire::number::META_NAME;
use pods_api_wire::varint::text_of;
use pods_api_wire::{OmittedFields, namespace, repair_text, without_managed_fields};
use serde::Deserialize;

use super::cached::ObjectsByName;
use super::object::ClusterObject;
use super::protobuf::read_namespace;
use crate::apiserver::{MalformedResponse, MediaType};

/// How much of a name is logged. A valid one has at most 253 characters.
const MAX_NAME_CHARS: usize = 253;

/// Returns `None` for an object that is left out.
pub(super) fn convert(
    media_type: MediaType,
    object: &[u8],
    known: &ObjectsByName,
) -> Option<Arc<ClusterObject>> {
    let converted = match media_type {
        MediaType::Json => read_json(object),
        MediaType::Protobuf => read_namespace(object).or_else(|| read_namespace_leniently(object)),
    };
    if converted.is_none() {
        tracing::warn!(name = name_of(media_type, object), "left out an invalid namespace or Node");
    }
    Some(share(converted?, known))
}

/// Reads an object from JSON. Shares it if it is `known` and unchanged.
pub fn decode(text: &[u8], known: &ObjectsByName) -> Result<Arc<ClusterObject>, MalformedResponse> {
    let object = read_json(text).ok_or_else(|| MalformedResponse::new("an invalid object"))?;
    Ok(share(object, known))
}

/// A list needs little more memory if its unchanged objects are those of the cache.
fn share(new: ClusterObject, known: &ObjectsByName) -> Arc<ClusterObject> {
    match known.get(&new.name) {
        Some(same) if **same == new => same.clone(),
        _ => Arc::new(new),
    }
}

fn read_json(text: &[u8]) -> Option<ClusterObject> {
    if let Ok(members) = serde_json::from_slice(text) {
        return ClusterObject::read(members);
    }
    // The managed fields have JSON as their author wrote it, which can nest to any depth.
    let text = without_managed_fields(&repair_text(text)).ok()?;
    let object = ClusterObject::read(serde_json::from_str(&text).ok()?)?;
    tracing::warn!(name = &*object.name, "left out the managed fields of a namespace or Node");
    Some(object)
}

/// Reads a namespace without the times that JSON cannot express.
fn read_namespace_leniently(encoded: &[u8]) -> Option<ClusterObject> {
    let mut omitted = OmittedFields::default();
    let repaired = namespace::without_invalid_times(encoded, &mut omitted).ok()?;
    let object = read_namespace(&repaired)?;
    tracing::warn!(name = &*object.name, fields = %omitted, "left out fields of a namespace whose times are not RFC 3339");
    Some(object)
}

/// Returns as much of the name of an invalid object as can be read.
fn name_of(media_type: MediaType, object: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Named {
        metadata: Name,
    }
    #[derive(Deserialize)]
    struct Name {
        name: String,
    }

    let name = match media_type {
        MediaType::Json => {
            serde_json::from_slice::<Named>(object).map(|it| it.metadata.name).unwrap_or_default()
        }
        MediaType::Protobuf => text_of(namespace::metadata(object), META_NAME).to_owned(),
    };
    name.chars().take(MAX_NAME_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use pods_api_proto::k8s::io::api::core::v1::{Namespace, NamespaceCondition, NamespaceStatus};
    use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta, Time};
    use prost::Message as _;

    use super::*;

    #[test]
    fn time_after_the_year_9999_is_left_out() {
        let time = Time { seconds: Some(253_402_304_399), nanos: None };
        let condition = NamespaceCondition { last_transition_time: Some(time), ..Default::default() };
        let status = NamespaceStatus { conditions: vec![condition], ..Default::default() };
        let entry =
            ManagedFieldsEntry { manager: Some("kubectl".into()), time: Some(time), ..Default::default() };
        let metadata = ObjectMeta {
            name: Some("odd".into()),
            resource_version: Some("7".into()),
            labels: [("team".into(), "red".into())].into(),
            managed_fields: vec![entry],
            ..ObjectMeta::default()
        };
        let encoded =
            Namespace { metadata: Some(metadata), spec: None, status: Some(status) }.encode_to_vec();
        let object = convert(MediaType::Protobuf, &encoded, &ObjectsByName::new()).unwrap();
        assert_eq!(object.to_message().labels["team"], "red");
        assert!(
            object.metadata.contains(r#""managedFields":[{"manager":"kubectl"}]"#),
            "{}",
            object.metadata
        );
        assert_eq!(
            &*object.rest,
            r#","spec":{},"status":{"conditions":[{"type":"","status":"","lastTransitionTime":null}]}}"#
        );
    }

    #[test]
    fn managed_fields_that_nest_too_deeply_are_left_out() {
        let fields = format!("{}1{}", r#"{"a":"#.repeat(200), "}".repeat(200));
        let text = format!(
            r#"{{"metadata":{{"name":"odd","resourceVersion":"7","labels":{{"team":"red"}},"managedFields":[{{"fieldsV1":{fields}}}]}}}}"#
        );
        let object = convert(MediaType::Json, text.as_bytes(), &ObjectsByName::new()).unwrap();
        assert_eq!(object.to_message().labels["team"], "red");
        assert!(!object.metadata.contains("managedFields"));
    }
}
