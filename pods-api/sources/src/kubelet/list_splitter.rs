//! Splits the answer to `ListPods` into pods while it arrives. No I/O.
//!
//! The answer is one gRPC message with all pods. The generated client would keep it in memory as a whole.

use bytes::{Buf as _, Bytes, BytesMut};
use pods_api_wire::varint::Fields;

use super::error::UpstreamError;

/// `ListPodsResponse.pods`.
const PODS_FIELD: u32 = 1;

/// Buffers the part of a body that is not a whole pod yet.
#[derive(Debug, Default)]
pub(super) struct ListSplitter {
    buffer: BytesMut,
    /// The length of the rest of the message, from the start of `buffer`. `None` until its prefix has
    /// arrived.
    rest: Option<usize>,
}

impl ListSplitter {
    /// The size of the incomplete pod, once [`Self::next_pod`] has returned all others.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Appends the next piece of the body.
    pub(super) fn push(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
    }

    /// Takes the next pod from the part of a `ListPods` response that has arrived. Returns `None` if more
    /// bytes are needed. The pod is a slice of a larger buffer.
    pub(super) fn next_pod(&mut self) -> Result<Option<Bytes>, UpstreamError> {
        // `rest` is the number of bytes of the gRPC message that have not been taken yet. It is known once
        // the length prefix of the message has arrived.
        if self.rest.is_none() {
            self.rest = self.take_prefix()?;
        }
        let Some(rest) = &mut self.rest else { return Ok(None) };
        if self.buffer.len() > *rest {
            return Err(UpstreamError::MalformedList("it has more than one message"));
        }

        // A field that cannot be read may only be incomplete. If it is malformed, `finish` fails.
        while let Some(Ok(field)) = Fields::new(&self.buffer).next() {
            let field_bytes = field.raw.len();
            *rest -= field_bytes;
            if field.number != PODS_FIELD {
                self.buffer.advance(field_bytes);
                continue;
            }
            let pod = field.bytes().ok_or(UpstreamError::MalformedList("a pod has the wrong wire type"))?;
            // The pod follows the tag and the length of its field.
            let pod_at = field_bytes - pod.len();
            let whole_field = self.buffer.split_to(field_bytes).freeze();
            return Ok(Some(whole_field.slice(pod_at..)));
        }
        Ok(None)
    }

    /// Checks at the end of the body that the whole message was returned.
    pub(super) fn finish(self) -> Result<(), UpstreamError> {
        match self.rest {
            Some(0) => Ok(()),
            _ => Err(UpstreamError::MalformedList("its message is incomplete, or is not protobuf")),
        }
    }

    /// Returns the length of the message, or `None` if its prefix is not complete yet.
    fn take_prefix(&mut self) -> Result<Option<usize>, UpstreamError> {
        let Some(prefix @ [compressed_flag, length @ ..]) = self.buffer.first_chunk::<5>().copied() else {
            return Ok(None);
        };
        if compressed_flag != 0 {
            return Err(UpstreamError::MalformedList("its message is compressed"));
        }
        let length = u32::from_be_bytes(length) as usize;
        self.buffer.advance(prefix.len());
        Ok(Some(length))
    }
}

#[cfg(test)]
mod tests {
    use pods_api_core::pod::put_message_prefix;
    use pods_api_proto::v1alpha1::ListPodsResponse;
    use pods_api_wire::varint::{put_length_field, put_varint_field};
    use prost::Message as _;

    use super::*;

    fn body_of(message: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        put_message_prefix(&mut body, message.len());
        body.extend_from_slice(message);
        body
    }

    /// A list of three pods, with fields of a newer kubelet between them.
    fn message() -> Vec<u8> {
        let mut message = Vec::new();
        for pod in [&b"first"[..], b"", &[7; 200]] {
            put_length_field(&mut message, PODS_FIELD, pod);
            put_varint_field(&mut message, 20, 300);
            put_length_field(&mut message, 21, b"newer");
        }
        message
    }

    fn split(body: &[u8], piece_bytes: usize) -> Result<Vec<Bytes>, UpstreamError> {
        let mut splitter = ListSplitter::default();
        let mut pods = Vec::new();
        for piece in body.chunks(piece_bytes) {
            splitter.push(piece);
            while let Some(pod) = splitter.next_pod()? {
                pods.push(pod);
            }
        }
        splitter.finish()?;
        Ok(pods)
    }

    #[test]
    fn pods_do_not_depend_on_the_size_of_the_pieces() {
        for message in [message(), Vec::new()] {
            let expected = ListPodsResponse::decode(&*message).unwrap().pods;
            let body = body_of(&message);
            for piece_bytes in 1..=body.len() {
                assert_eq!(split(&body, piece_bytes).unwrap(), expected, "{piece_bytes}");
            }
        }
    }

    #[test]
    fn list_that_breaks_off_anywhere_is_an_error() {
        let body = body_of(&message());
        for length in 0..body.len() {
            let result = split(&body[..length], 7);
            assert!(result.is_err(), "{length}: {result:?}");
        }
    }

    #[test]
    fn answer_that_no_kubelet_sends_is_an_error() {
        let cases: [(&[u8], &str); 5] = [
            (&[body_of(b""), body_of(&message())].concat(), "more than one message"),
            (b"\x01\0\0\0\0", "compressed"),
            (b"\0\xff\xff\xff\xff", "incomplete"),
            (&body_of(b"\x08\x01"), "wrong wire type"),
            (&body_of(b"\x0a\x05abc"), "not protobuf"),
        ];
        for (body, expected) in cases {
            for piece_bytes in [1, body.len()] {
                let error = split(body, piece_bytes).unwrap_err().to_string();
                assert!(error.contains(expected), "{error}");
            }
        }
    }

    #[test]
    fn damaged_list_is_an_error_or_has_the_pods_that_the_generated_decoder_finds() {
        // These bytes have every kind of field.
        for position in 0..40 {
            for byte in 0..=u8::MAX {
                let mut message = message();
                message[position] = byte;
                if let Ok(pods) = split(&body_of(&message), 30) {
                    let expected = ListPodsResponse::decode(&*message).map(|list| list.pods);
                    assert_eq!(Ok(pods), expected, "{byte} at {position}");
                }
            }
        }
    }
}
