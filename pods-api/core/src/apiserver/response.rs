//! Decodes watch events, lists and errors from the API server, in protobuf and JSON. Objects keep their
//! encoding. No I/O.

use std::borrow::Cow;

use bytes::Bytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ListMeta, ObjectMeta};
use pods_api_wire::annotations::INITIAL_EVENTS_END;
use pods_api_wire::number::META_RESOURCE_VERSION;
use pods_api_wire::varint::text_of;
use pods_api_wire::{DecodeError, FieldError, PodView, TextError};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::protobuf;

/// The encoding of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MediaType {
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
    /// `application/json`.
    Json,
}

impl MediaType {
    /// Parses a `Content-Type`. Returns `None` for other types, such as the error page of a proxy.
    pub fn from_content_type(value: &str) -> Option<Self> {
        match value.split(';').next().unwrap_or_default().trim() {
            "application/vnd.kubernetes.protobuf" => Some(Self::Protobuf),
            "application/json" => Some(Self::Json),
            _ => None,
        }
    }
}

/// A response that no API server would send.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedResponse(Cow<'static, str>);

impl MalformedResponse {
    pub fn new(reason: impl Into<Cow<'static, str>>) -> Self {
        Self(reason.into())
    }
}

impl From<DecodeError> for MalformedResponse {
    fn from(error: DecodeError) -> Self {
        Self(error.to_string().into())
    }
}

impl From<serde_json::Error> for MalformedResponse {
    fn from(error: serde_json::Error) -> Self {
        // serde_json's message can contain the value, which can be a secret.
        Self(format!("malformed JSON at line {}, column {}", error.line(), error.column()).into())
    }
}

impl From<TextError> for MalformedResponse {
    fn from(error: TextError) -> Self {
        Self(format!("malformed JSON: {error}").into())
    }
}

impl From<FieldError> for MalformedResponse {
    fn from(error: FieldError) -> Self {
        Self(format!("pod with an invalid field: {error}").into())
    }
}

/// `metadata.resourceVersion`. It increases with each write to etcd and can be compared as a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ResourceVersion(pub u64);

impl ResourceVersion {
    pub fn parse(text: &str) -> Result<Self, MalformedResponse> {
        text.parse().map(Self).map_err(|_| MalformedResponse::new("a resourceVersion that is not a number"))
    }
}

impl std::fmt::Display for ResourceVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An event of a watch.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchEvent {
    /// A new or changed object, encoded.
    Changed(Bytes),
    /// A deleted object, in its last state.
    Deleted(Bytes),
    /// All changes up to a version have been sent.
    Bookmark {
        /// The version, from which another watch can continue.
        version: ResourceVersion,
        /// Whether this event ends the initial events of a streaming list.
        ends_initial_events: bool,
    },
    /// The watch failed.
    Failed(ApiStatus),
    /// An event of an unknown type.
    Unknown,
}

/// One page of a list.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ListPage {
    pub version: ResourceVersion,
    /// The token that requests the next page. Empty on the last page.
    pub next: String,
    pub items: Vec<Bytes>,
}

/// A `Status` object, the error of a request or a watch.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApiStatus {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable reason, such as `Expired`.
    pub reason: String,
    /// The message for people.
    pub message: String,
}

impl ApiStatus {
    /// Whether the API server no longer has the requested version, or does not have it yet. The client then
    /// needs a new list.
    pub fn is_gone(&self) -> bool {
        self.code == 410
            || matches!(&*self.reason, "Expired" | "Gone")
            || self.message.to_ascii_lowercase().contains("too large resource version")
    }
}

/// Decodes an event that [`EventSplitter`](super::EventSplitter) returned.
pub fn read_event(media_type: MediaType, event: &Bytes) -> Result<WatchEvent, MalformedResponse> {
    let (kind, object) = match media_type {
        MediaType::Protobuf => protobuf::read_event(event)?,
        MediaType::Json => {
            let JsonEvent { kind, object } = serde_json::from_slice(event)?;
            (kind, event.slice_ref(object.get().as_bytes()))
        }
    };
    Ok(match (kind, media_type) {
        ("ADDED" | "MODIFIED", _) => WatchEvent::Changed(object),
        ("DELETED", _) => WatchEvent::Deleted(object),
        ("BOOKMARK", MediaType::Protobuf) => read_protobuf_bookmark(&object)?,
        ("BOOKMARK", MediaType::Json) => read_json_bookmark(&object)?,
        ("ERROR", MediaType::Protobuf) => WatchEvent::Failed(protobuf::read_status(&object)),
        ("ERROR", MediaType::Json) => WatchEvent::Failed(serde_json::from_slice(&object)?),
        _ => WatchEvent::Unknown,
    })
}

fn read_protobuf_bookmark(object: &[u8]) -> Result<WatchEvent, MalformedResponse> {
    let pod = PodView::parse(object)?;
    let version = ResourceVersion::parse(text_of(pod.metadata, META_RESOURCE_VERSION))?;
    let ends_initial_events = pod.annotation(INITIAL_EVENTS_END).as_deref() == Some("true");
    Ok(WatchEvent::Bookmark { version, ends_initial_events })
}

fn read_json_bookmark(object: &[u8]) -> Result<WatchEvent, MalformedResponse> {
    let JsonObject { metadata } = serde_json::from_slice(object)?;
    let version = ResourceVersion::parse(&metadata.resource_version.unwrap_or_default())?;
    let annotations = metadata.annotations.unwrap_or_default();
    let ends_initial_events = annotations.get(INITIAL_EVENTS_END).is_some_and(|value| value == "true");
    Ok(WatchEvent::Bookmark { version, ends_initial_events })
}

pub fn read_page(media_type: MediaType, body: &Bytes) -> Result<ListPage, MalformedResponse> {
    if media_type == MediaType::Protobuf {
        return protobuf::read_page(body);
    }
    let JsonList { metadata, items } = serde_json::from_slice(body)?;
    Ok(ListPage {
        version: ResourceVersion::parse(&metadata.resource_version.unwrap_or_default())?,
        next: metadata.continue_.unwrap_or_default(),
        items: items.into_iter().flatten().map(|item| body.slice_ref(item.get().as_bytes())).collect(),
    })
}

/// Decodes the body of an error response. Returns `None` if it is not a `Status`, for example because a proxy
/// sent it.
pub fn read_status(media_type: MediaType, body: &Bytes) -> Option<ApiStatus> {
    match media_type {
        MediaType::Protobuf => Some(protobuf::read_status(&protobuf::read_object(body).ok()?)),
        MediaType::Json => serde_json::from_slice(body).ok(),
    }
}

#[derive(Deserialize)]
struct JsonEvent<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Deserialize)]
struct JsonObject {
    metadata: ObjectMeta,
}

#[derive(Deserialize)]
struct JsonList<'a> {
    metadata: ListMeta,
    /// Some servers send null for an empty list.
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}
