//! Converts encoded pods to JSON, as `kubectl get -o json` shows them.
//!
//! Fields are in the order of their numbers, which puts names first. Zero values are omitted where they mean
//! the same as a missing field: the API server encodes them, this server does not, and the JSON must be the
//! same. Fields that are not in the schema are omitted, too, because they have no name. So are times
//! that RFC 3339 cannot express.

use bytes::Bytes;
use serde_json::{Map, Value};

use super::canonical::canonical_pod;
use super::schema::{self, Cardinality, FieldSchema, FieldType, Leaf, MessageSchema};
use super::time::format_rfc3339;
use super::varint::{DecodeError, Field, last_field, valid_fields};
use super::view::read_time;

/// Converts an encoded Pod to a JSON object. `apiVersion` and `kind` are first. The Pod need not be
/// canonical.
///
/// # Errors
/// The bytes are not an encoded Pod.
pub fn pod_to_json(pod: &[u8]) -> Result<Value, DecodeError> {
    // The functions below rely on this: nothing is malformed, each singular field occurs once, and no numbers
    // are packed.
    let pod = canonical_pod(&Bytes::copy_from_slice(pod))?;
    let mut object = Map::new();
    object.insert("apiVersion".to_owned(), "v1".into());
    object.insert("kind".to_owned(), "Pod".into());
    read_message(&mut object, schema::pod(), &pod)?;
    Ok(Value::Object(object))
}

fn read_message(
    object: &mut Map<String, Value>,
    message: &MessageSchema,
    bytes: &[u8],
) -> Result<(), DecodeError> {
    for wire in valid_fields(bytes) {
        let Some(field) = message.by_number(wire.number) else { continue };
        match (field.cardinality, field.message()) {
            (Cardinality::Singular, Some(inlined)) if field.is_inlined => {
                read_message(object, inlined, wire.bytes().unwrap_or_default())?;
            }
            (Cardinality::Singular, _) => {
                if let Some(value) = read_value(field, &wire)?
                    && (field.keeps_zero || field.message().is_some() || !is_zero(&value))
                {
                    object.insert(field.name.to_string(), value);
                }
            }
            (Cardinality::Repeated, _) => {
                let list = object.entry(&*field.name).or_insert_with(|| Value::Array(Vec::new()));
                if let Some(value) = read_value(field, &wire)?
                    && let Value::Array(items) = list
                {
                    items.push(value);
                }
            }
            (Cardinality::Map, _) => {
                let (key, value) = read_entry(field, wire.bytes().unwrap_or_default())?;
                let map = object.entry(&*field.name).or_insert_with(|| Value::Object(Map::new()));
                if let Value::Object(map) = map {
                    map.insert(key, value);
                }
            }
        }
    }
    Ok(())
}

fn read_entry(field: &FieldSchema, entry: &[u8]) -> Result<(String, Value), DecodeError> {
    let mut key = String::new();
    let mut value = Value::Null;
    for part in valid_fields(entry) {
        match part.number {
            1 => key = text(&part),
            2 => value = read_value(field, &part)?.unwrap_or_default(),
            _ => {}
        }
    }
    Ok((key, value))
}

/// Converts the value of one field. Returns `None` for a time that is not set or out of range.
/// [`canonical_pod`] has checked the wire type.
fn read_value(field: &FieldSchema, wire: &Field<'_>) -> Result<Option<Value>, DecodeError> {
    let number = wire.varint().unwrap_or_default();
    Ok(Some(match field.field_type {
        FieldType::Bool => (number != 0).into(),
        FieldType::Int32 | FieldType::Int64 => number.cast_signed().into(),
        FieldType::String | FieldType::Bytes => text(wire).into(),
        FieldType::Message(id) => {
            let message = id.get();
            let bytes = wire.bytes().unwrap_or_default();
            match message.leaf {
                // Nanoseconds are ignored, as in Kubernetes.
                Some(Leaf::Time) => return Ok(read_time(bytes)?.and_then(format_rfc3339).map(Value::from)),
                Some(Leaf::Quantity) => read_quantity(bytes),
                Some(Leaf::IntOrString) => read_int_or_string(bytes),
                Some(Leaf::FieldsV1) => read_fields_v1(bytes),
                None => {
                    let mut object = Map::new();
                    read_message(&mut object, message, bytes)?;
                    Value::Object(object)
                }
            }
        }
    }))
}

