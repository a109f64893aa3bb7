//! The JSON text of a pod, as the API server and the kubelet write it.
//!
//! It is made once for each change and access rule. Lists, single pods, watches and metadata are parts of one buffer:
//!
//! ```text
//! {"kind":"Pod","apiVersion":"v1",  "metadata":{…}  ,"spec":{…},"status":{…}}
//!                                   ^^^^^^^^^^^^^^^ metadata
//!                                   ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^ list item, after `{`
//! ```

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1::Pod;
use prost::Message as _;
use serde_json::{Map, Value, json};

use crate::columns::creation_time;
use crate::pod::{NodeUid, Record, Revision};
use crate::wire::annotations::{CONFIG_HASH, CONFIG_MIRROR, CONFIG_SEEN, CONFIG_SOURCE};
use crate::wire::{Mask, complete_pod_json, format_rfc3339, number, pod_to_json, varint};

/// Where the text after the type begins.
const TYPE: &str = r#"{"kind":"Pod","apiVersion":"v1","#;

/// Whose form a pod has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The API server's: the kubelet's annotations are only on static pods.
    ApiServer,
    /// The kubelet's.
    Kubelet,
}

/// The JSON text of one state of a pod. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct PodJson {
    text: Bytes,
    metadata_end: usize,
}

impl PodJson {
    /// Converts the fields of a pod that are in `visible`. `revision` becomes its resource version, which every client
    /// needs. With an `owner`, the pod looks like a mirror.
    pub(crate) fn new(
        record: &Record,
        revision: Revision,
        visible: &Mask,
        dialect: Dialect,
        owner: Option<&NodeUid>,
    ) -> Self {
        let mut object = fields(record, visible);
        complete_pod_json(&mut object);
        let mut member = |name: &str| match object.remove(name) {
            Some(Value::Object(member)) => member,
            _ => Map::new(),
        };
        let mut metadata = member("metadata");
        metadata.insert("resourceVersion".to_owned(), revision.to_string().into());
        adapt_metadata(&mut metadata, record, visible, dialect);
        if let Some(owner) = owner {
            mark_as_mirror(&mut metadata, record, visible, owner);
        }
        let mut text = format!("{TYPE}\"metadata\":{}", text_of(metadata));
        let metadata_end = text.len();
        let (spec, status) = (text_of(member("spec")), text_of(member("status")));
        text.push_str(&format!(",\"spec\":{spec},\"status\":{status}}}"));
        Self { text: text.into(), metadata_end }
    }

    /// The whole object.
    pub(crate) fn object(&self) -> &Bytes {
        &self.text
    }

    /// The object without its type, as items of lists are: everything after the opening brace.
    pub(crate) fn list_item(&self) -> &[u8] {
        &self.text[TYPE.len()..]
    }

    /// The member `"metadata":{…}`.
    pub(crate) fn metadata(&self) -> &[u8] {
        &self.text[TYPE.len()..self.metadata_end]
    }
}

