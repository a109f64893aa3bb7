//! One HTTP/2 connection of the client (RFC 9113).

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use pods_api_net::http2::frame::{self, FrameHeader, FrameKind, flag};
use pods_api_net::http2::{ErrorCode, hpack};
use tonic::Code;

use super::fields::{NEEDED_TABLE_BYTES, RequestEncoder, Trailers};
use super::message::{MessageAssembler, PREFIX_BYTES};
use super::reader::FrameReader;
use super::window::ReceiveWindow;
use super::{CallEvent, DEFAULT_WINDOW_BYTES, EncodedCall, Session, Settings};

const SETTINGS_HEADER_TABLE_SIZE: u16 = 0x1;
const SETTINGS_ENABLE_PUSH: u16 = 0x2;
pub(super) const SETTINGS_MAX_CONCURRENT_STREAMS: u16 = 0x3;
const SETTINGS_INITIAL_WINDOW_SIZE: u16 = 0x4;

/// Masks the reserved bit before stream identifiers and window increments.
const VALUE_BITS: u32 = 0x7fff_ffff;

/// The state of one connection.
pub(crate) struct ClientConnection {
    settings: Settings,
    output: Vec<u8>,
    reader: FrameReader,
    encoder: RequestEncoder,
    decoder: hpack::Decoder<()>,
    /// A buffer for the payload of a frame.
    payload: Vec<u8>,
    /// The open streams by their identifiers.
    streams: BTreeMap<u32, ResponseStream>,
    next_stream: u32,
    receive_window: ReceiveWindow,
    /// How much the server allows this client to send.
    pub(super) send_window: i64,
    max_streams: usize,
    stream_send_window: i64,
}

/// The response of one call.
struct ResponseStream {
    tag: u64,
    assembler: MessageAssembler,
    window: ReceiveWindow,
}

impl ClientConnection {
    pub(crate) fn new(settings: Settings) -> Self {
        let mut output = frame::PREFACE.to_vec();
        let announced = [(SETTINGS_ENABLE_PUSH, 0), (SETTINGS_INITIAL_WINDOW_SIZE, settings.window_bytes)];
        append_settings(&mut output, &announced);
        // The connection's window can only be enlarged.
        let window_bytes = settings.window_bytes.max(DEFAULT_WINDOW_BYTES);
        if window_bytes > DEFAULT_WINDOW_BYTES {
            frame::append_window_update(&mut output, 0, window_bytes - DEFAULT_WINDOW_BYTES);
        }
        Self {
            settings,
            output,
            reader: FrameReader::default(),
            encoder: RequestEncoder::default(),
            decoder: hpack::Decoder::new(hpack::DEFAULT_TABLE_SIZE),
            payload: Vec::new(),
            streams: BTreeMap::new(),
            next_stream: 1,
            receive_window: ReceiveWindow::new(window_bytes),
            send_window: i64::from(DEFAULT_WINDOW_BYTES),
            max_streams: usize::MAX,
            stream_send_window: i64::from(DEFAULT_WINDOW_BYTES),
        }
    }