/// Whether a scalar is its type's zero value.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

/// Returns the text of a field. Invalid UTF-8 becomes U+FFFD.
fn text(wire: &Field<'_>) -> String {
    String::from_utf8_lossy(wire.bytes().unwrap_or_default()).into_owned()
}

/// Converts a quantity. An empty one is zero.
fn read_quantity(bytes: &[u8]) -> Value {
    let quantity = find_text(bytes, 1);
    if quantity.is_empty() { "0".into() } else { quantity.into() }
}

fn read_int_or_string(bytes: &[u8]) -> Value {
    let integer = |number| last_field(bytes, number).and_then(|field| field.varint()).unwrap_or_default();
    if integer(1) == 1 { find_text(bytes, 3).into() } else { integer(2).cast_signed().into() }
}

/// Converts the field set of managedFields, which contains JSON text. Other text becomes a string.
pub(super) fn read_fields_v1(bytes: &[u8]) -> Value {
    let raw = find_text(bytes, 1);
    serde_json::from_str(&raw).unwrap_or_else(|_| raw.into())
}

fn find_text(message: &[u8], number: u32) -> String {
    last_field(message, number).map(|field| text(&field)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use pods_api_proto::k8s::io::api::core::v1 as core;
    use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1 as meta;
    use prost::Message as _;
    use serde_json::json;

    use super::*;
    use crate::{encode_pod, parse_json};

    fn round_trip(json: &Value) -> Value {
        let node = parse_json(json.to_string().as_bytes()).unwrap();
        pod_to_json(&encode_pod(&node).unwrap()).unwrap()
    }

    #[test]
    fn encoded_pod_converts_back_to_the_same_json() {
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "a", "creationTimestamp": "2026-07-01T12:30:15Z", "labels": {"b": "", "c": "1"},
                "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {".": {}}}}]},
            "spec": {
                "volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1Gi"}}, {"name": "w", "configMap": {"name": "c"}}],
                "containers": [{"name": "c", "resources": {"limits": {"cpu": "500m"}}, "livenessProbe":
                    {"tcpSocket": {"port": "web"}, "periodSeconds": 5}, "readinessProbe": {"httpGet": {"port": 80}}}],
                "hostNetwork": true,
                "securityContext": {"supplementalGroups": [0, -1]},
                "priority": 0
            },
            "status": {"containerStatuses": [{"name": "c", "state": {}, "ready": false, "restartCount": 0,
                "image": "", "imageID": "", "started": false}]}
        });
        assert_eq!(serde_json::to_string(&round_trip(&pod)).unwrap(), pod.to_string());
    }

    // The API server encodes zero values and times that are not set.
    #[test]
    fn zero_values_are_omitted_unless_they_differ_from_a_missing_field() {
        let pod = core::Pod {
            metadata: Some(meta::ObjectMeta {
                name: Some("a".into()),
                generate_name: Some(String::new()),
                generation: Some(0),
                creation_timestamp: Some(meta::Time::default()),
                deletion_grace_period_seconds: Some(0),
                ..Default::default()
            }),
            spec: Some(core::PodSpec {
                host_network: Some(false),
                priority: Some(0),
                security_context: Some(core::PodSecurityContext::default()),
                ..Default::default()
            }),
            status: None,
        };
        assert_eq!(
            pod_to_json(&pod.encode_to_vec()).unwrap(),
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "deletionGracePeriodSeconds": 0},
                "spec": {"securityContext": {}, "priority": 0}})
        );
    }

    #[test]
    fn invalid_utf_8_is_replaced() {
        let json = pod_to_json(b"\x0a\x05\x0a\x03a\xffb\x25abcd").unwrap();
        assert_eq!(json["metadata"]["name"], "a\u{fffd}b");
    }

    #[test]
    fn time_beyond_rfc_3339_is_omitted() {
        let time = meta::Time { seconds: Some(i64::MAX), nanos: None };
        let metadata = meta::ObjectMeta { creation_timestamp: Some(time), ..Default::default() };
        let pod = core::Pod { metadata: Some(metadata), ..Default::default() };
        assert_eq!(pod_to_json(&pod.encode_to_vec()).unwrap()["metadata"], json!({}));
    }
}
