//! An HTTP/2 client with which tests can send any frame. Its calls block.
//!
//! Tests use it for frames that gRPC libraries never send, and to imitate clients that are not installed.

use std::collections::{HashMap, HashSet};
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use pods_api_net::http2::hpack::{Decoder, Encoder, FieldSink};
use tonic::Code;

use crate::harness::TIMEOUT;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const ACK: u8 = 0x1;

/// SETTINGS_INITIAL_WINDOW_SIZE.
pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;

pub(crate) const LIST: &str = "/v1alpha1.Pods/ListPods";
pub(crate) const GET: &str = "/v1alpha1.Pods/GetPod";
pub(crate) const WATCH: &str = "/v1alpha1.Pods/WatchPods";

/// A received frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: Vec<u8>,
}

/// The response on one stream, as far as it was received.
#[derive(Debug, Default, Clone)]
pub(crate) struct Answer {
    /// The fields of the headers and trailers.
    pub(crate) fields: HashMap<String, String>,
    pub(crate) body: Vec<u8>,
    /// The error code of RST_STREAM.
    pub(crate) reset: Option<u32>,
}

impl Answer {
    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// The code of the gRPC status.
    pub(crate) fn code(&self) -> Code {
        Code::from_bytes(self.field("grpc-status").as_bytes())
    }

    /// The code and the message of the gRPC status.
    pub(crate) fn status(&self) -> (Code, &str) {
        (self.code(), self.field("grpc-message"))
    }

    /// Splits the body into the messages that are complete, and the rest.
    pub(crate) fn split(&self) -> (Vec<&[u8]>, &[u8]) {
        let (mut messages, mut rest) = (Vec::new(), &*self.body);
        while let Some(([compressed, length @ ..], tail)) = rest.split_first_chunk::<5>() {
            assert_eq!(*compressed, 0, "the server does not compress messages");
            let Some((message, tail)) = tail.split_at_checked(u32::from_be_bytes(*length) as usize) else {
                break;
            };
            messages.push(message);
            rest = tail;
        }
        (messages, rest)
    }

    /// The number of complete messages.
    pub(crate) fn messages_so_far(&self) -> usize {
        self.split().0.len()
    }

    /// The messages, all of which must be complete.
    pub(crate) fn messages(&self) -> Vec<Vec<u8>> {
        let (messages, rest) = self.split();
        assert!(rest.is_empty(), "the last message is incomplete");
        messages.into_iter().map(<[u8]>::to_vec).collect()
    }
}

/// A connection to the server.
pub(crate) struct RawClient {
    socket: UnixStream,
    decoder: Decoder<()>,
    next_stream: u32,
    /// If set, bytes are collected here instead of being sent.
    held: Option<Vec<u8>>,
    /// Whether the client sends a WINDOW_UPDATE for each DATA frame.
    pub(crate) opens_windows: bool,
}

impl RawClient {
    /// Connects and sends the preface and an empty SETTINGS frame.
    pub(crate) fn connect(socket: &Path) -> Self {
        Self::with_settings(socket, &[])
    }

    /// Connects with these SETTINGS.
    pub(crate) fn with_settings(socket: &Path, settings: &[(u16, u32)]) -> Self {
        Self::over(UnixStream::connect(socket).unwrap(), settings)
    }

    /// Uses a connected socket.
    pub(crate) fn over(socket: UnixStream, settings: &[(u16, u32)]) -> Self {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut client =
            Self { socket, decoder: Decoder::new(4096), next_stream: 1, held: None, opens_windows: true };
        client.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        let payload: Vec<u8> = settings
            .iter()
            .flat_map(|(name, value)| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat())
            .collect();
        client.frame(SETTINGS, 0, 0, &payload);
        client
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        match &mut self.held {
            Some(held) => held.extend_from_slice(bytes),
            None => self.socket.write_all(bytes).unwrap(),
        }
    }

