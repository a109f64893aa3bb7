//! Receives field blocks: requests, trailers, and blocks of closed streams (RFC 9113 sections 4.3, 6.2, 8.1).

use std::time::Instant;

use bytes::Bytes;

use super::connection::{Connection, ShutdownStage};
use super::error::{ConnectionError, ErrorCode};
use super::events::{ConnectionEvent, RequestHead, StreamId};
use super::flow::{DEFAULT_WINDOW, ReceiveWindow};
use super::frame::{self, FrameHeader, flag};
use super::headers::{BlockKind, DecodedBlock, FieldCollector};
use super::streams::{Stream, StreamEnd};

/// The largest field block that the connection stores, as a multiple of the limit for header lists. The
/// connection closes at a larger one, because it would have to store that block only to reject the request.
const BLOCK_FACTOR: usize = 4;

/// The buffer for decoded fields is kept for the next block up to this size.
const KEPT_FIELDS: usize = 4096;

/// A field block that continues in CONTINUATION frames.
#[derive(Debug)]
pub(super) struct IncompleteBlock {
    stream: u32,
    end_stream: bool,
    bytes: Vec<u8>,
    /// When its HEADERS frame arrived.
    pub(super) since: Instant,
}

impl IncompleteBlock {
    pub(super) fn held_bytes(&self) -> usize {
        self.bytes.capacity()
    }
}

impl Connection {
    /// Handles a HEADERS frame. If its field block continues in other frames, stores the beginning.
    pub(super) fn headers(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        let number = header.stream;
        if number.is_multiple_of(2) {
            return Err(ConnectionError::protocol("HEADERS on a stream that a client cannot open"));
        }
        let mut fragment = frame::without_padding(header, payload)?;
        if header.has(flag::PRIORITY) {
            fragment = fragment
                .get(5..)
                .ok_or(ConnectionError::frame_size("HEADERS is too short for its priority"))?;
        }

        let end_stream = header.has(flag::END_STREAM);
        if header.has(flag::END_HEADERS) {
            return self.field_block(number, end_stream, fragment);
        }
        let bytes = fragment.to_vec();
        self.block = Some(Box::new(IncompleteBlock { stream: number, end_stream, bytes, since: self.now }));
        Ok(())
    }

    /// Adds a CONTINUATION frame to the incomplete field block, and handles the block after its last frame.
    pub(super) fn continuation(
        &mut self,
        header: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        let Some(mut block) = self.block.take_if(|block| block.stream == header.stream) else {
            return Err(ConnectionError::protocol("CONTINUATION without HEADERS"));
        };
        if block.bytes.len() + payload.len() > BLOCK_FACTOR * self.config.header_list_limit {
            return Err(ConnectionError::calm("a field block is far too large"));
        }
        block.bytes.extend_from_slice(payload);
        if header.has(flag::END_HEADERS) {
            return self.field_block(block.stream, block.end_stream, &block.bytes);
        }

        self.block = Some(block);
        // Ordinary clients fill every frame but the last.
        if payload.len() < 1024 { self.count_no_op_frame() } else { Ok(()) }
    }

    /// Handles a complete field block. Always decodes it, even if the result is not needed, to keep the
    /// compression state correct.
    fn field_block(&mut self, number: u32, end_stream: bool, block: &[u8]) -> Result<(), ConnectionError> {
        if number > self.last_stream {
            self.last_stream = number;
            return self.request(number, end_stream, block);
        }
        if let Some(stream) = self.streams.find(number) {
            return self.trailers(stream, end_stream, block);
        }

        // The stream has closed, or the client has skipped its number.
        self.decode(BlockKind::Discarded, block)?;
        match self.streams.end_of(number) {
            Some(StreamEnd::ByServer) => self.count_no_op_frame(),
            Some(StreamEnd::ByPeer) => {
                Err(ConnectionError::new(ErrorCode::STREAM_CLOSED, "HEADERS on a closed stream"))
            }
            // Section 5.1.1.
            None => Err(ConnectionError::protocol("a stream identifier does not grow")),
        }
    }

