//! The events that a connection reports to its owner.

use bytes::{Buf, Bytes};

use super::error::ErrorCode;

/// Identifies a stream of a connection, also after it has closed. Contains the slot, so that finding the
/// stream needs no search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    pub(super) number: u32,
    pub(super) slot: u32,
}

impl StreamId {
    /// The stream identifier of RFC 9113.
    #[must_use]
    pub fn number(self) -> u32 {
        self.number
    }

    /// The slot of the stream. While it is open, no other stream of the connection has the same one.
    #[must_use]
    pub fn slot(self) -> usize {
        self.slot as usize
    }
}

/// An event on a connection, for its owner.
#[derive(Debug)]
pub enum ConnectionEvent {
    /// The header section of a request has arrived.
    Request {
        /// The stream for the response.
        stream: StreamId,
        /// The header section.
        head: RequestHead,
        /// Whether the request has no body.
        end_stream: bool,
    },
    /// A part of a request's body has arrived, or the request has ended. The bytes use up the flow-control
    /// windows until the owner calls [`Connection::consume`](super::Connection::consume).
    Data {
        /// The request's stream.
        stream: StreamId,
        /// The bytes. Empty only with `end_stream`.
        data: Bytes,
        /// Whether the request has ended. It can have ended with trailers, which the connection checks and
        /// drops.
        end_stream: bool,
    },
    /// The stream of a request was reset, by the peer or because the peer has violated a rule. It is closed
    /// now. If the peer has not read the response, the code is [`ErrorCode::ENHANCE_YOUR_CALM`].
    Reset {
        /// The stream.
        stream: StreamId,
        /// The reason.
        code: ErrorCode,
    },
    /// The size of the body that is queued on a stream has fallen to
    /// [`Http2Config::send_low_water`](super::Http2Config::send_low_water) or below.
    Writable {
        /// The stream.
        stream: StreamId,
    },
    /// The connection and all its streams have closed. This is the last event. Gather once more, to send the
    /// reason to the peer.
    ConnectionClosed {
        /// The reason. [`ErrorCode::NO_ERROR`] if there was no error.
        code: ErrorCode,
        /// Describes the reason.
        reason: &'static str,
    },
}

/// A part of a buffer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(super) start: u32,
    pub(super) len: u32,
}

impl Span {
    pub(super) fn of(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..][..self.len as usize]
    }
}

/// The header section of a request.
///
/// Drop this soon, because it keeps a few kilobytes of the connection's memory in use.
#[derive(Clone, Debug)]
pub struct RequestHead {
    pub(super) buffer: Bytes,
    pub(super) method: Span,
    pub(super) path: Span,
    /// Where the regular fields begin in the buffer.
    pub(super) fields: u32,
    pub(super) content_length: Option<u64>,
}

impl RequestHead {
    /// The size of the decoded header section in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.buffer.len()
    }

    /// The `:method` pseudo-header field. Never empty.
    #[must_use]
    pub fn method(&self) -> &[u8] {
        self.method.of(&self.buffer)
    }

    /// The `:path` pseudo-header field. Empty for a CONNECT request.
    #[must_use]
    pub fn path(&self) -> &[u8] {
        self.path.of(&self.buffer)
    }

    /// The regular fields, in order.
    #[must_use]
    pub fn fields(&self) -> FieldIter<'_> {
        FieldIter { rest: &self.buffer[self.fields as usize..] }
    }
}

/// An iterator over names and values.
#[derive(Clone, Debug)]
pub struct FieldIter<'a> {
    /// For each field, the lengths of its name and value as `u32`, and then both.
    rest: &'a [u8],
}

impl<'a> Iterator for FieldIter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let name_len = self.rest.get_u32_ne() as usize;
        let value_len = self.rest.get_u32_ne() as usize;
        let (name, rest) = self.rest.split_at(name_len);
        let (value, rest) = rest.split_at(value_len);
        self.rest = rest;
        Some((name, value))
    }
}
