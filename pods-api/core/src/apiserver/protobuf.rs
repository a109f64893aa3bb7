//! Decodes the protobuf messages of the API server: the envelope of each object, watch events, lists and
//! `Status`. The schemas are `pkg/runtime/generated.proto` and `pkg/apis/meta/v1/generated.proto` of
//! apimachinery. No I/O.
//!
//! A generated decoder would copy each pod and drop fields that it does not know.

use bytes::Bytes;
use pods_api_wire::DecodeError;
use pods_api_wire::varint::{Fields, last_field, text_of};

use super::response::{ApiStatus, ListPage, MalformedResponse, ResourceVersion};

/// The bytes before the `runtime.Unknown` of each object.
const MAGIC: &[u8] = b"k8s\0";

/// Reads a `WatchEvent`. Returns its type, and the object without its envelope.
pub(super) fn read_event(event: &Bytes) -> Result<(&str, Bytes), MalformedResponse> {
    // The object is in a `RawExtension {raw = 1}`.
    let object = last_bytes(last_bytes(event, 2)?, 1)?;
    Ok((text_of(event, 1), read_object(&event.slice_ref(object))?))
}

/// Removes the envelope of an object: the magic number and
/// `runtime.Unknown {typeMeta = 1, raw = 2, contentEncoding = 3}`.
pub(super) fn read_object(object: &Bytes) -> Result<Bytes, MalformedResponse> {
    let Some(unknown) = object.strip_prefix(MAGIC) else {
        return Err(MalformedResponse::new("a protobuf object without its magic number"));
    };
    if !last_bytes(unknown, 3)?.is_empty() {
        return Err(MalformedResponse::new("a protobuf object in an unknown content encoding"));
    }
    Ok(object.slice_ref(last_bytes(unknown, 2)?))
}

/// Reads a list `{metadata = 1 {resourceVersion = 2, continue = 3}, items = 2}`.
pub(super) fn read_page(body: &Bytes) -> Result<ListPage, MalformedResponse> {
    let list = read_object(body)?;
    let mut page = ListPage::default();
    let mut metadata = &[][..];
    for field in Fields::new(&list) {
        let field = field?;
        match (field.number, field.bytes()) {
            (1, Some(bytes)) => metadata = bytes,
            (2, Some(pod)) => page.items.push(list.slice_ref(pod)),
            _ => {}
        }
    }
    page.version = ResourceVersion::parse(text_of(metadata, 2))?;
    text_of(metadata, 3).clone_into(&mut page.next);
    Ok(page)
}

/// Reads a `Status` `{message = 3, reason = 4, code = 6}`.
pub(super) fn read_status(status: &[u8]) -> ApiStatus {
    let code = last_field(status, 6).and_then(|code| code.varint()?.try_into().ok());
    ApiStatus {
        code: code.unwrap_or_default(),
        reason: text_of(status, 4).to_owned(),
        message: text_of(status, 3).to_owned(),
    }
}

/// Returns the last value of a length-delimited field. Empty if there is none.
fn last_bytes(message: &[u8], number: u32) -> Result<&[u8], DecodeError> {
    let mut last = &message[..0];
    for field in Fields::new(message) {
        let field = field?;
        if field.number == number
            && let Some(bytes) = field.bytes()
        {
            last = bytes;
        }
    }
    Ok(last)
}