/// Writes an object. Escapes the line separators of Unicode as the API server does, because some clients split the
/// events of a watch at them.
pub(crate) fn text_of(object: Map<String, Value>) -> String {
    let text = Value::Object(object).to_string();
    if text.is_ascii() { text } else { text.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029") }
}

/// The visible fields of a pod.
fn fields(record: &Record, visible: &Mask) -> Map<String, Value> {
    let identity = || visible.intersection(&Mask::identity());
    // A value can have no form in JSON, such as a time after the year 9999. Then only the identity is shown.
    let object =
        pod_to_json(&record.projection(visible)).or_else(|_| pod_to_json(&record.projection(&identity())));
    match object {
        Ok(Value::Object(object)) => object,
        _ => Map::new(),
    }
}

/// Changes the metadata where this server's pods differ from those of `dialect`.
fn adapt_metadata(metadata: &mut Map<String, Value>, record: &Record, visible: &Mask, dialect: Dialect) {
    let view = record.view();
    let is_from_api_server = view.annotation(CONFIG_SOURCE).as_deref() == Some("api");
    if dialect == Dialect::ApiServer
        && is_from_api_server
        && let Some(Value::Object(annotations)) = metadata.get_mut("annotations")
    {
        annotations.shift_remove(CONFIG_SOURCE);
        annotations.shift_remove(CONFIG_SEEN);
        if annotations.is_empty() {
            metadata.shift_remove("annotations");
        }
    }
    // Static pods have no creation time, but clients sort by it and compute ages.
    if !metadata.contains_key("creationTimestamp")
        && visible.contains("metadata.creationTimestamp")
        && let Ok(pod) = Pod::decode(record.pod_bytes())
        && let Some(text) = creation_time(&pod).and_then(format_rfc3339)
    {
        metadata.insert("creationTimestamp".to_owned(), text.into());
    }
}

/// Adds what the kubelet adds to the mirror of a static pod.
fn mark_as_mirror(metadata: &mut Map<String, Value>, record: &Record, visible: &Mask, owner: &NodeUid) {
    if let Some(Value::Object(annotations)) = metadata.get_mut("annotations")
        && let Some(hash) = annotations.get(CONFIG_HASH).cloned()
    {
        annotations.insert(CONFIG_MIRROR.to_owned(), hash);
    }
    if visible.contains("metadata.ownerReferences") {
        let name = varint::text_of(record.view().spec, number::SPEC_NODE_NAME);
        let node = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": owner.as_str(), "controller": true});
        metadata.insert("ownerReferences".to_owned(), json!([node]));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::pod::SourcePod;
    use crate::pod::testing::{PodSketch, record_of};
    use crate::wire::{encode_pod, parse_json};

    fn record(pod: &Value) -> Arc<Record> {
        let pod = encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap();
        let source = SourcePod { pod, ..PodSketch::new("u").source_pod() };
        record_of(&source, 3)
    }

    fn json_of(pod: &Value, visible: &Mask, dialect: Dialect) -> Value {
        let json = PodJson::new(&record(pod), Revision(7), visible, dialect, None);
        let object: Value = serde_json::from_slice(json.object()).unwrap();
        let item: Value = serde_json::from_slice(&[b"{", json.list_item()].concat()).unwrap();
        let metadata: Value = serde_json::from_slice(&[b"{", json.metadata(), b"}"].concat()).unwrap();
        assert_eq!((&object["kind"], &object["apiVersion"]), (&json!("Pod"), &json!("v1")));
        assert_eq!(item.as_object().unwrap().keys().collect::<Vec<_>>(), ["metadata", "spec", "status"]);
        assert_eq!(
            ["metadata", "spec", "status"].map(|it| &item[it]),
            ["metadata", "spec", "status"].map(|it| &object[it])
        );
        assert_eq!(metadata["metadata"], object["metadata"]);
        object
    }

    #[test]
    fn pod_of_the_api_server_is_as_there() {
        let mut pod = json!({
            "metadata": {"name": "web", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {"a": "1", CONFIG_SOURCE: "api", CONFIG_SEEN: "2026-01-02T03:04:05Z"}},
            "spec": {"nodeName": "n1"},
        });
        let kubelets = json_of(&pod, &Mask::All, Dialect::Kubelet);
        assert_eq!(kubelets["metadata"]["annotations"], pod["metadata"]["annotations"]);
        let json = json_of(&pod, &Mask::All, Dialect::ApiServer);
        pod["metadata"]["annotations"] = json!({"a": "1"});
        pod["metadata"]["resourceVersion"] = json!("7");
        assert_eq!((&json["metadata"], &json["status"]), (&pod["metadata"], &json!({})));
    }

    #[test]
    fn static_pod_was_created_when_the_kubelet_first_saw_it() {
        let annotations = json!({CONFIG_SOURCE: "file", CONFIG_SEEN: "2026-01-02T05:04:05.123456789+02:00"});
        let mut pod = json!({"metadata": {"name": "etcd", "annotations": annotations}});
        let metadata = &json_of(&pod, &Mask::All, Dialect::ApiServer)["metadata"];
        assert_eq!(metadata["creationTimestamp"], "2026-01-02T03:04:05Z");
        assert_eq!(metadata["annotations"], annotations);
        // The kubelet has restarted since then, and has read the manifest again.
        let running = json!({"running": {"startedAt": "2026-01-01T00:00:02Z"}});
        pod["status"] =
            json!({"startTime": "2026-01-01T00:00:00Z", "containerStatuses": [{"state": running}]});
        let metadata = &json_of(&pod, &Mask::All, Dialect::ApiServer)["metadata"];
        assert_eq!(metadata["creationTimestamp"], "2026-01-01T00:00:00Z");
    }

    #[test]
    fn line_separators_are_escaped() {
        let pod = json!({"metadata": {"name": "web", "annotations": {"a": "é\u{2028}\u{2029}"}}});
        let json = PodJson::new(&record(&pod), Revision(7), &Mask::All, Dialect::ApiServer, None);
        assert!(str::from_utf8(json.object()).unwrap().contains(r#""é\u2028\u2029""#));
    }

    #[test]
    fn hidden_fields_are_left_out() {
        let seen = "2026-01-02T03:04:05Z";
        let pod = json!({"metadata": {"name": "web", "annotations": {CONFIG_SEEN: seen}}, "spec": {"nodeName": "n1"}});
        let json = json_of(&pod, &Mask::parse("metadata.name,status").unwrap(), Dialect::ApiServer);
        assert_eq!(json["metadata"], json!({"name": "web", "resourceVersion": "7"}));
        assert_eq!(json["spec"], json!({"containers": []}));
    }
}
