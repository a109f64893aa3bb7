//! Receives bytes, splits them into frames, and handles each frame (RFC 9113 section 6).
//!
//! A frame that has arrived completely is handled without a copy. Only the beginning of an incomplete frame
//! is stored.

use std::time::Instant;

use super::connection::{Connection, ConnectionPhase, SHUTDOWN_PING, ShutdownStage};
use super::error::{ConnectionError, ErrorCode};
use super::events::{ConnectionEvent, StreamId};
use super::frame::{self, FrameHeader, FrameKind, HEADER_LEN, PREFACE, flag};
use super::sender::{BANDWIDTH_PING, PING_DELAY_WRITES};
use super::settings;
use super::streams::StreamEnd;
use super::writer::copy_into;

/// The buffer of an incomplete frame is kept for the next one up to this size.
const KEPT_PARTIAL: usize = 4096;

/// The answer to a client that speaks HTTP/1.1, such as `curl --unix-socket`.
const HTTP1_ANSWER: &[u8] = b"HTTP/1.1 505 HTTP Version Not Supported\r\n\
    content-type: text/plain\r\n\
    content-length: 66\r\n\
    connection: close\r\n\
    \r\n\
    this socket speaks gRPC over HTTP/2 with prior knowledge (no TLS)\n";

impl Connection {
    /// Receives bytes, split anywhere. If the peer has made an error, queues a GOAWAY frame and closes the
    /// connection.
    pub fn receive(&mut self, bytes: &[u8], now: Instant) {
        self.now = now;
        if self.phase == ConnectionPhase::Closed {
            return;
        }
        if let Err(error) = self.read(bytes) {
            self.fail(error);
        }
    }

    /// Handles the preface and each complete frame. Stores the beginning of an incomplete frame for the next
    /// call.
    fn read(&mut self, mut input: &[u8]) -> Result<(), ConnectionError> {
        if let ConnectionPhase::Preface(matched) = self.phase {
            input = self.preface(matched, input)?;
        }
        if !self.partial.is_empty() {
            input = self.complete_partial(input)?;
        }
        while self.phase != ConnectionPhase::Closed
            && let Some(header) = input.first_chunk()
        {
            let header = self.frame_header(header)?;
            let Some((frame, rest)) = input.split_at_checked(HEADER_LEN + header.length) else { break };
            self.frame(header, &frame[HEADER_LEN..])?;
            input = rest;
        }
        if self.phase != ConnectionPhase::Closed {
            self.partial.extend_from_slice(input);
        }
        Ok(())
    }

