//! Writes pods in the form that a client has asked for: whole, as metadata only, or as rows of a table.

use std::borrow::Borrow;

use bytes::Bytes;
use pods_api_core::columns::{COLUMNS, PodRow, Shown, creation_time};
use pods_api_core::pod::{NodeUid, Now, Revision};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use pods_api_wire::annotations::INITIAL_EVENTS_END;
use pods_api_wire::{Mask, decode};
use serde_json::{Value, json};

use super::form::Form;
use super::options::IncludeObject;
use super::pod_json::{Dialect, PodJson};
use super::protobuf::{self, EncodedPod};
use super::served_pod::ServedPod;
use super::status::KubernetesStatus;

/// The form of the pods in one response.
#[derive(Debug, Clone)]
pub struct PodFormat {
    pub(crate) form: Form,
    pub(crate) include_object: IncludeObject,
    /// The fields that the caller may see.
    pub(crate) visible: Mask,
    /// Set if static pods are shown as mirrors, which this Node owns.
    pub(crate) mirror_owner: Option<NodeUid>,
}

impl PodFormat {
    /// Shows all fields.
    pub fn new(form: Form) -> Self {
        Self { form, include_object: IncludeObject::Metadata, visible: Mask::All, mirror_owner: None }
    }

    /// The content type of the response.
    pub fn media_type(&self, is_watch: bool) -> &'static str {
        match self.form {
            Form::Protobuf if is_watch => protobuf::WATCH_MEDIA_TYPE,
            Form::Protobuf => protobuf::MEDIA_TYPE,
            _ => "application/json",
        }
    }

    /// The bytes before the items of a list. Only protobuf needs `items`, for their length.
    pub(crate) fn list_start(
        &self,
        revision: Revision,
        items: impl Iterator<Item = impl Borrow<ServedPod>>,
    ) -> Vec<u8> {
        let metadata = json!({"resourceVersion": revision.to_string()});
        let text = match self.form {
            Form::Protobuf => {
                let items_bytes = items.map(|pod| self.protobuf_item_len(pod.borrow())).sum();
                return protobuf::list_start(revision, items_bytes);
            }
            Form::Pod => format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{metadata},"items":["#),
            Form::Metadata => format!(
                r#"{{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1","metadata":{metadata},"items":["#
            ),
            Form::Table => table_start(&metadata, true),
            Form::KubeletPod => r#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":["#.to_owned(),
        };
        text.into_bytes()
    }

    /// The bytes between two items of a list, and after the last one.
    pub(crate) fn list_separator_and_end(&self) -> (&'static [u8], &'static [u8]) {
        if self.form == Form::Protobuf { (b"", b"") } else { (b",", b"]}\n") }
    }

    /// Appends an item of a list.
    pub(crate) fn put_item(&self, pod: &ServedPod, out: &mut Vec<u8>) {
        let mirror = self.mirror(pod);
        let pod = mirror.as_ref().unwrap_or(pod);
        match self.form {
            Form::Pod | Form::KubeletPod => {
                out.push(b'{');
                out.extend_from_slice(pod.listed_json(&self.visible, self.dialect()).list_item());
            }
            Form::Metadata => self.put_metadata(pod, out),
            Form::Table => self.put_row(pod, out),
            Form::Protobuf => EncodedPod::listed(pod, &self.visible).put_item(out),
        }
    }

    /// One pod as an object of its own. Tables have column definitions if `is_first`: clients keep them.
    pub(crate) fn object(&self, pod: &ServedPod, is_first: bool) -> Bytes {
        let mirror = self.mirror(pod);
        let pod = mirror.as_ref().unwrap_or(pod);
        let mut text = Vec::new();
        match self.form {
            Form::Pod | Form::KubeletPod => return self.json(pod).object().clone(),
            Form::Protobuf => return EncodedPod::new(pod, &self.visible).to_object(),
            Form::Metadata => self.put_metadata(pod, &mut text),
            Form::Table => {
                let metadata = json!({"resourceVersion": pod.revision.to_string()});
                text.extend_from_slice(table_start(&metadata, is_first).as_bytes());
                self.put_row(pod, &mut text);
                text.extend_from_slice(b"]}");
            }
        }
        text.into()
    }

    /// The body of a response with one pod.
    pub(crate) fn body(&self, pod: &ServedPod) -> Bytes {
        let object = self.object(pod, true);
        if self.form == Form::Protobuf { object } else { [&object, &b"\n"[..]].concat().into() }
    }

    /// An event of a watch. In JSON, it is one line.
    pub fn event(&self, kind: &str, object: &[u8]) -> Bytes {
        if self.form == Form::Protobuf {
            return protobuf::event(kind, object);
        }
        [br#"{"type":""#, kind.as_bytes(), br#"","object":"#, object, b"}\n"].concat().into()
    }

    /// The event that ends a watch with an error.
    pub fn error_event(&self, status: &KubernetesStatus) -> Bytes {
        let object = match self.form {
            Form::Protobuf => protobuf::status(status),
            _ => status.to_json().to_string().into(),
        };
        self.event("ERROR", &object)
    }

    /// The event that says that the client has received every event up to `revision`.
    pub(crate) fn bookmark_event(&self, revision: Revision, ends_initial_events: bool) -> Bytes {
        let mut object = Bytes::from(self.bookmark(revision, ends_initial_events).to_string());
        if self.form == Form::Protobuf {
            object = protobuf::bookmark(&object);
        }
        self.event("BOOKMARK", &object)
    }

    /// The object of a bookmark.
    fn bookmark(&self, revision: Revision, ends_initial_events: bool) -> Value {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if ends_initial_events {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        match self.form {
            Form::Pod | Form::KubeletPod | Form::Protobuf => json!({
                "kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": {"containers": []}, "status": {},
            }),
            Form::Metadata => partial_metadata(&metadata),
            Form::Table => {
                let cells = cells(&Pod::default(), &Mask::All);
                let object = match self.include_object {
                    // The metadata marks the end of the initial events.
                    IncludeObject::Metadata | IncludeObject::None => partial_metadata(&metadata),
                    IncludeObject::Object => Self::new(Form::Pod).bookmark(revision, ends_initial_events),
                };
                json!({
                    "kind": "Table", "apiVersion": "meta.k8s.io/v1", "columnDefinitions": null,
                    "metadata": {"resourceVersion": revision.to_string()},
                    "rows": [{"cells": cells, "object": object}],
                })
            }
        }
    }

    /// The number of bytes that [`PodFormat::put_item`] appends in the form [`Form::Protobuf`].
    fn protobuf_item_len(&self, pod: &ServedPod) -> usize {
        let mirror = self.mirror(pod);
        EncodedPod::listed(mirror.as_ref().unwrap_or(pod), &self.visible).item_len()
    }

    /// The pod as a mirror. `None` if it is not static, or this format shows no mirrors.
    fn mirror(&self, pod: &ServedPod) -> Option<ServedPod> {
        pod.to_mirror(self.mirror_owner.as_ref()?)
    }

    fn json(&self, pod: &ServedPod) -> PodJson {
        pod.json(&self.visible, self.dialect())
    }

    fn dialect(&self) -> Dialect {
        if self.form == Form::KubeletPod { Dialect::Kubelet } else { Dialect::ApiServer }
    }

    fn put_metadata(&self, pod: &ServedPod, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","#);
        out.extend_from_slice(self.json(pod).metadata());
        out.push(b'}');
    }

    /// Decodes the fields that the caller may see. Cells such as STATUS summarise many fields, and must not
    /// reveal others.
    fn visible_pod(&self, pod: &ServedPod) -> Pod {
        // A pod that does not decode has empty cells.
        let whole = decode::pod(pod.record.pod_bytes()).unwrap_or_default();
        if self.visible.is_all() {
            return whole;
        }
        let mut visible = decode::pod(&pod.record.projection(&self.visible)).unwrap_or_default();
        if self.visible.contains("metadata.creationTimestamp") {
            // The creation time of a static pod follows from other fields, which can be hidden.
            let created = creation_time(&whole).map(|seconds| Time { seconds: Some(seconds), nanos: None });
            visible.metadata.get_or_insert_default().creation_timestamp = created;
        }
        visible
    }

    /// Appends the row of a table: its cells, a condition if the pod has ended, and the object that the
    /// client has asked for.
    fn put_row(&self, pod: &ServedPod, out: &mut Vec<u8>) {
        let visible = self.visible_pod(pod);
        let cells = json!(cells(&visible, &self.visible));
        out.extend_from_slice(format!(r#"{{"cells":{cells}"#).as_bytes());

        let phase = visible.status.and_then(|status| status.phase);
        if let Some(phase @ ("Succeeded" | "Failed")) = phase.as_deref() {
            let completed = json!({"type": "Completed", "status": "True", "reason": phase, "message": "The pod has ended."});
            out.extend_from_slice(format!(r#","conditions":[{completed}]"#).as_bytes());
        }

        if self.include_object != IncludeObject::None {
            out.extend_from_slice(br#","object":"#);
        }
        match self.include_object {
            IncludeObject::Metadata => self.put_metadata(pod, out),
            IncludeObject::Object => {
                out.extend_from_slice(self.json(pod).object());
            }
            IncludeObject::None => {}
        }
        out.push(b'}');
    }
}

fn partial_metadata(metadata: &Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata})
}

fn table_start(metadata: &Value, has_columns: bool) -> String {
    let columns = if has_columns { column_definitions() } else { Value::Null };
    format!(
        r#"{{"kind":"Table","apiVersion":"meta.k8s.io/v1","metadata":{metadata},"columnDefinitions":{columns},"rows":["#
    )
}

/// The cells of one row, in the order of [`column_definitions`].
fn cells(pod: &Pod, visible: &Mask) -> Vec<String> {
    // kubectl adds the first column, NAMESPACE, and the last one, LABELS, from the metadata.
    let row = PodRow::new(pod, Now::read().unix_seconds, visible);
    row.cells()[1..row.cells().len() - 1].to_vec()
}

/// The columns of `kubectl get pods`. Those of priority 1 are shown with `-o wide`.
fn column_definitions() -> Value {
    let column = |(name, shown, description): &(&str, Shown, &str)| {
        let format = if *name == "Name" { "name" } else { "" };
        let priority = u8::from(*shown == Shown::Wide);
        json!({"name": name, "type": "string", "format": format, "description": description, "priority": priority})
    };
    COLUMNS[1..COLUMNS.len() - 1].iter().map(column).collect()
}

#[cfg(test)]
mod tests {
    use pods_api_core::pod::testing::{PodSketch, record_of};
    use pods_api_proto::k8s::io::api::core::v1::PodStatus;
    use pods_api_wire::PodEdit;
    use prost::Message as _;

    use super::*;

    fn format(form: Form, include_object: IncludeObject) -> PodFormat {
        PodFormat { include_object, ..PodFormat::new(form) }
    }

    fn pod() -> ServedPod {
        let pod = PodSketch::new("u-1").name("web").label("app", "web").ip("10.0.0.7").source_pod();
        ServedPod::new(record_of(&pod, 1), Revision(7))
    }

    fn list(format: &PodFormat) -> Value {
        let mut text = format.list_start(Revision(9), std::iter::empty::<ServedPod>());
        format.put_item(&pod(), &mut text);
        text.extend_from_slice(b"]}");
        serde_json::from_slice(&text).unwrap()
    }

    #[test]
    fn list_has_the_type_and_its_items_have_none() {
        let list = list(&format(Form::Pod, IncludeObject::Metadata));
        assert_eq!((&list["kind"], &list["apiVersion"]), (&json!("PodList"), &json!("v1")));
        assert_eq!(list["metadata"], json!({"resourceVersion": "9"}));
        let item = &list["items"][0];
        assert_eq!((&item["metadata"]["name"], item.get("kind")), (&json!("web"), None));
        assert_eq!(item["metadata"]["resourceVersion"], "7");
    }

    #[test]
    fn metadata_has_a_type_of_its_own() {
        let format = format(Form::Metadata, IncludeObject::Metadata);
        let object: Value = serde_json::from_slice(&format.object(&pod(), true)).unwrap();
        assert_eq!(
            (&object["kind"], &object["apiVersion"]),
            (&json!("PartialObjectMetadata"), &json!("meta.k8s.io/v1"))
        );
        assert_eq!(object["metadata"]["labels"], json!({"app": "web"}));
        assert_eq!(object.get("spec"), None);
        let list = list(&format);
        assert_eq!((&list["kind"], &list["items"][0]), (&json!("PartialObjectMetadataList"), &object));
    }

    #[test]
    fn table_has_the_columns_of_kubectl() {
        let table = list(&format(Form::Table, IncludeObject::Metadata));
        assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
        let columns = table["columnDefinitions"].as_array().unwrap();
        let row = &table["rows"][0];
        assert_eq!(columns.len(), row["cells"].as_array().unwrap().len());
        assert_eq!((&row["cells"][0], &row["cells"][5]), (&json!("web"), &json!("10.0.0.7")));
        assert_eq!(row["object"]["metadata"]["namespace"], "default");
        let with = |include| list(&format(Form::Table, include))["rows"][0].get("object").cloned();
        assert_eq!(with(IncludeObject::None), None);
        assert_eq!(with(IncludeObject::Object).unwrap()["kind"], "Pod");
    }

    #[test]
    fn table_reveals_no_hidden_field() {
        let status =
            PodStatus { phase: Some("Failed".into()), reason: Some("Evicted".into()), ..Default::default() };
        let mut pod = PodSketch::new("u-1").source_pod();
        pod.pod = PodEdit::new(&pod.pod).status(&status.encode_to_vec()).finish().unwrap();
        let pod = ServedPod::new(record_of(&pod, 1), Revision(7));
        for (fields, expected) in [("metadata,status", "Evicted"), ("metadata,status.phase", "Failed")] {
            let format = PodFormat {
                visible: Mask::parse(fields).unwrap(),
                ..format(Form::Table, IncludeObject::None)
            };
            let table: Value = serde_json::from_slice(&format.object(&pod, true)).unwrap();
            assert_eq!(table["rows"][0]["cells"][2], expected);
        }
    }

    #[test]
    fn later_tables_of_a_watch_have_no_column_definitions() {
        let format = format(Form::Table, IncludeObject::Metadata);
        let table = |is_first| serde_json::from_slice::<Value>(&format.object(&pod(), is_first)).unwrap();
        assert!(table(true)["columnDefinitions"].is_array() && table(false)["columnDefinitions"].is_null());
        assert_eq!(table(false)["metadata"]["resourceVersion"], "7");
    }

    #[test]
    fn bookmark_can_mark_the_end_of_the_initial_events() {
        for (form, kind) in [(Form::Pod, "Pod"), (Form::Metadata, "PartialObjectMetadata")] {
            let bookmark = format(form, IncludeObject::Metadata).bookmark(Revision(7), true);
            assert_eq!(bookmark["kind"], kind);
            let metadata =
                json!({"resourceVersion": "7", "annotations": {"k8s.io/initial-events-end": "true"}});
            assert_eq!(bookmark["metadata"], metadata);
        }
        let bookmark = format(Form::Table, IncludeObject::Metadata).bookmark(Revision(7), false);
        assert_eq!(bookmark["rows"][0]["object"]["metadata"], json!({"resourceVersion": "7"}));
    }
}