    fn frame(
        &mut self,
        header: FrameHeader,
        payload: &[u8],
        on: &mut dyn FnMut(CallEvent<'_>),
    ) -> anyhow::Result<()> {
        match header.kind {
            FrameKind::DATA | FrameKind::HEADERS if header.has(flag::PADDED | flag::PRIORITY) => {
                bail!("the server uses padding or priorities, which this client does not support");
            }
            FrameKind::DATA => self.data(header, payload, on)?,
            FrameKind::HEADERS => self.fields(header, payload, on)?,
            FrameKind::SETTINGS if !header.has(flag::ACK) => self.server_settings(payload)?,
            FrameKind::PING if !header.has(flag::ACK) => {
                frame::append(&mut self.output, FrameKind::PING, flag::ACK, 0, payload);
            }
            // A request is much smaller than the window of its stream. Only the connection's window matters.
            FrameKind::WINDOW_UPDATE if header.stream == 0 => {
                self.send_window += i64::from(read_u32(payload)? & VALUE_BITS);
            }
            FrameKind::RST_STREAM => {
                let message =
                    format!("the server resets the stream: {}", ErrorCode::from_u32(read_u32(payload)?));
                if let Some(ResponseStream { tag, .. }) = self.streams.remove(&header.stream) {
                    on(CallEvent::End { tag, code: Code::Internal, message: &message });
                }
            }
            FrameKind::GOAWAY => {
                let last_stream = read_u32(payload)? & VALUE_BITS;
                let code = read_u32(payload.get(4..).unwrap_or_default())?;
                ensure!(code == 0, "GOAWAY with error code {code}: {}", payload[8..].escape_ascii());
                self.max_streams = 0;
                for ResponseStream { tag, .. } in self.streams.split_off(&(last_stream + 1)).into_values() {
                    let message = "the server is shutting down";
                    on(CallEvent::End { tag, code: Code::Unavailable, message });
                }
            }
            // Includes unknown types, which RFC 9113 section 4.1 requires to ignore.
            _ => {}
        }
        Ok(())
    }

    fn data(
        &mut self,
        header: FrameHeader,
        payload: &[u8],
        on: &mut dyn FnMut(CallEvent<'_>),
    ) -> anyhow::Result<()> {
        if let Some(increment) = self.receive_window.take(header.length)? {
            frame::append_window_update(&mut self.output, 0, increment);
        }
        let Some(stream) = self.streams.get_mut(&header.stream) else { return Ok(()) };
        let increment = stream.window.take(header.length)?;
        let tag = stream.tag;
        stream.assembler.push(payload, |length, head| on(CallEvent::Message { tag, length, head }))?;
        if header.has(flag::END_STREAM) {
            self.end(header.stream, &Trailers::default(), on);
        } else if let Some(increment) = increment {
            frame::append_window_update(&mut self.output, header.stream, increment);
        }
        Ok(())
    }

    fn fields(
        &mut self,
        header: FrameHeader,
        block: &[u8],
        on: &mut dyn FnMut(CallEvent<'_>),
    ) -> anyhow::Result<()> {
        ensure!(header.has(flag::END_HEADERS), "a field section is larger than a frame");
        let mut trailers = Trailers::default();
        self.decoder.decode(block, &mut trailers)?;
        // Otherwise, these are the headers.
        if header.has(flag::END_STREAM) {
            self.end(header.stream, &trailers, on);
        }
        Ok(())
    }

    fn end(&mut self, stream: u32, trailers: &Trailers, on: &mut dyn FnMut(CallEvent<'_>)) {
        let Some(ResponseStream { tag, assembler, .. }) = self.streams.remove(&stream) else { return };
        let (code, message) = match trailers.code {
            Some(Code::Ok) if !assembler.is_at_boundary() => {
                (Code::Internal, "the stream ends inside a message")
            }
            Some(code) => (code, &*trailers.message),
            None => (Code::Unknown, "the stream ends without a grpc-status"),
        };
        on(CallEvent::End { tag, code, message });
    }

    fn server_settings(&mut self, payload: &[u8]) -> anyhow::Result<()> {
        for &[i0, i1, v0, v1, v2, v3] in payload.as_chunks().0 {
            let value = u32::from_be_bytes([v0, v1, v2, v3]);
            match u16::from_be_bytes([i0, i1]) {
                SETTINGS_HEADER_TABLE_SIZE => {
                    ensure!(value >= NEEDED_TABLE_BYTES, "the server's HPACK table is too small: {value}");
                }
                SETTINGS_MAX_CONCURRENT_STREAMS => self.max_streams = value as usize,
                SETTINGS_INITIAL_WINDOW_SIZE => self.stream_send_window = i64::from(value),
                _ => {}
            }
        }
        frame::append(&mut self.output, FrameKind::SETTINGS, flag::ACK, 0, &[]);
        Ok(())
    }
}

impl Session for ClientConnection {
    fn start(&mut self, call: &EncodedCall, tag: u64) -> bool {
        let needed = (PREFIX_BYTES + call.request.len()) as i64;
        if self.streams.len() >= self.max_streams || self.send_window.min(self.stream_send_window) < needed {
            return false;
        }
        let id = self.next_stream;
        self.next_stream += 2;
        self.send_window -= needed;
        self.payload.clear();
        self.encoder.encode(&mut self.payload, call);
        frame::append(&mut self.output, FrameKind::HEADERS, flag::END_HEADERS, id, &self.payload);
        self.payload.clear();
        self.payload.push(0); // Not compressed.
        self.payload.extend_from_slice(&(call.request.len() as u32).to_be_bytes());
        self.payload.extend_from_slice(&call.request);
        frame::append(&mut self.output, FrameKind::DATA, flag::END_STREAM, id, &self.payload);
        let assembler = MessageAssembler::new(self.settings.capture_bytes);
        let window = ReceiveWindow::new(self.settings.window_bytes);
        self.streams.insert(id, ResponseStream { tag, assembler, window });
        true
    }

    fn receive(&mut self, mut bytes: &[u8], on: &mut dyn FnMut(CallEvent<'_>)) -> anyhow::Result<()> {
        while let Some((header, payload)) = self.reader.next(&mut bytes)? {
            self.frame(header, &payload, on)?;
        }
        Ok(())
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }
}

pub(super) fn append_settings(out: &mut Vec<u8>, settings: &[(u16, u32)]) {
    let settings =
        settings.iter().flat_map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
    frame::append(out, FrameKind::SETTINGS, 0, 0, &settings.collect::<Vec<_>>());
}

/// Returns the number at the start of a payload.
pub fn read_u32(payload: &[u8]) -> anyhow::Result<u32> {
    let bytes = payload.first_chunk().context("a frame is too short for its type")?;
    Ok(u32::from_be_bytes(*bytes))
}
