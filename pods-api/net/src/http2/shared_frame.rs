//! DATA frames that connections share.

use bytes::Bytes;

use super::frame::{FrameHeader, FrameKind, HEADER_LEN, MIN_MAX_FRAME_SIZE};
use super::writer::COPY_LIMIT;

/// The stream of a client's first request.
const FIRST_STREAM: u32 = 1;

/// A complete DATA frame, encoded once for all connections that send its payload.
///
/// Its header has the number of a connection's first stream, because most clients open their watch there. So
/// the first stream sends the frame unchanged. Other streams write their own header, and send only the
/// payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedFrame(Bytes);

impl SharedFrame {
    /// Copies the parts of the payload into a frame. `None` if sharing it would save nothing: connections
    /// copy small payloads anyway, and have to split large ones.
    #[must_use]
    pub fn new(parts: &[Bytes]) -> Option<Self> {
        let length = parts.iter().map(Bytes::len).sum();
        if length <= COPY_LIMIT || length > MIN_MAX_FRAME_SIZE as usize {
            return None;
        }
        let mut frame = Vec::with_capacity(HEADER_LEN + length);
        let header = FrameHeader { length, kind: FrameKind::DATA, flags: 0, stream: FIRST_STREAM };
        frame.extend_from_slice(&header.encode());
        for part in parts {
            frame.extend_from_slice(part);
        }
        // `Bytes::from` would allocate the reference count only when the first connection clones the frame.
        Some(Self(Bytes::from_owner(frame)))
    }

    /// The payload, without a copy.
    #[must_use]
    pub fn payload(&self) -> Bytes {
        self.0.slice(HEADER_LEN..)
    }

    /// The size of the payload.
    #[must_use]
    pub fn payload_len(&self) -> usize {
        self.0.len() - HEADER_LEN
    }

    /// Whether this is exactly the frame with which `stream` would send its next `length` bytes.
    pub(super) fn is_frame_of(&self, stream: u32, length: usize) -> bool {
        stream == FIRST_STREAM && length == self.payload_len()
    }

    /// The header and the payload.
    pub(super) fn into_bytes(self) -> Bytes {
        self.0
    }
}
