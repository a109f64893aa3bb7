//! Peers that cause too much work or use too much memory (RFC 9113 section 10.5, and later CVEs).

use std::time::Duration;

use super::super::frame::{FrameKind, flag};
use super::super::testing::{
    Client, REQUEST, block, data, frame, headers, ok, ping, request, rst_stream, settings, window_update,
};
use super::super::{ConnectionEvent, ErrorCode, FieldBlock, Http2Config};

/// Creates the frames for one step of a flood.
type Frames = fn(u32) -> Vec<u8>;

/// Sends the frames of up to `times` steps, until the connection closes. Returns the number of steps before
/// that.
fn flood(client: &mut Client, times: u32, pause: Duration, mut nth: impl FnMut(u32) -> Vec<u8>) -> u32 {
    for count in 0..times {
        client.pass(pause);
        client.send(&nth(count));
        client.events_seen();
        if client.is_closed() {
            return count;
        }
    }
    times
}

impl Client {
    /// Handles all events and output.
    fn events_seen(&mut self) {
        while let Some(event) = self.connection.next_event() {
            if let ConnectionEvent::ConnectionClosed { code, .. } = event {
                assert_eq!(code, ErrorCode::ENHANCE_YOUR_CALM);
            }
        }
        self.bytes();
    }

    fn is_closed(&self) -> bool {
        self.connection.is_done()
    }
}

const MILLISECOND: Duration = Duration::from_millis(1);

#[test]
fn keepalive_pings_are_accepted_and_a_flood_closes_the_connection() {
    let mut client = Client::new();
    assert_eq!(flood(&mut client, 1000, Duration::from_secs(10), |_| ping()), 1000);
    let closed_after = flood(&mut client, 1000, MILLISECOND, |_| ping());
    assert!((50..200).contains(&closed_after), "{closed_after}");
}

// Clients send a PING for each batch of DATA to measure the bandwidth.
#[test]
fn pings_for_responses_are_accepted() {
    let mut client = Client::new();
    for number in (1..20_000).step_by(2) {
        let stream = client.request(number);
        client.connection.send_headers(stream, ok(), true).unwrap();
        client.send(&ping());
        client.events_seen();
        assert!(!client.is_closed());
    }
}

// CVE-2023-44487
#[test]
fn too_many_resets_close_the_connection() {
    let mut client = Client::new();
    let closed_after = flood(&mut client, 1_000_000, Duration::ZERO, |count| {
        let number = 2 * count + 1;
        [request(number, flag::END_STREAM), rst_stream(number, ErrorCode::CANCEL)].concat()
    });
    assert_eq!(closed_after, Http2Config::default().resets.burst);
}

// CVE-2025-8671
#[test]
fn too_many_stream_errors_close_the_connection() {
    for provoke in [
        (|number| window_update(number, 0)) as Frames,
        |number| window_update(number, 0x7fff_ffff),
        |number| frame(FrameKind::PRIORITY, 0, number, &[0; 4]),
        |number| data(number, 0, b"after END_STREAM"),
    ] {
        let mut client = Client::new();
        let closed_after = flood(&mut client, 1_000_000, Duration::ZERO, |count| {
            let number = 2 * count + 1;
            [request(number, flag::END_STREAM), provoke(number)].concat()
        });
        assert!(closed_after <= 4096, "{closed_after}");
    }
}

#[test]
fn too_many_malformed_or_refused_requests_close_the_connection() {
    let mut client = Client::new();
    let malformed = block(&[(":method", "GET")]);
    let closed_after =
        flood(&mut client, 1_000_000, Duration::ZERO, |count| headers(2 * count + 1, 0, &malformed));
    assert_eq!(closed_after, Http2Config::default().resets.burst);
    let mut client = Client::with(Http2Config { max_concurrent_streams: 1, ..Http2Config::default() });
    let closed_after = flood(&mut client, 1_000_000, Duration::ZERO, |count| request(2 * count + 1, 0));
    // The first request is accepted.
    assert_eq!(closed_after, Http2Config::default().resets.burst + 1);
}

#[test]
fn client_can_cancel_all_open_streams() {
    let mut client = Client::new();
    for number in (1..2048).step_by(2) {
        client.request(number);
    }
    assert_eq!(client.connection.open_streams(), 1024);
    for number in (1..2048).step_by(2) {
        client.send(&rst_stream(number, ErrorCode::CANCEL));
    }
    assert_eq!(client.events().len(), 1024);
    assert_eq!(client.connection.open_streams(), 0);
    assert!(!client.is_closed());
}

// CVE-2019-9515, CVE-2019-9513, CVE-2019-9518
#[test]
fn too_many_frames_without_effect_close_the_connection() {
    let floods: [(&str, Frames); 8] = [
        ("SETTINGS", |_| settings(&[])),
        ("PRIORITY", |_| frame(FrameKind::PRIORITY, 0, 7, &[0; 5])),
        ("empty DATA", |_| data(1, 0, b"")),
        ("DATA of padding", |_| data(1, flag::PADDED, &[3, 0, 0, 0])),
        ("unknown frames", |_| frame(FrameKind(0x55), 0, 0, b"")),
        ("WINDOW_UPDATE", |_| window_update(0, 1)),
        ("PING acknowledgements", |_| frame(FrameKind::PING, flag::ACK, 0, &[0; 8])),
        ("RST_STREAM on a closed stream", |_| rst_stream(3, ErrorCode::CANCEL)),
    ];
    for (what, nth) in floods {
        let mut client = Client::new();
        client.send(&request(1, 0));
        client.request_reset(3);
        let closed_after = flood(&mut client, 100_000, Duration::ZERO, nth);
        assert!(closed_after < 5000, "{what}: {closed_after}");
    }
}

