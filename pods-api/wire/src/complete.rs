//! Adds the members that the API server always writes to a tree of JSON values. Tests compare `json_write`
//! with this.

use pods_api_proto::markers::{ALWAYS_WRITTEN, NULLABLE};
use serde_json::{Map, Value};

use super::schema::{self, Cardinality, FieldSchema, FieldType, Leaf, MessageSchema};

/// Adds the missing members to a pod, at every depth.
pub(super) fn complete_pod_json(pod: &mut Map<String, Value>) {
    complete(pod, schema::pod());
}

fn complete(object: &mut Map<String, Value>, message: &MessageSchema) {
    for names @ (_, name) in ALWAYS_WRITTEN.iter().copied().filter(|(of, _)| *of == &*message.name) {
        let is_nullable = NULLABLE.contains(&names);
        if !object.contains_key(name)
            && let Some(field) = message.by_proto_name(name)
        {
            object.insert(name.to_owned(), if is_nullable { Value::Null } else { empty_value(field) });
        }
    }
    for field in &message.fields {
        // No map of a pod has values with members.
        let has_members =
            |inner: &&MessageSchema| inner.leaf.is_none() && field.cardinality != Cardinality::Map;
        let Some(inner) = field.message().filter(has_members) else { continue };
        if field.is_inlined {
            complete(object, inner);
            continue;
        }
        match object.get_mut(&*field.name) {
            Some(Value::Object(member)) => complete(member, inner),
            Some(Value::Array(items)) => {
                for item in items.iter_mut().filter_map(Value::as_object_mut) {
                    complete(item, inner);
                }
            }
            _ => {}
        }
    }
}

fn empty_value(field: &FieldSchema) -> Value {
    match (field.cardinality, field.field_type) {
        (Cardinality::Repeated, _) => Value::Array(Vec::new()),
        (Cardinality::Map, _) => Value::Object(Map::new()),
        (_, FieldType::Bool) => false.into(),
        (_, FieldType::Int32 | FieldType::Int64) => 0.into(),
        (_, FieldType::String | FieldType::Bytes) => "".into(),
        (_, FieldType::Message(id)) => match id.get().leaf {
            None | Some(Leaf::FieldsV1) => Value::Object(Map::new()),
            Some(Leaf::Time) => Value::Null,
            Some(Leaf::Quantity) => "0".into(),
            Some(Leaf::IntOrString) => 0.into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn completed(mut pod: Value) -> Value {
        complete_pod_json(pod.as_object_mut().unwrap());
        pod
    }

    #[test]
    fn required_members_of_the_newest_messages_are_added() {
        let pod = completed(json!({"spec": {"securityContext": {"seccompProfile": {"oci": {}}}}}));
        assert_eq!(pod["spec"]["securityContext"]["seccompProfile"], json!({"type": "", "oci": {"ref": ""}}));
    }

    #[test]
    fn missing_members_are_empty_and_others_stay() {
        assert_eq!(completed(json!({})), json!({"metadata": {}, "spec": {"containers": []}, "status": {}}));
        let pod = completed(json!({
            "spec": {
                "containers": [{"image": "i", "livenessProbe": {"tcpSocket": {}}}],
                "ephemeralContainers": [{"name": "debug"}],
                "volumes": [{"projected": {}}],
            },
            "status": {"conditions": [{"type": "Ready"}], "containerStatuses": [{"name": "c", "ready": true}]},
        }));
        let spec = json!({
            "containers": [{"name": "", "image": "i", "resources": {}, "livenessProbe": {"tcpSocket": {"port": 0}}}],
            "ephemeralContainers": [{"name": "debug", "resources": {}}],
            "volumes": [{"name": "", "projected": {"sources": null}}],
        });
        let status = json!({
            "conditions": [{"type": "Ready", "status": "", "lastProbeTime": null, "lastTransitionTime": null}],
            "containerStatuses": [{
                "name": "c", "ready": true, "state": {}, "lastState": {}, "restartCount": 0, "image": "", "imageID": "",
            }],
        });
        assert_eq!((&pod["spec"], &pod["status"]), (&spec, &status));
    }
}
