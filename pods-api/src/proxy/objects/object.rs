//! A Node or a namespace, and its forms in JSON. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use crate::pod::{Revision, Selector};
use crate::wire::annotations::INITIAL_EVENTS_END;
use crate::wire::json_text;

/// A kind of object that this server caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::proxy) enum ObjectKind {
    Node,
    Namespace,
}

/// One state of an object. It has only texts, because a cluster can have many thousands of namespaces.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::proxy) struct ClusterObject {
    pub(super) name: Box<str>,
    pub(super) version: u64,
    labels: Box<RawValue>,
    /// The JSON text of the metadata.
    metadata: Box<str>,
    /// The JSON text after it: the other members, each after a comma, and the closing brace.
    rest: Box<str>,
}

/// The form of the objects in one response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ObjectFormat {
    pub(super) kind: ObjectKind,
    pub(super) is_only_metadata: bool,
}

impl ObjectKind {
    /// The name in paths and in roles.
    pub(in crate::proxy) fn resource(self) -> &'static str {
        match self {
            Self::Node => "nodes",
            Self::Namespace => "namespaces",
        }
    }
}

impl ClusterObject {
    /// Reads a Node or a namespace from an item of a list, or from the object of an event. `None` if it is
    /// invalid.
    ///
    /// Stores the metadata and the other members as two JSON texts, from which responses are joined.
    pub(super) fn read(mut object: Map<String, Value>) -> Option<Self> {
        let Value::Object(metadata) = object.shift_remove("metadata")? else { return None };
        let labels = match metadata.get("labels") {
            None | Some(Value::Null) => BTreeMap::new(),
            Some(labels) => BTreeMap::<&str, &str>::deserialize(labels).ok()?,
        };

        // Each response writes its own kind and API version.
        object.retain(|name, _| name != "kind" && name != "apiVersion");
        // `rest` is the text after the metadata, such as `,"spec":{}}`. So a comma replaces the opening brace
        // of the other members.
        let rest =
            if object.is_empty() { "}".to_owned() } else { json_text(&object.into()).replacen('{', ",", 1) };

        // Each text is copied, because a copy has its exact size. A text that shrinks in place leaves a hole
        // in the heap.
        Some(Self {
            name: metadata.get("name")?.as_str()?.into(),
            version: metadata.get("resourceVersion")?.as_str()?.parse().ok()?,
            labels: RawValue::to_owned(&to_raw_value(&labels).ok()?),
            metadata: json_text(&metadata.into()).as_str().into(),
            rest: rest.as_str().into(),
        })
    }

    /// A namespace of which only the name is known.
    pub(super) fn bare_namespace(name: &str, version: Revision) -> Option<Arc<Self>> {
        let labels = json!({"kubernetes.io/metadata.name": name});
        let metadata = json!({"name": name, "resourceVersion": version.to_string(), "labels": labels});
        let object = json!({"metadata": metadata, "spec": {}, "status": {"phase": "Active"}});
        Self::read(serde_json::from_value(object).ok()?).map(Arc::new)
    }

    /// Whether the object has the labels that a selector asks for.
    pub(super) fn has_labels(&self, selector: &Selector) -> bool {
        if selector.keys().next().is_none() {
            return true;
        }
        let labels: BTreeMap<String, String> = serde_json::from_str(self.labels.get()).unwrap_or_default();
        selector.matches(&"".into(), |key| labels.get(key).map(String::as_str))
    }

    /// The same state with another resource version.
    pub(super) fn with_version(&self, version: Revision) -> Option<Self> {
        let mut metadata: Map<String, Value> = serde_json::from_str(&self.metadata).ok()?;
        metadata.insert("resourceVersion".to_owned(), version.to_string().into());
        Some(Self {
            name: self.name.clone(),
            version: version.0,
            labels: self.labels.clone(),
            metadata: json_text(&metadata.into()).into(),
            rest: self.rest.clone(),
        })
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.metadata.len() + self.rest.len()
    }
}

impl PartialEq for ClusterObject {
    fn eq(&self, other: &Self) -> bool {
        self.metadata == other.metadata && self.rest == other.rest
    }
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
