//! Reads `Length-Prefixed-Message`s: a compressed flag (1 byte), the length (4 bytes, big endian), and the
//! message.

use bytes::{BufMut as _, Bytes, BytesMut};
use tonic::Code;

use super::status::Status;

/// The length of a message's prefix.
pub(super) const PREFIX_BYTES: usize = 5;

/// The largest request message. The longest useful one is a Lookup by a cgroup path of 4,096 bytes.
pub(super) const MAX_REQUEST_BYTES: usize = 8 << 10;

/// Reads the messages of one request from DATA frames, which can split them anywhere.
#[derive(Debug, Default)]
pub(super) struct MessageReader {
    buffer: BytesMut,
}

impl MessageReader {
    /// Appends received bytes. This copies them, which [`whole_message`] avoids for a message that arrives in
    /// one piece.
    pub(super) fn push(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// Returns the next message. `None` if it is incomplete.
    ///
    /// # Errors
    /// As [`MessageReader::next_framed`].
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.next_framed()?.map(|message| message.slice(PREFIX_BYTES..)))
    }

    /// Returns the next message with its prefix. `None` if it is incomplete.
    ///
    /// # Errors
    /// INTERNAL for a compressed message, because the request names no encoding, and RESOURCE_EXHAUSTED for
    /// one that is longer than [`MAX_REQUEST_BYTES`].
    pub(super) fn next_framed(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let length = message_length(*prefix)?;
        if self.buffer.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        Ok(Some(self.buffer.split_to(PREFIX_BYTES + length).freeze()))
    }

    /// Whether a part of a message has arrived.
    #[must_use]
    pub(super) fn is_partial(&self) -> bool {
        !self.buffer.is_empty()
    }
}

/// Returns the message of a unary request if `data` contains exactly this message. This is the common case,
/// and needs no copy.
///
/// # Errors
/// As [`MessageReader::next`].
pub(super) fn whole_message(data: &Bytes) -> Result<Option<Bytes>, Status> {
    let Some(prefix) = data.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = message_length(*prefix)?;
    Ok((data.len() == PREFIX_BYTES + length).then(|| data.slice(PREFIX_BYTES..)))
}

/// Returns an encoded message with its prefix.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut framed = with_prefix(message.len());
    framed.put_slice(message);
    framed.freeze()
}

/// Encodes a message, with its prefix.
pub(super) fn encode(message: &impl prost::Message) -> Bytes {
    let mut framed = with_prefix(message.encoded_len());
    message.encode(&mut framed).expect("the buffer grows");
    framed.freeze()
}

/// Returns a buffer that contains the prefix of a message, and has space for the message.
fn with_prefix(length: usize) -> BytesMut {
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).expect("a message has less than 4 GiB"));
    framed
}

/// Reads the length in the prefix of a message. Rejects a message that is compressed or too long.
fn message_length([flag, length @ ..]: [u8; PREFIX_BYTES]) -> Result<usize, Status> {
    match flag {
        0 => {}
        // The client sets the flag without a grpc-encoding header.
        1 => {
            return Err(Status::new(
                Code::Internal,
                "message has the compressed flag set, but the request has no grpc-encoding",
            ));
        }
        _ => {
            return Err(Status::new(
                Code::Internal,
                format!("message prefix has the invalid flag byte {flag}"),
            ));
        }
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_REQUEST_BYTES {
        return Err(Status::new(
            Code::ResourceExhausted,
            format!("request message of {length} bytes is larger than the limit of {MAX_REQUEST_BYTES}"),
        ));
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_can_be_split_anywhere() {
        let stream = [framed(b"first"), framed(b""), framed(&[7; 1000])].concat();
        for step in [1, 2, 3, 5, 7, 1000, stream.len()] {
            let (mut reader, mut messages) = (MessageReader::default(), Vec::new());
            for part in stream.chunks(step) {
                reader.push(part);
                while let Some(message) = reader.next().unwrap() {
                    messages.push(message);
                }
            }
            assert!(!reader.is_partial());
            assert_eq!(messages, [&b"first"[..], &b""[..], &[7; 1000][..]], "in steps of {step}");
        }
    }

    #[test]
    fn complete_message_is_not_copied() {
        let data = framed(b"abc");
        let message = whole_message(&data).unwrap().unwrap();
        assert_eq!((&*message, message.as_ptr()), (&b"abc"[..], data[5..].as_ptr()));
        assert_eq!(whole_message(&data.slice(..6)).unwrap(), None);
        assert_eq!(whole_message(&data.slice(..4)).unwrap(), None);
    }

    #[test]
    fn compressed_flag_without_encoding_is_internal() {
        let mut reader = MessageReader::default();
        reader.push(&[1, 0, 0, 0, 0]);
        assert_eq!(reader.next().unwrap_err().code, Code::Internal);
        assert_eq!(whole_message(&Bytes::from_static(&[9, 0, 0, 0, 0])).unwrap_err().code, Code::Internal);
    }

    #[test]
    fn message_that_is_too_long_is_rejected_before_it_arrives() {
        let mut reader = MessageReader::default();
        reader.push(&[0, 0xff, 0xff, 0xff, 0xff]);
        assert_eq!(reader.next().unwrap_err().code, Code::ResourceExhausted);
    }
}
