//! Encodes responses in protobuf or JSON.

use axum::body::Body;
use axum::response::Response;
use http::header;
use prost::encoding::{bytes, int32};
use serde_json::{Value, json};

use crate::Object;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Encoding {
    /// Only for pods, which the function encodes.
    Protobuf(fn(&Value) -> Vec<u8>),
    Json,
}

impl Encoding {
    pub(crate) fn response(self, code: u16, body: impl Into<Body>) -> Response {
        let media_type = match self {
            Self::Protobuf(_) => "application/vnd.kubernetes.protobuf",
            Self::Json => "application/json",
        };
        Response::builder().status(code).header(header::CONTENT_TYPE, media_type).body(body.into()).unwrap()
    }

    /// A response whose body consists of results of [`gzip`].
    pub(crate) fn compressed(self, body: impl Into<Body>) -> Response {
        let mut response = self.response(200, body);
        response.headers_mut().insert(header::CONTENT_ENCODING, header::HeaderValue::from_static("gzip"));
        response
    }

    pub(crate) fn refusal(
        self,
        code: u16,
        reason: &str,
        message: &str,
        retry_after: Option<u32>,
    ) -> Response {
        let mut response = self.response(code, self.status(code, reason, message));
        response.headers_mut().extend(retry_after.map(|seconds| (header::RETRY_AFTER, seconds.into())));
        response
    }

    pub(crate) fn object(self, object: &Object) -> Vec<u8> {
        match self {
            Self::Protobuf(encode) => {
                envelope("Pod", &[encode(&object.json), object.unknown.clone()].concat())
            }
            Self::Json => object.json.to_string().into_bytes(),
        }
    }

    pub(crate) fn event(self, kind: &str, object: &[u8]) -> Vec<u8> {
        match self {
            Self::Protobuf(_) => {
                let event = message(&[(1, kind.as_bytes()), (2, &message(&[(1, object)]))]);
                [&u32::try_from(event.len()).unwrap().to_be_bytes()[..], &event].concat()
            }
            Self::Json => [br#"{"type":""#, kind.as_bytes(), br#"","object":"#, object, b"}\n"].concat(),
        }
    }

    pub(crate) fn bookmark(self, version: u64, ends_initial_events: bool) -> Vec<u8> {
        let mut json = json!({"metadata": {"resourceVersion": version.to_string()}});
        if ends_initial_events {
            json["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        self.event("BOOKMARK", &self.object(&json.into()))
    }

    pub(crate) fn error_event(self, code: u16, reason: &str, message: &str) -> Vec<u8> {
        self.event("ERROR", &self.status(code, reason, message))
    }

    pub(crate) fn list(self, version: u64, next: &str, objects: &[Object]) -> Vec<u8> {
        match self {
            Self::Protobuf(encode) => {
                let metadata =
                    message(&[(1, b""), (2, version.to_string().as_bytes()), (3, next.as_bytes())]);
                let mut list = message(&[(1, &metadata)]);
                for pod in objects {
                    bytes::encode(2, &[encode(&pod.json), pod.unknown.clone()].concat(), &mut list);
                }
                envelope("PodList", &list)
            }
            Self::Json => {
                let items: Vec<_> = objects.iter().map(|object| &object.json).collect();
                let metadata = json!({"resourceVersion": version.to_string(), "continue": next});
                json!({"metadata": metadata, "items": items}).to_string().into_bytes()
            }
        }
    }

    fn status(self, code: u16, reason: &str, text: &str) -> Vec<u8> {
        match self {
            Self::Protobuf(_) => {
                let mut status =
                    message(&[(1, b""), (2, b"Failure"), (3, text.as_bytes()), (4, reason.as_bytes())]);
                int32::encode(6, &code.into(), &mut status);
                envelope("Status", &status)
            }
            Self::Json => {
                let status = json!({"kind": "Status", "status": "Failure", "message": text, "reason": reason, "code": code});
                status.to_string().into_bytes()
            }
        }
    }
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, bytes).unwrap();
    encoder.finish().unwrap()
}

/// Encodes an object with the magic number and a `runtime.Unknown`.
fn envelope(kind: &str, raw: &[u8]) -> Vec<u8> {
    let type_meta = message(&[(1, b"v1"), (2, kind.as_bytes())]);
    [&b"k8s\0"[..], &message(&[(1, &type_meta), (2, raw), (3, b""), (4, b"")])].concat()
}

/// Encodes length-delimited fields.
fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, value) in fields {
        bytes::encode(*number, &value.to_vec(), &mut message);
    }
    message
}