    pub(crate) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        self.write(&[&head, payload].concat());
    }

    /// Sends header fields on a new stream. Returns its number.
    pub(crate) fn headers(&mut self, fields: &[(&str, &str)], is_last: bool) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        let mut encoder = Encoder::default();
        fields.iter().for_each(|(name, value)| encoder.field(name.as_bytes(), value.as_bytes()));
        let flags = END_HEADERS | if is_last { END_STREAM } else { 0 };
        self.frame(HEADERS, flags, stream, &encoder.finish());
        stream
    }

    /// Sends the header fields of a gRPC call. Returns the number of the stream.
    pub(crate) fn open(&mut self, authority: Option<&str>, path: &str, more: &[(&str, &str)]) -> u32 {
        let mut fields = vec![(":method", "POST"), (":scheme", "http"), (":path", path)];
        fields.extend(authority.map(|authority| (":authority", authority)));
        fields.extend([("content-type", "application/grpc"), ("te", "trailers")]);
        fields.extend(more);
        self.headers(&fields, false)
    }

    /// Sends a call with one message and additional header fields. Returns the number of the stream.
    ///
    /// The request takes one system call, so its deadline cannot expire between two of its frames.
    pub(crate) fn call(&mut self, path: &str, message: &[u8], more: &[(&str, &str)]) -> u32 {
        self.held = Some(Vec::new());
        let stream = self.open(Some("localhost"), path, more);
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        self.last_data(stream, &[&[0], &length[..], message].concat());
        let request = self.held.take().expect("held above");
        self.write(&request);
        stream
    }

    /// Sends the last DATA frame of a request.
    pub(crate) fn last_data(&mut self, stream: u32, payload: &[u8]) {
        self.frame(DATA, END_STREAM, stream, payload);
    }

    pub(crate) fn widen(&mut self, stream: u32, bytes: u32) {
        self.frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    }

    /// Reads the next frame, except for SETTINGS. Returns `None` if the server has closed the connection.
    pub(crate) fn read(&mut self) -> Option<Frame> {
        loop {
            let mut head = [0; 9];
            if let Err(error) = self.socket.read_exact(&mut head) {
                assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the server sent nothing in time");
                return None;
            }
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let mut payload = vec![0; length];
            self.socket.read_exact(&mut payload).ok()?;
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]) & 0x7fff_ffff;
            let frame = Frame { kind: head[3], flags: head[4], stream, payload };
            match (frame.kind, frame.flags & ACK) {
                (SETTINGS, 0) => self.frame(SETTINGS, ACK, 0, &[]),
                (SETTINGS, _) => {}
                _ => return Some(frame),
            }
        }
    }

    /// Adds a frame to the response of its stream. Returns the number of the stream if the frame ends it.
    pub(crate) fn take(&mut self, frame: &Frame, answers: &mut HashMap<u32, Answer>) -> Option<u32> {
        let answer = answers.entry(frame.stream).or_default();
        match frame.kind {
            HEADERS => self.decoder.decode(&frame.payload, &mut Collect(&mut answer.fields)).unwrap(),
            DATA => {
                answer.body.extend_from_slice(&frame.payload);
                let length = u32::try_from(frame.payload.len()).unwrap();
                if self.opens_windows && length > 0 {
                    self.widen(0, length);
                    if frame.flags & END_STREAM == 0 {
                        self.widen(frame.stream, length);
                    }
                }
            }
            RST_STREAM => {
                answer.reset = Some(u32::from_be_bytes(frame.payload[..].try_into().unwrap()));
                return Some(frame.stream);
            }
            GOAWAY => panic!("the server ended the connection: {frame:?}"),
            _ => return None,
        }
        (frame.flags & END_STREAM != 0).then_some(frame.stream)
    }

    /// Reads the rest of a response. No other stream may be open.
    pub(crate) fn finish(&mut self, stream: u32) -> Answer {
        let mut answers = HashMap::new();
        loop {
            let frame = self.read().expect("the server keeps the connection");
            if self.take(&frame, &mut answers) == Some(stream) {
                return answers.remove(&stream).unwrap();
            }
        }
    }

    /// Reads until each stream has this many messages. Fails if a stream ends.
    pub(crate) fn read_until(
        &mut self,
        streams: &[u32],
        messages: usize,
        answers: &mut HashMap<u32, Answer>,
    ) {
        let mut waiting: HashSet<u32> = streams.iter().copied().collect();
        waiting.retain(|stream| answers.get(stream).is_none_or(|answer| answer.messages_so_far() < messages));
        while !waiting.is_empty() {
            let frame = self.read().expect("the server keeps the connection");
            assert_eq!(self.take(&frame, answers), None, "a stream has ended");
            if answers.get(&frame.stream).is_some_and(|answer| answer.messages_so_far() >= messages) {
                waiting.remove(&frame.stream);
            }
        }
    }

    /// Sends a request and reads the response.
    pub(crate) fn run(&mut self, path: &str, message: &[u8], more: &[(&str, &str)]) -> Answer {
        let stream = self.call(path, message, more);
        self.finish(stream)
    }
}

struct Collect<'a>(&'a mut HashMap<String, String>);

impl FieldSink for Collect<'_> {
    type Mark = ();

    fn examine(&self, _: &[u8], _: &[u8]) {}

    fn field(&mut self, name: &[u8], value: &[u8], (): ()) {
        let text = |bytes| String::from_utf8(Vec::from(bytes)).unwrap();
        let value = text(value);
        let value = match name {
            b"grpc-message" => {
                percent_encoding::percent_decode_str(&value).decode_utf8().unwrap().into_owned()
            }
            _ => value,
        };
        self.0.insert(text(name), value);
    }
}
