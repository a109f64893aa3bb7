//! Turns every encoding into JSON values. What cannot be decoded becomes `{"text": ...}`, and is compared as
//! it is.

use k8s_pb::apimachinery::pkg::apis::meta::v1::{ListMeta, Status, WatchEvent};
use k8s_pb::apimachinery::pkg::runtime::Unknown;
use pods_api_wire::pod_to_json;
use prost::Message;
use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const YAML: &str = "application/yaml";

/// The fields that all lists and all objects of the test have in protobuf.
#[derive(Message)]
struct Parts {
    #[prost(bytes = "vec", tag = "1")]
    metadata: Vec<u8>,
    /// The items of a list, or the spec or data of an object.
    #[prost(bytes = "vec", repeated, tag = "2")]
    content: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "3")]
    status: Vec<u8>,
}

pub(super) fn body(content_type: &str, bytes: &[u8]) -> Value {
    let decoded = match content_type.split(';').next() {
        Some(JSON) => serde_json::from_slice(bytes).ok(),
        Some(YAML) => serde_saphyr::from_slice(bytes).ok(),
        Some(PROTOBUF) => envelope(bytes),
        _ => None,
    };
    decoded.unwrap_or_else(|| text(bytes))
}

/// Removes the first event from the bytes of a watch, if it is complete.
pub(super) fn take_event(is_protobuf: bool, unread: &mut Vec<u8>) -> Option<Value> {
    let range = if is_protobuf {
        4..4 + u32::from_be_bytes(*unread.first_chunk()?) as usize
    } else {
        0..memchr::memchr(b'\n', unread)? + 1
    };
    let event = event(is_protobuf, unread.get(range.clone())?);
    unread.drain(..range.end);
    Some(event)
}

/// Decodes an event. One in protobuf gets the member `protobuf`, because a WebSocket has no content type.
pub(super) fn event(is_protobuf: bool, bytes: &[u8]) -> Value {
    let from_protobuf = || {
        let event = WatchEvent::decode(bytes).ok()?;
        Some(json!({"type": event.r#type, "object": envelope(&event.object?.raw?)?, "protobuf": true}))
    };
    let event = if is_protobuf { from_protobuf() } else { serde_json::from_slice(bytes).ok() };
    event.unwrap_or_else(|| text(bytes))
}

fn envelope(bytes: &[u8]) -> Option<Value> {
    let envelope = Unknown::decode(bytes.strip_prefix(b"k8s\0")?).ok()?;
    let (of_type, raw) = (envelope.type_meta?, envelope.raw?);
    let mut object = object(of_type.kind.as_deref()?, &raw)?;
    object["kind"] = of_type.kind.into();
    object["apiVersion"] = of_type.api_version.into();
    Some(object)
}

fn object(kind: &str, bytes: &[u8]) -> Option<Value> {
    if kind == "Pod" {
        return pod_to_json(bytes).ok();
    }
    if kind == "Status" {
        let Status { status, message, reason, code, .. } = Status::decode(bytes).ok()?;
        let reason = reason.filter(|reason| !reason.is_empty());
        return Some(json!({"status": status, "message": message, "reason": reason, "code": code}));
    }
    let Parts { metadata, content, status } = Parts::decode(bytes).ok()?;
    if let Some(kind) = kind.strip_suffix("List") {
        let list = ListMeta::decode(&*metadata).ok()?;
        let items: Option<Vec<_>> = content.iter().map(|item| object(kind, item)).collect();
        let metadata = json!({"resourceVersion": list.resource_version, "continue": list.r#continue});
        return Some(json!({"metadata": metadata, "items": items?}));
    }
    // All kinds have the metadata of a pod.
    let pod = pod_to_json(&Parts { metadata, ..Parts::default() }.encode_to_vec()).ok()?;
    Some(json!({"metadata": pod["metadata"], "content": text(&content.concat()), "status": text(&status)}))
}

fn text(bytes: &[u8]) -> Value {
    json!({"text": bytes.escape_ascii().to_string()})
}
