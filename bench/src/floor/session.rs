//! The client side of the protocol of `floor`.

use std::collections::VecDeque;

use anyhow::bail;
use pods_bench::client::{CallEvent, EncodedCall, MessageAssembler, PodsMethod, Session, Settings};
use tonic::Code;

use super::{KIND_GET, KIND_LIST, KIND_WATCH, LENGTHS_BYTES, REQUEST_BYTES};

/// One connection. Responses have the order of the requests. After a watch, the connection allows no other
/// call.
struct FloorSession {
    out: Vec<u8>,
    /// The tags of the calls whose responses are not complete, in order.
    waiting: VecDeque<u64>,
    /// The tag of the watch.
    watch: Option<u64>,
    /// The received part of the lengths that begin a response.
    lengths: Vec<u8>,
    /// How much of the current message and of its padding is missing.
    message_bytes: usize,
    padding_bytes: usize,
    assembler: MessageAssembler,
}

/// Starts the protocol of a new connection.
pub(crate) fn open_session(settings: Settings) -> Box<dyn Session> {
    Box::new(FloorSession::new(settings.capture_bytes))
}

impl FloorSession {
    fn new(capture_bytes: usize) -> Self {
        Self {
            out: Vec::new(),
            waiting: VecDeque::new(),
            watch: None,
            lengths: Vec::new(),
            message_bytes: 0,
            padding_bytes: 0,
            assembler: MessageAssembler::new(capture_bytes),
        }
    }
}

impl Session for FloorSession {
    fn start(&mut self, call: &EncodedCall, tag: u64) -> bool {
        if self.watch.is_some() || (call.method == PodsMethod::Watch && !self.waiting.is_empty()) {
            return false;
        }
        let kind = match call.method {
            PodsMethod::Get => KIND_GET,
            PodsMethod::List => KIND_LIST,
            PodsMethod::Watch => KIND_WATCH,
            PodsMethod::Lookup => unreachable!("only pods-api is asked to look up pods"),
        };
        // An encoded GetPodRequest is a field number, the length of the UID, and the UID. `floor` needs no
        // field number.
        let uid = call.request.get(1..).unwrap_or_default();
        let end = self.out.len() + REQUEST_BYTES;
        self.out.push(kind);
        self.out.extend_from_slice(&uid[..uid.len().min(REQUEST_BYTES - 1)]);
        self.out.resize(end, 0);
        if call.method == PodsMethod::Watch {
            self.watch = Some(tag);
        } else {
            self.waiting.push_back(tag);
        }
        true
    }

    fn receive(&mut self, mut bytes: &[u8], on: &mut dyn FnMut(CallEvent<'_>)) -> anyhow::Result<()> {
        while !bytes.is_empty() {
            if self.message_bytes > 0 {
                let take = bytes.len().min(self.message_bytes);
                let Some(tag) = self.watch.or(self.waiting.front().copied()) else {
                    bail!("response without a request")
                };
                self.assembler
                    .push(&bytes[..take], |length, head| on(CallEvent::Message { tag, length, head }))?;
                self.message_bytes -= take;
                bytes = &bytes[take..];
            } else if self.padding_bytes > 0 {
                let take = bytes.len().min(self.padding_bytes);
                self.padding_bytes -= take;
                bytes = &bytes[take..];
                if self.padding_bytes == 0
                    && self.watch.is_none()
                    && let Some(tag) = self.waiting.pop_front()
                {
                    on(CallEvent::End { tag, code: Code::Ok, message: "" });
                }
            } else {
                let take = bytes.len().min(LENGTHS_BYTES - self.lengths.len());
                self.lengths.extend_from_slice(&bytes[..take]);
                bytes = &bytes[take..];
                if let Some((message, padding)) = self.lengths.split_first_chunk::<4>()
                    && let Some(padding) = padding.first_chunk::<4>()
                {
                    self.message_bytes = u32::from_le_bytes(*message) as usize;
                    self.padding_bytes = u32::from_le_bytes(*padding) as usize;
                    self.lengths.clear();
                }
            }
        }
        Ok(())
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::floor::{lengths, unary_padding};

    #[test]
    fn responses_are_assigned_in_order_however_the_bytes_are_split() {
        let mut bytes = Vec::new();
        for message in [&b"\0\0\0\0\x03abc"[..], b"\0\0\0\0\0"] {
            let padding = unary_padding(message.len());
            bytes.extend_from_slice(&lengths(message.len(), padding));
            bytes.extend_from_slice(message);
            bytes.resize(bytes.len() + padding, 0);
        }
        for step in 1..=bytes.len() {
            let mut session = FloorSession::new(0);
            assert!(session.start(&EncodedCall::get("uid"), 5) && session.start(&EncodedCall::list(), 6));
            assert_eq!(session.output().len(), 2 * REQUEST_BYTES);
            assert_eq!(session.output()[..6], [KIND_GET, 3, b'u', b'i', b'd', 0]);
            let mut seen = Vec::new();
            for chunk in bytes.chunks(step) {
                session
                    .receive(chunk, &mut |event| {
                        seen.push(match event {
                            CallEvent::Message { tag, length, .. } => (tag, length),
                            CallEvent::End { tag, .. } => (tag, usize::MAX),
                        });
                    })
                    .unwrap();
            }
            assert_eq!(seen, [(5, 3), (5, usize::MAX), (6, 0), (6, usize::MAX)]);
        }
    }

    #[test]
    fn watch_allows_no_other_call() {
        let mut session = FloorSession::new(0);
        assert!(session.start(&EncodedCall::watch(), 0));
        assert!(!session.start(&EncodedCall::list(), 1));
    }
}