    /// Handles the field block of a new stream: reports the request to the owner, or rejects it.
    fn request(&mut self, number: u32, end_stream: bool, block: &[u8]) -> Result<(), ConnectionError> {
        // A deferred shutdown has waited for this request.
        if matches!(self.shutdown_stage, ShutdownStage::Deferred { .. }) {
            self.shutdown(self.now);
        }

        let is_refused = self.streams.len() >= self.config.max_concurrent_streams as usize
            || self.pending_heads > self.config.max_pending_heads
            || self.shutdown_stage == ShutdownStage::LastStreamFixed;
        if is_refused {
            self.decode(BlockKind::Discarded, block)?;
            return self.stream_error(number, ErrorCode::REFUSED_STREAM);
        }

        let generation = self.decoder.generation();
        if let Some(head) = self.request_cache.get(block, generation).cloned() {
            return self.open_request(number, end_stream, head);
        }
        match self.decode(BlockKind::Request, block)? {
            DecodedBlock::Request(head) => {
                let is_table_unchanged = self.decoder.generation() == generation;
                if is_table_unchanged {
                    self.request_cache.store(block, generation, &head);
                }
                self.open_request(number, end_stream, head)
            }
            DecodedBlock::TooLarge => self.answer_too_large(number, end_stream),
            DecodedBlock::Malformed | DecodedBlock::Other => {
                self.stream_error(number, ErrorCode::PROTOCOL_ERROR)
            }
        }
    }

    /// Answers a request whose header section is too large, without reporting it to the owner.
    fn answer_too_large(&mut self, number: u32, end_stream: bool) -> Result<(), ConnectionError> {
        self.count_reset()?;
        let (stream, _) = self.open(number, end_stream);
        let answer = self.config.too_large.clone();
        // Cannot fail, because the stream has just been opened.
        let _ = self.send_headers(stream, answer, true);
        Ok(())
    }

    /// Opens the stream of a valid request, and reports the request.
    fn open_request(
        &mut self,
        number: u32,
        end_stream: bool,
        head: RequestHead,
    ) -> Result<(), ConnectionError> {
        if end_stream && head.content_length.is_some_and(|length| length > 0) {
            return self.stream_error(number, ErrorCode::PROTOCOL_ERROR); // section 8.1.1
        }
        let (stream, open) = self.open(number, end_stream);
        open.is_reported = true;
        open.content_left = head.content_length;
        self.pending_heads += head.size();
        self.events.push_back(ConnectionEvent::Request { stream, head, end_stream });
        Ok(())
    }

    fn open(&mut self, number: u32, end_stream: bool) -> (StreamId, &mut Stream) {
        self.idle_since = None;
        // Until the client has acknowledged a smaller window, it may use the default one (section 6.9.3).
        let least = if self.handshake_until.is_some() { DEFAULT_WINDOW } else { 0 };
        let window = self.config.initial_window.max(least);
        let (stream, open) = self.streams.open(number, ReceiveWindow::new(window), self.send.new_window());
        open.is_receiving = !end_stream;
        (stream, open)
    }

    /// Handles a field block on an open stream. It must be valid trailers that end the request. The owner
    /// learns only that the request has ended.
    fn trailers(&mut self, stream: StreamId, end_stream: bool, block: &[u8]) -> Result<(), ConnectionError> {
        let decoded = self.decode(BlockKind::Trailers, block)?;
        let Some(open) = self.streams.get_mut(stream) else { return Ok(()) };
        if !open.is_receiving {
            return self.stream_error(stream.number, ErrorCode::STREAM_CLOSED); // section 5.1
        }
        let are_fields_valid = matches!(decoded, DecodedBlock::Other);
        let is_body_short = open.content_left.is_some_and(|left| left > 0);
        if !are_fields_valid || !end_stream || is_body_short {
            return self.stream_error(stream.number, ErrorCode::PROTOCOL_ERROR); // sections 8.1, 8.1.1
        }

        open.is_receiving = false;
        if open.is_reported {
            self.events.push_back(ConnectionEvent::Data { stream, data: Bytes::new(), end_stream });
        }
        Ok(())
    }

    fn decode(&mut self, kind: BlockKind, block: &[u8]) -> Result<DecodedBlock, ConnectionError> {
        let mut collector = FieldCollector::new(kind, &mut self.fields, self.config.header_list_limit);
        let result = self.decoder.decode(block, &mut collector);
        let decoded = collector.finish(&mut self.arena);
        if self.fields.capacity() > KEPT_FIELDS {
            self.fields = Vec::new();
        }
        if result.is_err() {
            return Err(ConnectionError::new(
                ErrorCode::COMPRESSION_ERROR,
                "a field block cannot be decoded",
            ));
        }
        Ok(decoded)
    }
}