impl Client {
    fn request_reset(&mut self, number: u32) {
        self.send(&[request(number, flag::END_STREAM), rst_stream(number, ErrorCode::CANCEL)].concat());
        self.events_seen();
    }
}

// A client returns the windows of a busy stream many times a second.
#[test]
fn window_updates_for_responses_are_accepted() {
    let mut client = Client::new();
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), false).unwrap();
    for _ in 0..300 {
        client.connection.send_data(stream, vec![0; 16_384].into(), false).unwrap();
        client.events_seen();
        // Return the window after each kilobyte.
        for _ in 0..16 {
            client.send(&[window_update(0, 1024), window_update(1, 1024)].concat());
        }
        assert!(!client.is_closed());
    }
}

// CVE-2024-27316
#[test]
fn endless_field_block_closes_the_connection() {
    let mut client = Client::new();
    client.send(&frame(FrameKind::HEADERS, 0, 1, &block(&[(":method", "POST")])));
    let closed_after = flood(&mut client, 1_000_000, Duration::ZERO, |_| {
        frame(FrameKind::CONTINUATION, 0, 1, &[0x40; 16_384])
    });
    // The HEADERS frame and 15 of these frames are below the limit of 256 KiB.
    assert_eq!(closed_after, 15);
    let mut client = Client::new();
    client.send(&frame(FrameKind::HEADERS, 0, 1, &[]));
    let closed_after =
        flood(&mut client, 1_000_000, Duration::ZERO, |_| frame(FrameKind::CONTINUATION, 0, 1, &[]));
    assert_eq!(closed_after, Http2Config::default().no_op_frames.burst);
}

// A few bytes can refer to a large table entry many times.
#[test]
fn memory_of_compressed_header_sections_is_limited() {
    let mut client = Client::new();
    let mut enter = block(REQUEST);
    enter.extend_from_slice(b"\x40\x01a\x7f\xa1\x1e"); // a value of 4,000 bytes
    enter.extend_from_slice(&[b'x'; 4000]);
    client.send(&headers(1, flag::END_STREAM, &enter));
    client.events_seen();

    let fifteen = [block(REQUEST), vec![0xbe; 15]].concat();
    let requests: Vec<u8> =
        (3..2000).step_by(2).flat_map(|number| headers(number, flag::END_STREAM, &fifteen)).collect();
    client.send(&requests);
    let heads: usize = client
        .events()
        .iter()
        .map(|event| match event {
            ConnectionEvent::Request { head, .. } => head.fields().map(|(_, value)| value.len()).sum(),
            _ => 0,
        })
        .sum();
    assert!((1 << 20..(1 << 20) + 70_000).contains(&heads), "{heads}");
    client.bytes();
    client.send(&request(2001, flag::END_STREAM));
    client.requested();

    let bomb = [block(REQUEST), vec![0xbe; 16_000]].concat();
    client.send(&headers(2003, 0, &bomb));
    assert!(client.events().is_empty());
    assert_eq!(client.output()[0].payload, FieldBlock::new(&[(":status", "431")]).as_bytes());
}

#[test]
fn unread_control_frames_close_the_connection() {
    let mut client =
        Client::with(Http2Config { pings: super::super::Limit::new(1 << 20, 1), ..Http2Config::default() });
    for _ in 0..10_000 {
        client.send(&ping());
    }
    let closed = client.events();
    assert!(matches!(
        closed[..],
        [ConnectionEvent::ConnectionClosed { code: ErrorCode::ENHANCE_YOUR_CALM, .. }]
    ));
    assert!(client.bytes().len() < 70_000);
}

// RFC 9113 section 10.5
#[test]
fn memory_is_small_after_all_kinds_of_traffic() {
    let mut client = Client::new();
    let long = "x".repeat(60_000);
    let large = block(&[REQUEST, &[("a", long.as_str())]].concat());
    let mut number = 1;
    for _ in 0..20 {
        // A header section near the limit in CONTINUATION frames, then a thousand requests in one read.
        let mut parts = large.chunks(16_384).peekable();
        let mut kind = FrameKind::HEADERS;
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { flag::END_HEADERS } else { 0 };
            client.send(&frame(kind, flags, number, part));
            kind = FrameKind::CONTINUATION;
        }
        client.send(&rst_stream(number, ErrorCode::CANCEL));
        let burst: Vec<u8> =
            (1..=1000).flat_map(|next| request(number + 2 * next, flag::END_STREAM)).collect();
        number += 2002;
        client.send(&burst);
        for event in client.events() {
            if let ConnectionEvent::Request { stream, .. } = event {
                let _ = client.connection.send_headers(stream, ok(), true);
            }
        }
        client.events_seen();
        client.pass(MILLISECOND * 100);
    }
    assert_eq!(client.connection.open_streams(), 0);
    let held = client.connection.held_bytes();
    assert!(held < 128 << 10, "{held}");
}

// The client opens and resets streams while nothing is sent.
#[test]
fn entries_of_closed_streams_do_not_accumulate() {
    let mut client = Client::new();
    for count in 0..10_000 {
        client.pass(10 * MILLISECOND);
        let stream = client.request(2 * count + 1);
        client.connection.send_headers(stream, ok(), false).unwrap();
        client.send(&rst_stream(2 * count + 1, ErrorCode::CANCEL));
        client.events();
    }
    assert!(client.connection.send.entries() < 1000, "{}", client.connection.send.entries());
    assert!(client.output().is_empty());
}
