//! Finds the events in the body of a watch of the API server. No I/O.

use bytes::{Buf as _, Bytes, BytesMut};

/// The longest event that is accepted.
///
/// By default, etcd stores objects of up to 1.5 MiB, and the API server accepts 3 MiB. Some clusters raise
/// the limit of etcd, and JSON encodes some characters in six bytes. 16 MiB is enough for both.
pub(super) const MAX_EVENT_BYTES: usize = 16 << 20;

/// In a protobuf watch, a big-endian length of four bytes precedes each event.
const LENGTH_BYTES: usize = 4;

/// An event is longer than [`MAX_EVENT_BYTES`].
#[derive(Debug, thiserror::Error)]
#[error("an event of {0} bytes; at most {MAX_EVENT_BYTES} are accepted")]
pub(super) struct EventTooLong(usize);

/// Buffers at most [`MAX_EVENT_BYTES`] and one piece of a body.
#[derive(Debug, Default)]
pub(super) struct EventBuffer {
    buffer: BytesMut,
    /// The number of bytes that were searched for a line break.
    searched: usize,
}

impl EventBuffer {
    /// Appends the next piece of the body.
    pub(super) fn push(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the next protobuf event, or `None` if it is not complete yet.
    pub(super) fn next_frame(&mut self) -> Result<Option<Bytes>, EventTooLong> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        check_length(length)?;
        if self.buffer.len() - LENGTH_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    /// Returns the next JSON event, or `None` if it is not complete yet. Each is one line, because JSON
    /// escapes line breaks in strings.
    pub(super) fn next_line(&mut self) -> Result<Option<Bytes>, EventTooLong> {
        while let Some(at) = memchr::memchr(b'\n', &self.buffer[self.searched..]) {
            let line = self.buffer.split_to(self.searched + at).freeze();
            self.buffer.advance(1);
            self.searched = 0;
            check_length(line.len())?;
            if !line.trim_ascii().is_empty() {
                return Ok(Some(line));
            }
        }
        self.searched = self.buffer.len();
        check_length(self.buffer.len())?;
        Ok(None)
    }
}

fn check_length(length: usize) -> Result<(), EventTooLong> {
    if length > MAX_EVENT_BYTES { Err(EventTooLong(length)) } else { Ok(()) }
}
