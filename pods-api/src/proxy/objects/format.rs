//! The forms in JSON in which agents get a Node or a namespace. No I/O.

use serde_json::json;

use crate::objects::{ClusterObject, ObjectKind};
use crate::pod::Revision;
use crate::wire::annotations::INITIAL_EVENTS_END;

/// The form of the objects in one response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ObjectFormat {
    pub(super) kind: ObjectKind,
    pub(super) is_only_metadata: bool,
}

impl ObjectFormat {
    /// An object of its own.
    pub(super) fn object(self, object: &ClusterObject) -> String {
        let (kind, version) = self.kind_and_version();
        let rest = if self.is_only_metadata { "}" } else { &object.rest };
        format!(r#"{{"kind":"{kind}","apiVersion":"{version}","metadata":{}{rest}"#, object.metadata)
    }

    /// An item of a list. As at the API server, only metadata has its type there.
    pub(super) fn item(self, object: &ClusterObject) -> String {
        if self.is_only_metadata {
            return self.object(object);
        }
        format!(r#"{{"metadata":{}{}"#, object.metadata, object.rest)
    }

    /// The text before the items of a list.
    pub(super) fn list_start(self, revision: Revision) -> String {
        let (kind, version) = self.kind_and_version();
        let metadata = json!({"resourceVersion": revision.to_string()});
        format!(r#"{{"kind":"{kind}List","apiVersion":"{version}","metadata":{metadata},"items":["#)
    }

    /// The object of a bookmark.
    pub(super) fn bookmark(self, revision: Revision, ends_initial_events: bool) -> String {
        let (kind, version) = self.kind_and_version();
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if ends_initial_events {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        json!({"kind": kind, "apiVersion": version, "metadata": metadata}).to_string()
    }

    fn kind_and_version(self) -> (&'static str, &'static str) {
        match self.kind {
            _ if self.is_only_metadata => ("PartialObjectMetadata", "meta.k8s.io/v1"),
            ObjectKind::Node => ("Node", "v1"),
            ObjectKind::Namespace => ("Namespace", "v1"),
        }
    }
}