    /// Compares the input with the rest of the client's preface, of which `matched` bytes have arrived
    /// before. Returns the bytes after it.
    fn preface<'a>(&mut self, matched: usize, input: &'a [u8]) -> Result<&'a [u8], ConnectionError> {
        let expected = &PREFACE[matched..];
        let same = input.iter().zip(expected).take_while(|(byte, expected)| byte == expected).count();
        if same == expected.len() {
            self.phase = ConnectionPhase::Settings;
            settings::append_settings(&self.config, &mut self.send.control);
            return Ok(&input[same..]);
        }
        let Some(&wrong) = input.get(same) else {
            // The input ends within the preface.
            self.phase = ConnectionPhase::Preface(matched + same);
            return Ok(&[]);
        };

        // An HTTP/1.1 request begins with a method in capital letters, where HTTP/2 has "PRI".
        let is_http1 = matched + same <= 3 && wrong.is_ascii_uppercase();
        if is_http1 {
            self.send.control.extend_from_slice(HTTP1_ANSWER);
            self.close(ErrorCode::HTTP_1_1_REQUIRED, "the client speaks HTTP/1.1");
            return Ok(&[]);
        }
        Err(ConnectionError::protocol("the client preface is wrong"))
    }

    /// Adds bytes to the incomplete frame, and handles the frame if it is complete then. Returns the rest of
    /// the input.
    fn complete_partial<'a>(&mut self, input: &'a [u8]) -> Result<&'a [u8], ConnectionError> {
        let mut partial = std::mem::take(&mut self.partial);

        let after_header = fill_up(&mut partial, HEADER_LEN, input);
        let Some(header_bytes) = partial.first_chunk() else {
            self.partial = partial;
            return Ok(after_header);
        };
        let header = self.frame_header(header_bytes)?;

        let frame_len = HEADER_LEN + header.length;
        let after_frame = fill_up(&mut partial, frame_len, after_header);
        if partial.len() < frame_len {
            self.partial = partial;
            return Ok(after_frame);
        }
        self.frame(header, &partial[HEADER_LEN..])?;

        if partial.capacity() <= KEPT_PARTIAL {
            partial.clear();
            self.partial = partial;
        }
        Ok(after_frame)
    }

    /// Reads a frame header. Rejects a frame that is too large before any of its payload is stored (section
    /// 4.2).
    fn frame_header(&self, bytes: &[u8; HEADER_LEN]) -> Result<FrameHeader, ConnectionError> {
        let header = FrameHeader::parse(bytes);
        if header.length > self.config.max_frame_size as usize {
            return Err(ConnectionError::frame_size("a frame is larger than SETTINGS_MAX_FRAME_SIZE"));
        }
        Ok(header)
    }

    /// Checks that a complete frame may come now, and handles it by its type.
    fn frame(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        let is_settings = header.kind == FrameKind::SETTINGS && !header.has(flag::ACK);
        if self.phase == ConnectionPhase::Settings && !is_settings {
            return Err(ConnectionError::protocol("the first frame is not SETTINGS"));
        }
        if self.block.is_some() && header.kind != FrameKind::CONTINUATION {
            return Err(ConnectionError::protocol("a frame interrupts a field block"));
        }

        match header.kind {
            FrameKind::PING | FrameKind::SETTINGS | FrameKind::GOAWAY if header.stream != 0 => {
                return Err(ConnectionError::protocol("a frame for the connection has a stream"));
            }
            FrameKind::DATA => self.data(header, payload)?,
            FrameKind::HEADERS => self.headers(header, payload)?,
            FrameKind::CONTINUATION => self.continuation(header, payload)?,
            FrameKind::WINDOW_UPDATE => self.window_update(header, payload)?,
            FrameKind::RST_STREAM => self.rst_stream(header, payload)?,
            FrameKind::PING => self.ping(header, payload)?,
            FrameKind::SETTINGS => self.settings(header, payload)?,
            FrameKind::PRIORITY => self.priority(header, payload)?,
            FrameKind::GOAWAY => self.goaway(payload)?,
            FrameKind::PUSH_PROMISE => return Err(ConnectionError::protocol("a client cannot push")),
            _ => self.count_no_op_frame()?,
        }

        if self.send.control.len() > self.config.max_queued_control {
            return Err(ConnectionError::calm("the client does not read the answers to its frames"));
        }
        Ok(())
    }

    /// Counts a frame without effect.
    pub(super) fn count_no_op_frame(&mut self) -> Result<(), ConnectionError> {
        self.meters.no_op_frames.take(self.now, "too many frames without effect")
    }

    /// Counts a stream that was reset or refused.
    pub(super) fn count_reset(&mut self) -> Result<(), ConnectionError> {
        self.meters.resets.take(self.now, "too many resets")
    }

    /// Resets a stream because the peer has violated a rule on it (section 5.4.2). Counts the reset as if the
    /// peer had sent it, because the peer can cause it just as easily.
    pub(super) fn stream_error(&mut self, number: u32, code: ErrorCode) -> Result<(), ConnectionError> {
        self.count_reset()?;
        frame::append_reset(&mut self.send.control, number, code);
        match self.streams.find(number) {
            Some(stream) => self.abort_stream(stream, code, StreamEnd::ByServer),
            None => self.streams.remember(number, StreamEnd::ByServer),
        }
        Ok(())
    }

    /// Closes a stream that was reset. Reports this to the owner if it has received the request.
    pub(super) fn abort_stream(&mut self, stream: StreamId, code: ErrorCode, end: StreamEnd) {
        if self.streams.get(stream).is_some_and(|open| open.is_reported) {
            self.events.push_back(ConnectionEvent::Reset { stream, code });
        }
        self.close_stream(stream, end);
    }

    /// Finds the stream of a frame. `None` if the stream has closed. Fails if the client has never opened it
    /// (section 5.1).
    fn stream_of(&self, header: FrameHeader) -> Result<Option<StreamId>, ConnectionError> {
        let number = header.stream;
        if number == 0 {
            return Err(ConnectionError::protocol("a frame that needs a stream has none"));
        }
        let stream = self.streams.find(number);
        if stream.is_none() && (number > self.last_stream || number.is_multiple_of(2)) {
            return Err(ConnectionError::protocol("a frame for an idle stream"));
        }
        Ok(stream)
    }

    /// Handles a DATA frame: counts it in the windows, and reports its bytes to the owner.
    fn data(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        let stream = self.stream_of(header)?;
        if !self.receive_window.receive(payload.len()) {
            return Err(ConnectionError::flow_control("DATA exceeds the connection's window"));
        }
        let data = frame::without_padding(header, payload)?;
        let end_stream = header.has(flag::END_STREAM);
        // Padding uses up the windows, too.
        let flow_len = payload.len() as u32;

        let Some(stream) = stream else { return self.data_on_closed_stream(header.stream, flow_len) };
        let Some(open) = self.streams.get_mut(stream) else {
            return self.data_on_closed_stream(header.stream, flow_len);
        };
        if let Err(code) = open.count_data(data.len() as u64, flow_len, end_stream) {
            self.return_window(flow_len);
            return self.stream_error(header.stream, code);
        }

        let is_reported = open.is_reported;
        // The owner receives neither padding nor data of a stream that was not reported, so it cannot consume
        // them.
        let reported_len = if is_reported { data.len() } else { 0 };
        self.consume(stream, payload.len() - reported_len);

        if data.is_empty() && !end_stream {
            return self.count_no_op_frame();
        }
        if is_reported {
            let data = copy_into(&mut self.arena, data);
            self.events.push_back(ConnectionEvent::Data { stream, data, end_stream });
        }
        Ok(())
    }

    /// Drops a DATA frame whose stream has closed, and returns its size to the connection's window.
    fn data_on_closed_stream(&mut self, number: u32, flow_len: u32) -> Result<(), ConnectionError> {
        self.return_window(flow_len);
        self.count_no_op_frame()?;
        match self.streams.end_of(number) {
            // The peer may have sent the frame before it knew that the stream was reset (section 5.1).
            Some(StreamEnd::ByServer) => Ok(()),
            Some(StreamEnd::ByPeer) | None => self.stream_error(number, ErrorCode::STREAM_CLOSED),
        }
    }

    /// Handles a WINDOW_UPDATE frame, which widens the send window of a stream, or with stream 0 of the
    /// connection.
    fn window_update(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        let increment = frame::u32_payload(payload, "a WINDOW_UPDATE frame is not four bytes")? & 0x7fff_ffff;
        self.meters.window_updates.take(self.now, "too many WINDOW_UPDATE frames")?;
        if header.stream == 0 {
            if increment == 0 {
                return Err(ConnectionError::protocol("a WINDOW_UPDATE of zero"));
            }
            return self.send.widen(increment, &mut self.streams);
        }

        let Some(stream) = self.stream_of(header)? else { return Ok(()) };
        if increment == 0 {
            return self.stream_error(header.stream, ErrorCode::PROTOCOL_ERROR);
        }
        let Some(open) = self.streams.get_mut(stream) else { return Ok(()) };
        let is_within_maximum = open.send_window.change(i64::from(increment));
        if !is_within_maximum {
            return self.stream_error(header.stream, ErrorCode::FLOW_CONTROL_ERROR);
        }
        if open.can_unblock() {
            self.send.make_ready(stream, open);
        }
        Ok(())
    }

    fn rst_stream(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        let code = frame::u32_payload(payload, "an RST_STREAM frame is not four bytes")?;
        let Some(stream) = self.stream_of(header)? else { return self.count_no_op_frame() };
        self.count_reset()?;
        self.abort_stream(stream, ErrorCode::from_u32(code), StreamEnd::ByPeer);
        Ok(())
    }

    /// Handles a PING frame: answers the peer's PING, or continues a shutdown that waits for this answer.
    fn ping(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if payload.len() != 8 {
            return Err(ConnectionError::frame_size("a PING is not eight bytes"));
        }
        if header.has(flag::ACK) {
            let is_awaited =
                matches!(self.shutdown_stage, ShutdownStage::Announced { .. }) && payload == SHUTDOWN_PING;
            if !is_awaited {
                return self.count_no_op_frame();
            }
            self.fix_last_stream();
            return Ok(());
        }

        self.meters.pings.take(self.now, "too many pings")?;
        let can_answer_wait = payload == BANDWIDTH_PING && self.queued == 0 && self.send.owed_ping.is_none();
        if can_answer_wait {
            self.send.owed_ping = Some(PING_DELAY_WRITES);
        } else {
            frame::append(&mut self.send.control, FrameKind::PING, flag::ACK, 0, payload);
        }
        Ok(())
    }

    /// Handles a SETTINGS frame: applies the peer's settings, and acknowledges them.
    fn settings(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if header.has(flag::ACK) {
            return self.settings_acknowledgement(payload);
        }
        self.meters.settings.take(self.now, "too many SETTINGS frames")?;
        self.send.apply_settings(payload, &mut self.streams)?;
        frame::append(&mut self.send.control, FrameKind::SETTINGS, flag::ACK, 0, &[]);
        if self.phase == ConnectionPhase::Settings {
            self.phase = ConnectionPhase::Open;
        }
        Ok(())
    }

    /// Handles the acknowledgement of the server's SETTINGS, which ends the handshake.
    fn settings_acknowledgement(&mut self, payload: &[u8]) -> Result<(), ConnectionError> {
        if !payload.is_empty() {
            return Err(ConnectionError::frame_size("an acknowledgement of SETTINGS has a payload"));
        }
        if self.handshake_until.is_none() {
            return Err(ConnectionError::protocol("an acknowledgement without SETTINGS"));
        }
        self.handshake_until = None;
        self.decoder.set_limit(self.config.header_table_size);
        Ok(())
    }

    /// Checks a PRIORITY frame. Priorities are deprecated (section 5.3.2), so the server ignores them.
    fn priority(&mut self, header: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if header.stream == 0 {
            return Err(ConnectionError::protocol("PRIORITY without a stream"));
        }
        if payload.len() == 5 {
            return self.count_no_op_frame();
        }
        match self.streams.find(header.stream) {
            Some(_) => self.stream_error(header.stream, ErrorCode::FRAME_SIZE_ERROR),
            None => Err(ConnectionError::frame_size("a PRIORITY frame is not five bytes")),
        }
    }

    /// Handles the announcement that the client makes no more requests: finishes the open ones, and then
    /// closes the connection.
    fn goaway(&mut self, payload: &[u8]) -> Result<(), ConnectionError> {
        if payload.len() < 8 {
            return Err(ConnectionError::frame_size("a GOAWAY frame is shorter than eight bytes"));
        }
        self.count_no_op_frame()?;
        self.fix_last_stream();
        Ok(())
    }
}

/// Appends bytes of `input` to `buffer` until that has `length` bytes. Returns the rest of the input.
fn fill_up<'a>(buffer: &mut Vec<u8>, length: usize, input: &'a [u8]) -> &'a [u8] {
    let missing = length.saturating_sub(buffer.len());
    let (taken, rest) = input.split_at(missing.min(input.len()));
    buffer.extend_from_slice(taken);
    rest
}
