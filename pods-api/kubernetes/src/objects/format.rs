//! The forms in JSON in which clients get a Node or a namespace. No I/O.

use bytes::Bytes;
use pods_api_core::objects::{ClusterObject, ObjectKind};
use pods_api_core::pod::Revision;
use pods_api_wire::annotations::INITIAL_EVENTS_END;
use serde_json::json;

use super::super::status::KubernetesStatus;

/// Room for the text of an event around the members of its object.
const EVENT_BYTES: usize = 128;

/// The form of the objects in one response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ObjectFormat {
    pub(super) kind: ObjectKind,
    pub(super) is_only_metadata: bool,
}

impl ObjectFormat {
    /// Appends an object of its own.
    pub(super) fn put_object(self, object: &ClusterObject, out: &mut String) {
        let (kind, version) = self.kind_and_version();
        let rest = if self.is_only_metadata { "}" } else { &object.rest };
        out.extend([
            r#"{"kind":""#,
            kind,
            r#"","apiVersion":""#,
            version,
            r#"","metadata":"#,
            &object.metadata,
            rest,
        ]);
    }

    /// Appends an item of a list. As at the API server, only metadata has its type there.
    pub(super) fn put_item(self, object: &ClusterObject, out: &mut String) {
        if self.is_only_metadata {
            self.put_object(object, out);
        } else {
            out.extend([r#"{"metadata":"#, &object.metadata, &object.rest]);
        }
    }

    /// The event of a watch for an object.
    pub(super) fn event(self, kind: &str, object: &ClusterObject) -> Bytes {
        event(kind, object.text_bytes(), |text| self.put_object(object, text))
    }

    /// The text before the items of a list.
    pub(super) fn list_start(self, revision: Revision) -> String {
        let (kind, version) = self.kind_and_version();
        let metadata = json!({"resourceVersion": revision.to_string()});
        format!(r#"{{"kind":"{kind}List","apiVersion":"{version}","metadata":{metadata},"items":["#)
    }

    /// The event that says that the client has every change up to `revision`.
    pub(super) fn bookmark_event(self, revision: Revision, ends_initial_events: bool) -> Bytes {
        let (kind, version) = self.kind_and_version();
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if ends_initial_events {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let bookmark = json!({"kind": kind, "apiVersion": version, "metadata": metadata}).to_string();
        event("BOOKMARK", bookmark.len(), |text| text.push_str(&bookmark))
    }

    fn kind_and_version(self) -> (&'static str, &'static str) {
        match self.kind {
            _ if self.is_only_metadata => ("PartialObjectMetadata", "meta.k8s.io/v1"),
            ObjectKind::Node => ("Node", "v1"),
            ObjectKind::Namespace => ("Namespace", "v1"),
        }
    }
}

/// The event that ends a watch with an error.
pub(super) fn error_event(status: &KubernetesStatus) -> Bytes {
    let status = status.to_json().to_string();
    event("ERROR", status.len(), |text| text.push_str(&status))
}

/// Writes one line of a watch. `put_object` appends about `object_bytes`.
fn event(kind: &str, object_bytes: usize, put_object: impl FnOnce(&mut String)) -> Bytes {
    let mut text = String::with_capacity(EVENT_BYTES + object_bytes);
    text.extend([r#"{"type":""#, kind, r#"","object":"#]);
    put_object(&mut text);
    (text + "}\n").into()
}
