//! The simplest protocol that moves the same bytes as HTTP/2. Its server, `floor`, is a reference without
//! HTTP/2. It is not a lower bound: a server that combines more writes, or sends without a copy, can cost
//! less.
//!
//! A request has [`REQUEST_BYTES`], like a GetPod request over HTTP/2 whose fields are in the HPACK table:
//! the kind, the length of the UID, the UID, and zeros. A response begins with two little-endian `u32`, the
//! lengths of message and padding. Then come the gRPC Length-Prefixed-Message, and padding in place of
//! HTTP/2's frame headers.

mod session;

pub(crate) use session::open_session;

/// The name of the server in results.
pub(crate) const NAME: &str = "floor";

pub(crate) const REQUEST_BYTES: usize = 68;
pub(crate) const LENGTHS_BYTES: usize = 8;
pub(crate) const KIND_GET: u8 = 1;
pub(crate) const KIND_LIST: u8 = 2;
pub(crate) const KIND_WATCH: u8 = 3;

const FRAME_HEADER_BYTES: usize = 9;
const FRAME_PAYLOAD_BYTES: usize = 16_384;
/// HEADERS with two indexed fields, and trailers with one.
const UNARY_BYTES: usize = 2 * FRAME_HEADER_BYTES + 3;

/// The padding after the message of a unary response.
pub(crate) fn unary_padding(message_bytes: usize) -> usize {
    UNARY_BYTES + data_frames(message_bytes) * FRAME_HEADER_BYTES - LENGTHS_BYTES
}

/// The padding after a message of a watch.
pub(crate) fn stream_padding(message_bytes: usize) -> usize {
    data_frames(message_bytes) * FRAME_HEADER_BYTES - LENGTHS_BYTES
}

fn data_frames(message_bytes: usize) -> usize {
    message_bytes.div_ceil(FRAME_PAYLOAD_BYTES).max(1)
}

/// Returns the two lengths before a message.
pub(crate) fn lengths(message_bytes: usize, padding_bytes: usize) -> [u8; LENGTHS_BYTES] {
    let mut lengths = [0; LENGTHS_BYTES];
    lengths[..4].copy_from_slice(&(message_bytes as u32).to_le_bytes());
    lengths[4..].copy_from_slice(&(padding_bytes as u32).to_le_bytes());
    lengths
}
