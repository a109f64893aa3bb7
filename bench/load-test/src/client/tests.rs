//! Tests of [`ClientConnection`] with frames written by hand.

use pods_api_net::http2::frame::{self, FrameHeader, FrameKind, flag};

use super::connection::{SETTINGS_MAX_CONCURRENT_STREAMS, append_settings};
use super::*;

/// `:status: 200`, from the static table.
const STATUS_200: &[u8] = &[0x88];

#[derive(Debug, PartialEq)]
enum Seen {
    Message(u64, usize),
    End(u64, Code, String),
}

fn feed(connection: &mut ClientConnection, bytes: &[u8]) -> anyhow::Result<Vec<Seen>> {
    let mut seen = Vec::new();
    connection.receive(bytes, &mut |event| {
        seen.push(match event {
            CallEvent::Message { tag, length, .. } => Seen::Message(tag, length),
            CallEvent::End { tag, code, message } => Seen::End(tag, code, message.to_owned()),
        });
    })?;
    Ok(seen)
}

/// Returns a response: HEADERS, a message of three bytes in two DATA frames, and trailers.
fn response(stream: u32) -> Vec<u8> {
    let mut out = Vec::new();
    frame::append(&mut out, FrameKind::HEADERS, flag::END_HEADERS, stream, STATUS_200);
    frame::append(&mut out, FrameKind::DATA, 0, stream, &[0, 0, 0, 0, 3, b'a']);
    frame::append(&mut out, FrameKind::DATA, 0, stream, b"bc");
    let trailers = b"\x00\x0bgrpc-status\x010\x00\x0cgrpc-message\x08all%20ok";
    frame::append(&mut out, FrameKind::HEADERS, flag::END_HEADERS | flag::END_STREAM, stream, trailers);
    out
}

/// Returns a DATA frame of stream 1.
fn data(length: usize) -> Vec<u8> {
    let mut out = Vec::new();
    frame::append(&mut out, FrameKind::DATA, 0, 1, &vec![0; length]);
    out
}

#[test]
fn response_is_complete_however_the_bytes_are_split() {
    let bytes = response(1);
    for step in 1..=bytes.len() {
        let mut connection = ClientConnection::new(Settings::default());
        assert!(connection.start(&EncodedCall::list(), 42));
        let mut seen = Vec::new();
        for chunk in bytes.chunks(step) {
            seen.extend(feed(&mut connection, chunk).unwrap());
        }
        assert_eq!(seen, [Seen::Message(42, 3), Seen::End(42, Code::Ok, "all ok".to_owned())], "step {step}");
    }
}

#[test]
fn client_restores_both_windows() {
    let mut connection = ClientConnection::new(Settings::default());
    connection.start(&EncodedCall::watch(), 1);
    connection.output().clear();
    for _ in 0..100 {
        feed(&mut connection, &data(16_000)).unwrap();
    }
    // A WINDOW_UPDATE frame has a header and four bytes.
    let frames = connection.output().chunks(frame::HEADER_LEN + 4);
    let headers: Vec<_> = frames.map(|bytes| FrameHeader::parse(bytes.first_chunk().unwrap())).collect();
    assert!(headers.iter().all(|header| header.kind == FrameKind::WINDOW_UPDATE));
    for stream in [0, 1] {
        let updates = headers.iter().filter(|header| header.stream == stream).count();
        assert_eq!(updates, 33, "one for each 48,000 bytes, when half of the window is used");
    }
}

#[test]
fn data_beyond_the_window_is_an_error() {
    let mut connection = ClientConnection::new(Settings { window_bytes: 15_999, ..Settings::default() });
    connection.start(&EncodedCall::watch(), 1);
    assert!(feed(&mut connection, &data(16_000)).is_err());
}

#[test]
fn call_beyond_a_limit_of_the_server_does_not_start() {
    let mut connection = ClientConnection::new(Settings::default());
    let mut settings = Vec::new();
    append_settings(&mut settings, &[(SETTINGS_MAX_CONCURRENT_STREAMS, 1)]);
    feed(&mut connection, &settings).unwrap();
    assert!(connection.start(&EncodedCall::list(), 1));
    assert!(!connection.start(&EncodedCall::list(), 2), "one stream at a time");
    feed(&mut connection, &response(1)).unwrap();
    connection.send_window = 4;
    assert!(!connection.start(&EncodedCall::list(), 3), "the connection window is used up");
    let mut update = Vec::new();
    frame::append_window_update(&mut update, 0, 100);
    feed(&mut connection, &update).unwrap();
    assert!(connection.start(&EncodedCall::list(), 3));
}

#[test]
fn streams_without_a_status_end_with_an_error_code() {
    let mut connection = ClientConnection::new(Settings::default());
    for tag in 0..3 {
        connection.start(&EncodedCall::list(), tag);
    }
    let mut bytes = Vec::new();
    frame::append(&mut bytes, FrameKind::RST_STREAM, 0, 1, &7u32.to_be_bytes());
    frame::append(&mut bytes, FrameKind::HEADERS, flag::END_HEADERS | flag::END_STREAM, 3, STATUS_200);
    // The last stream that the server processes, and no error.
    frame::append(&mut bytes, FrameKind::GOAWAY, 0, 0, &[0, 0, 0, 3, 0, 0, 0, 0]);
    let seen = feed(&mut connection, &bytes).unwrap();
    let codes: Vec<_> =
        seen.iter().map(|seen| matches!(seen, Seen::End(_, code, _) if *code != Code::Ok)).collect();
    assert_eq!(codes, [true; 3], "{seen:?}");
    assert!(!connection.start(&EncodedCall::list(), 9), "no new calls after GOAWAY");
}

#[test]
fn pings_and_settings_are_acknowledged() {
    let mut connection = ClientConnection::new(Settings::default());
    connection.output().clear();
    let mut bytes = Vec::new();
    append_settings(&mut bytes, &[]);
    frame::append(&mut bytes, FrameKind::PING, 0, 0, b"12345678");
    feed(&mut connection, &bytes).unwrap();
    let mut expected = Vec::new();
    frame::append(&mut expected, FrameKind::SETTINGS, flag::ACK, 0, &[]);
    frame::append(&mut expected, FrameKind::PING, flag::ACK, 0, b"12345678");
    assert_eq!(*connection.output(), expected);
}
