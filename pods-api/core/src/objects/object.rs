//! A Node or a namespace. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use pods_api_proto::podsapi::v1::ObjectMetadata;
use pods_api_wire::{json_text, parse_rfc3339};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use crate::pod::{ClusterSign, ListedState, NamespaceUid, Revision, Selector};

/// What an object takes beside its texts: its struct, its entry in the map, and the headers of its allocations.
const OVERHEAD_BYTES: usize = 256;

/// A kind of object that this server caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ObjectKind {
    Node,
    Namespace,
}

/// One state of an object. It has only texts, because a cluster can have many thousands of namespaces.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterObject {
    pub name: Box<str>,
    pub version: u64,
    labels: Box<RawValue>,
    /// The JSON text of the metadata.
    pub metadata: Box<str>,
    /// The JSON text after it: the other members, each after a comma, and the closing brace.
    pub rest: Box<str>,
    #[serde(skip)]
    pub(super) listed: ListedState,
}

/// The members of the metadata that gRPC clients get, beside the name.
#[derive(Default, Deserialize)]
struct SentMetadata {
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IdentityJson {
    uid: Option<String>,
    creation_timestamp: Option<String>,
}

/// Tells a namespace from an earlier or a later one with its name.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NamespaceIdentity {
    pub(super) uid: NamespaceUid,
    /// Its `creationTimestamp`, in seconds since 1970.
    pub(super) created: Option<i64>,
}

impl ObjectKind {
    pub const ALL: [Self; 2] = [Self::Node, Self::Namespace];

    /// The name in paths and in roles.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Node => "nodes",
            Self::Namespace => "namespaces",
        }
    }

    /// What an object of this kind, or its absence, says about the cluster.
    pub(super) fn sign(self, object: Option<&Arc<ClusterObject>>) -> ClusterSign {
        match self {
            Self::Node => ClusterSign::Node(object.map(|node| node.uid().into())),
            Self::Namespace => ClusterSign::Namespace(object.map(|namespace| namespace.uid().into())),
        }
    }
}

impl ClusterObject {
    /// Reads a Node or a namespace from an item of a list, or from the object of an event. `None` if it is
    /// invalid.
    ///
    /// Stores the metadata and the other members as two JSON texts, from which responses are joined.
    pub fn read(mut object: Map<String, Value>) -> Option<Self> {
        let metadata = object.shift_remove("metadata")?;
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

        let name = metadata.get("name")?.as_str()?;
        let version = metadata.get("resourceVersion")?.as_str()?.parse().ok()?;
        Self::new(name, version, &labels, &json_text(&metadata), &rest)
    }

    /// Copies each text, because a copy has its exact size. A text that shrinks in place leaves a hole in the
    /// heap.
    pub(super) fn new(
        name: &str,
        version: u64,
        labels: &BTreeMap<&str, &str>,
        metadata: &str,
        rest: &str,
    ) -> Option<Self> {
        let labels = RawValue::to_owned(&to_raw_value(labels).ok()?);
        Some(Self {
            name: name.into(),
            version,
            labels,
            metadata: metadata.into(),
            rest: rest.into(),
            listed: ListedState::default(),
        })
    }

    /// Whether the object has the labels that a selector asks for.
    pub fn has_labels(&self, selector: &Selector) -> bool {
        if selector.keys().next().is_none() {
            return true;
        }
        let labels: BTreeMap<String, String> = serde_json::from_str(self.labels.get()).unwrap_or_default();
        selector.matches(&"".into(), |key| labels.get(key).map(String::as_str))
    }

    /// What gRPC clients get of the object.
    pub(crate) fn to_message(&self) -> ObjectMetadata {
        let sent: SentMetadata = serde_json::from_str(&self.metadata).unwrap_or_default();
        ObjectMetadata {
            name: self.name.to_string(),
            uid: sent.uid.unwrap_or_default(),
            labels: sent.labels.unwrap_or_default(),
            annotations: sent.annotations.unwrap_or_default(),
        }
    }

    /// The same state with another resource version.
    pub fn with_version(&self, version: Revision) -> Option<Self> {
        let mut metadata: Map<String, Value> = serde_json::from_str(&self.metadata).ok()?;
        metadata.insert("resourceVersion".to_owned(), version.to_string().into());
        Some(Self {
            name: self.name.clone(),
            version: version.0,
            labels: self.labels.clone(),
            metadata: json_text(&metadata.into()).into(),
            rest: self.rest.clone(),
            listed: ListedState::default(),
        })
    }

    /// The memory that the object takes in the cache, where its name is also its key.
    pub fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + 2 * self.name.len() + self.labels.get().len() + self.text_bytes()
    }

    pub fn text_bytes(&self) -> usize {
        self.metadata.len() + self.rest.len()
    }

    pub(crate) fn uid(&self) -> String {
        self.read_identity().uid.unwrap_or_default()
    }

    pub(super) fn identity(&self) -> NamespaceIdentity {
        let IdentityJson { uid, creation_timestamp } = self.read_identity();
        let created = creation_timestamp.and_then(|time| parse_rfc3339(&time).flatten());
        NamespaceIdentity { uid: uid.unwrap_or_default().into(), created }
    }

    fn read_identity(&self) -> IdentityJson {
        serde_json::from_str(&self.metadata).unwrap_or_default()
    }
}

impl PartialEq for ClusterObject {
    fn eq(&self, other: &Self) -> bool {
        self.metadata == other.metadata && self.rest == other.rest
    }
}
