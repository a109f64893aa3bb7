//! Sends responses. If the client has reset the stream, nothing is sent, and the stream's `Reset` event ends
//! the call.

use std::sync::LazyLock;

use bytes::Bytes;
use http::HeaderMap;
use pods_api_net::http2::{Connection, FieldBlock, StreamId};
use tonic::Code;

use super::head::NotGrpc;
use super::status::{Status, encode_bin};
use crate::pod::Revision;
use crate::watch::EventMessage;

/// The header fields of every gRPC response.
const HEAD_FIELDS: [(&str, &str); 2] = [(":status", "200"), ("content-type", "application/grpc")];

/// The head of a successful response without a revision.
static OK_HEAD: LazyLock<FieldBlock> = LazyLock::new(|| FieldBlock::forever(&HEAD_FIELDS));

/// The trailers of a call that succeeded.
pub(super) static OK_TRAILERS: LazyLock<FieldBlock> =
    LazyLock::new(|| FieldBlock::forever(&[("grpc-status", "0")]));

/// Sends the heads of successful responses. Keeps the last one with a revision, which changes only with the
/// pods.
#[derive(Debug, Default)]
pub(super) struct ResponseHeads(Option<(Revision, FieldBlock)>);

impl ResponseHeads {
    /// Sends the head of a response, with the revision in the field `x-pods-api-revision`.
    pub(super) fn send(&mut self, http2: &mut Connection, stream: StreamId, revision: Option<Revision>) {
        let head = match (revision, &self.0) {
            (None, _) => OK_HEAD.clone(),
            (Some(revision), Some((known, head))) if *known == revision => head.clone(),
            (Some(revision), _) => {
                let text = revision.to_string();
                let [status, content_type] = HEAD_FIELDS;
                let head = FieldBlock::new(&[status, content_type, ("x-pods-api-revision", &text)]);
                self.0 = Some((revision, head.clone()));
                head
            }
        };
        send_fields(http2, stream, head, false);
    }
}

/// Sends a header or trailer section.
pub(super) fn send_fields(http2: &mut Connection, stream: StreamId, fields: FieldBlock, end_stream: bool) {
    let _ = http2.send_headers(stream, fields, end_stream);
}

/// Sends a part of a body.
pub(super) fn send_data(http2: &mut Connection, stream: StreamId, data: Bytes) {
    let _ = http2.send_data(stream, data, false);
}

/// Sends an event of a watch.
pub(super) fn send_event(http2: &mut Connection, stream: StreamId, message: EventMessage) {
    match message {
        EventMessage::Parts([head, rest]) => {
            send_data(http2, stream, head);
            send_data(http2, stream, rest);
        }
        EventMessage::Frame(frame) => {
            let _ = http2.send_shared(stream, frame);
        }
    }
}

/// Sends an error instead of an answer.
pub(super) fn send_error(http2: &mut Connection, stream: StreamId, status: &Status) {
    send_fields(http2, stream, trailers_only(status), true);
}

/// Answers a request that is not gRPC with an HTTP error.
pub(super) fn send_http_error(http2: &mut Connection, stream: StreamId, error: NotGrpc, method: &[u8]) {
    const EXPLANATION: &[u8] = b"this socket speaks gRPC: use a gRPC client, or `pods-api get pods`\n";
    let content_type = ("content-type", "text/plain; charset=utf-8");
    let fields = match error {
        NotGrpc::Method => FieldBlock::new(&[(":status", "405"), content_type, ("allow", "POST")]),
        NotGrpc::ContentType => FieldBlock::new(&[(":status", "415"), content_type]),
    };
    let is_head = method == b"HEAD";
    send_fields(http2, stream, fields, is_head);
    if !is_head {
        let _ = http2.send_data(stream, Bytes::from_static(EXPLANATION), true);
    }
}

/// The trailers of a call that failed.
pub(super) fn trailers(status: &Status) -> FieldBlock {
    FieldBlock::new(&status_fields(status))
}

/// The status in the trailers of a tower service.
pub(super) fn tower_code(trailers: &HeaderMap) -> Code {
    trailers.get("grpc-status").map_or(Code::Unknown, |status| Code::from_bytes(status.as_bytes()))
}

/// A whole answer without a body ("Trailers-Only" in gRPC over HTTP/2).
fn trailers_only(status: &Status) -> FieldBlock {
    let mut fields = HEAD_FIELDS.map(|(name, value)| (name, value.to_owned())).to_vec();
    fields.extend(status_fields(status));
    if status.code == Code::Unimplemented {
        // If the client used an unsupported encoding, this names one that it can use.
        fields.push(("grpc-accept-encoding", "identity".into()));
    }
    FieldBlock::new(&fields)
}

/// The header section of a tower service's response.
pub(super) fn tower_head(headers: &HeaderMap) -> FieldBlock {
    let mut fields: Vec<(&[u8], &[u8])> = vec![(b":status", b"200")];
    fields.extend(headers.iter().map(|(name, value)| (name.as_ref(), value.as_bytes())));
    FieldBlock::new(&fields)
}

/// The trailers of a tower service's response.
pub(super) fn tower_trailers(headers: &HeaderMap) -> FieldBlock {
    FieldBlock::new(&headers.iter().collect::<Vec<_>>())
}

fn status_fields(status: &Status) -> Vec<(&'static str, String)> {
    let mut fields = vec![("grpc-status", (status.code as i32).to_string())];
    if !status.message.is_empty() {
        fields.push(("grpc-message", status.encoded_message()));
    }
    if let Some(details) = status.details() {
        fields.push(("grpc-status-details-bin", encode_bin(&details)));
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_without_a_body_is_one_section() {
        let status = Status::new(Code::NotFound, "pod with UID x not found");
        let expected = FieldBlock::new(&[
            (":status", "200"),
            ("content-type", "application/grpc"),
            ("grpc-status", "5"),
            ("grpc-message", "pod with UID x not found"),
        ]);
        assert_eq!(trailers_only(&status), expected);
    }

    #[test]
    fn error_for_an_unsupported_encoding_names_a_supported_one() {
        let block = trailers_only(&Status::new(Code::Unimplemented, ""));
        let text = String::from_utf8_lossy(block.as_bytes()).into_owned();
        assert!(text.contains("grpc-accept-encoding") && text.ends_with("identity"), "{text:?}");
    }
}
