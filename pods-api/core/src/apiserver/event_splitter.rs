//! Splits the body of a watch into events. No I/O.

use crate::apiserver::event_buffer::EventBuffer;
use bytes::Bytes;

use super::response::{MalformedResponse, MediaType};

/// Buffers the body of a watch and returns its events.
#[derive(Debug)]
pub struct EventSplitter {
    media_type: MediaType,
    buffer: EventBuffer,
}

impl EventSplitter {
    /// Creates a splitter for one body.
    pub fn new(media_type: MediaType) -> Self {
        Self { media_type, buffer: EventBuffer::default() }
    }

    /// Appends the next piece of the body.
    pub fn push(&mut self, piece: &[u8]) {
        self.buffer.push(piece);
    }

    /// Whether the buffer is empty. If the body ends otherwise, its last event is incomplete.
    pub fn is_between_events(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the next event, or `None` if it is not complete yet.
    ///
    /// # Errors
    /// The event is longer than 16 MiB.
    pub fn next_event(&mut self) -> Result<Option<Bytes>, MalformedResponse> {
        let event = match self.media_type {
            MediaType::Protobuf => self.buffer.next_frame(),
            MediaType::Json => self.buffer.next_line(),
        };
        event.map_err(|error| MalformedResponse::new(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use crate::apiserver::event_buffer::MAX_EVENT_BYTES;

    use super::*;

    fn split(media_type: MediaType, body: &[u8], piece: usize) -> Vec<Bytes> {
        let mut splitter = EventSplitter::new(media_type);
        let mut events = Vec::new();
        for piece in body.chunks(piece) {
            splitter.push(piece);
            while let Some(event) = splitter.next_event().unwrap() {
                events.push(event);
            }
        }
        assert!(splitter.is_between_events());
        events
    }

    #[test]
    fn events_do_not_depend_on_the_size_of_the_pieces() {
        for piece in 1..12 {
            let frames = split(MediaType::Protobuf, b"\0\0\0\x03abc\0\0\0\0\0\0\0\x01d", piece);
            assert_eq!(frames, ["abc", "", "d"], "{piece}");
            assert_eq!(split(MediaType::Json, b"{1}\n\n \r\n{23}\r\n", piece), ["{1}", "{23}\r"], "{piece}");
        }
    }

    #[test]
    fn incomplete_event_is_detected() {
        for (media_type, body) in [(MediaType::Protobuf, &b"\0\0\0\x03ab"[..]), (MediaType::Json, b"{1")] {
            let mut splitter = EventSplitter::new(media_type);
            splitter.push(body);
            assert_eq!(splitter.next_event().unwrap(), None);
            assert!(!splitter.is_between_events());
        }
    }

    #[test]
    fn event_that_is_too_long_is_rejected() {
        let mut splitter = EventSplitter::new(MediaType::Protobuf);
        splitter.push(&u32::MAX.to_be_bytes());
        assert!(splitter.next_event().is_err());
        let mut splitter = EventSplitter::new(MediaType::Json);
        splitter.push(&vec![b' '; MAX_EVENT_BYTES + 1]);
        assert!(splitter.next_event().is_err());
    }
}
