//! Valid requests and responses.

use bytes::Bytes;

use super::super::frame::{FrameKind, flag};
use super::super::settings::HEADER_TABLE_SIZE;
use super::super::testing::{
    Client, REQUEST, block, data, frame, frames, headers, request, rst_stream, settings,
};
use super::super::{ConnectionEvent, ErrorCode, FieldBlock, Http2Config, StreamClosed};
use crate::transport::Outgoing;

fn ok() -> FieldBlock {
    FieldBlock::new(&[(":status", "200"), ("content-type", "application/grpc")])
}

fn trailers() -> FieldBlock {
    FieldBlock::new(&[("grpc-status", "0")])
}

#[test]
fn unary_response_is_three_frames_in_one_chunk() {
    let mut client = Client::new();
    client.send(&[request(1, 0), data(1, flag::END_STREAM, b"\0\0\0\0\x02hi")].concat());
    let (stream, head, end_stream) = client.requested();
    assert!(!end_stream);
    assert_eq!((head.method(), head.path()), (&b"POST"[..], &b"/v1alpha1.Pods/GetPod"[..]));
    assert_eq!(head.field("content-type"), Some(&b"application/grpc"[..]));
    match client.connection.next_event() {
        Some(ConnectionEvent::Data { stream: received, data, end_stream: true }) => {
            assert_eq!((received, &data[..]), (stream, &b"\0\0\0\0\x02hi"[..]));
            client.connection.consume(stream, data.len());
        }
        other => panic!("no data: {other:?}"),
    }
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_data(stream, Bytes::from_static(b"\0\0\0\0\x05"), false).unwrap();
    client.connection.send_data(stream, Bytes::from_static(b"hello"), false).unwrap();
    client.connection.send_headers(stream, trailers(), true).unwrap();
    assert_eq!((client.connection.queued(stream), client.connection.open_streams()), (10, 1));

    let mut out = Outgoing::default();
    client.connection.gather(&mut out, usize::MAX, client.now);
    assert_eq!(out.chunks().count(), 1);
    let frames = frames(out.chunks().next().unwrap());
    let shape: Vec<_> = frames.iter().map(|frame| (frame.kind, frame.stream, frame.ends_stream())).collect();
    assert_eq!(
        shape,
        [(FrameKind::HEADERS, 1, false), (FrameKind::DATA, 1, false), (FrameKind::HEADERS, 1, true)]
    );
    assert_eq!(client.fields(&frames[0])[0], (b":status".to_vec(), b"200".to_vec()));
    assert_eq!(frames[1].payload, b"\0\0\0\0\x05hello", "pieces share a frame");
    assert_eq!(client.fields(&frames[2]), [(b"grpc-status".to_vec(), b"0".to_vec())]);
    assert_eq!(client.connection.open_streams(), 0);
    assert!(!client.connection.wants_write() && client.events().is_empty());
}

#[test]
fn large_body_is_not_copied() {
    let mut client = Client::new();
    let stream = client.request(1);
    let body = Bytes::from(vec![7; 40_000]);
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_data(stream, body.clone(), true).unwrap();
    let mut out = Outgoing::default();
    client.connection.gather(&mut out, usize::MAX, client.now);
    let memory = body.as_ptr_range();
    let shared: usize =
        out.chunks().filter(|chunk| memory.contains(&chunk.as_ptr())).map(|chunk| chunk.len()).sum();
    assert_eq!(shared, body.len());
}

#[test]
fn last_frame_of_a_response_ends_the_stream() {
    let mut client = Client::new();
    // The first response has only headers. The second has no body, and the third has one.
    let streams = [1, 3, 5].map(|number| client.request(number));
    client.connection.send_headers(streams[0], ok(), true).unwrap();
    client.connection.send_headers(streams[1], ok(), false).unwrap();
    let headers = client.output();
    assert_eq!(headers.iter().map(|frame| frame.ends_stream()).collect::<Vec<_>>(), [true, false]);
    client.connection.send_data(streams[1], Bytes::new(), true).unwrap();
    client.connection.send_headers(streams[2], ok(), false).unwrap();
    client.connection.send_data(streams[2], Bytes::from_static(b"x"), false).unwrap();
    client.connection.send_data(streams[2], Bytes::new(), true).unwrap();
    let shape: Vec<_> = client
        .output()
        .iter()
        .map(|frame| (frame.stream, frame.kind, frame.payload.len(), frame.ends_stream()))
        .collect();
    let headers_len = ok().as_bytes().len();
    assert_eq!(
        shape,
        [
            (3, FrameKind::DATA, 0, true),
            (5, FrameKind::HEADERS, headers_len, false),
            (5, FrameKind::DATA, 1, true)
        ]
    );
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn sending_on_a_closed_or_ending_stream_fails() {
    let mut client = Client::new();
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), true).unwrap();
    assert_eq!(client.connection.send_headers(stream, ok(), true), Err(StreamClosed));
    assert_eq!(client.output().len(), 1);
    assert_eq!(client.connection.send_data(stream, Bytes::from_static(b"x"), false), Err(StreamClosed));
    client.connection.consume(stream, 10);
    client.connection.reset(stream, ErrorCode::CANCEL);
    assert!(client.output().is_empty());
}

// RFC 9113 section 8.1
#[test]
fn response_before_the_end_of_the_request_stops_the_client() {
    let mut client = Client::new();
    client.send(&request(1, 0));
    let (stream, ..) = client.requested();
    client.connection.send_headers(stream, ok(), true).unwrap();
    let output = client.output();
    assert!(output[0].ends_stream());
    assert_eq!((output[1].kind, output[1].stream, output[1].u32_at(0)), (FrameKind::RST_STREAM, 1, 0));
    client.send(&data(1, flag::END_STREAM, b"late"));
    assert!(client.events().is_empty() && client.output().is_empty());
}

#[test]
fn reset_drops_queued_data() {
    let mut client = Client::new();
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_data(stream, Bytes::from_static(b"x"), false).unwrap();
    client.connection.reset(stream, ErrorCode::CANCEL);
    assert_eq!(client.reset_with(1), ErrorCode::CANCEL);
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn queued_data_is_not_sent_on_another_stream() {
    let mut client = Client::new();
    for number in [1, 3, 5] {
        let stream = client.request(number);
        client.connection.send_headers(stream, ok(), false).unwrap();
        client.connection.send_data(stream, Bytes::from_static(b"secret"), false).unwrap();
        client.send(&rst_stream(number, ErrorCode::CANCEL));
        client.events();
    }
    let next = client.request(7);
    client.connection.send_headers(next, ok(), true).unwrap();
    let output = client.output();
    assert_eq!(output.len(), 1);
    assert!(output[0].ends_stream() && output[0].stream == 7);
}

#[test]
fn reset_by_the_peer_is_reported_once() {
    let mut client = Client::new();
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), false).unwrap();
    let reset = rst_stream(1, ErrorCode::CANCEL);
    client.send(&[&reset[..], &reset].concat());
    let events = client.events();
    assert!(
        matches!(events[..], [ConnectionEvent::Reset { stream: reset, code: ErrorCode::CANCEL }] if reset == stream)
    );
    assert!(client.output().is_empty());
}

// RFC 9113 sections 6.1 and 6.2
#[test]
fn padding_and_priority_are_removed() {
    let mut client = Client::new();
    let payload = [&[3][..], &[0x80, 0, 0, 1, 255], &block(REQUEST), &[0; 3]].concat();
    let flags = flag::END_HEADERS | flag::PADDED | flag::PRIORITY;
    client.send(&frame(FrameKind::HEADERS, flags, 1, &payload));
    client.requested();
    client.send(&data(1, flag::PADDED | flag::END_STREAM, b"\x02hi\0\0"));
    assert!(
        matches!(&client.events()[..], [ConnectionEvent::Data { data, end_stream: true, .. }] if data == "hi")
    );
}

// RFC 9113 section 8.1
#[test]
fn trailers_end_a_request() {
    let mut client = Client::new();
    client.send(&[request(1, 0), data(1, 0, b"x")].concat());
    client.requested();
    assert!(matches!(client.events()[..], [ConnectionEvent::Data { end_stream: false, .. }]));
    client.send(&headers(1, flag::END_STREAM, &block(&[("a", "b")])));
    assert!(
        matches!(&client.events()[..], [ConnectionEvent::Data { data, end_stream: true, .. }] if data.is_empty())
    );
}

// RFC 9113 section 8.1.1
#[test]
fn content_length_must_match_the_body() {
    let with_length = |length: &str, flags| {
        let fields = [REQUEST, &[("content-length", length)]].concat();
        headers(1, flags, &block(&fields))
    };
    for (length, body, is_right) in
        [("0", &b""[..], true), ("3", b"abc", true), ("2", b"abc", false), ("4", b"abc", false)]
    {
        let mut client = Client::new();
        client.send(&[with_length(length, 0), data(1, 0, body), data(1, flag::END_STREAM, b"")].concat());
        let reset = client.output().iter().any(|frame| frame.kind == FrameKind::RST_STREAM);
        assert_eq!(reset, !is_right, "{length} {body:?}");
    }
    let mut client = Client::new();
    let trailers = headers(1, flag::END_STREAM, &block(&[("a", "b")]));
    client.send(&[with_length("4", 0), data(1, 0, b"abc"), trailers].concat());
    assert_eq!(client.reset_with(1), ErrorCode::PROTOCOL_ERROR);
}

// gRPC libraries send the socket's path as the authority, raw or percent-encoded.
#[test]
fn any_authority_is_accepted() {
    for authority in ["/run/pods api.sock", "%2Frun%2Fpods.sock", "", "[not:an;authority"] {
        let mut client = Client::new();
        let fields = [&REQUEST[..3], &[(":authority", authority), ("host", authority)]].concat();
        client.send(&headers(1, flag::END_STREAM, &block(&fields)));
        client.requested();
    }
}

// RFC 9113 section 5.1.2
#[test]
fn stream_beyond_the_limit_is_refused() {
    let mut client = Client::with(Http2Config { max_concurrent_streams: 2, ..Http2Config::default() });
    let first = client.request(1);
    client.request(3);
    client.send(&request(5, 0));
    assert_eq!(client.reset_with(5), ErrorCode::REFUSED_STREAM);
    client.send(&data(5, flag::END_STREAM, b"on its way"));
    client.connection.send_headers(first, ok(), true).unwrap();
    assert_eq!(client.output().len(), 1);
    assert_eq!(client.request(7).number(), 7);
}

#[test]
fn too_large_header_section_is_rejected_and_keeps_the_table_correct() {
    let config = Http2Config {
        header_list_limit: 1000,
        too_large: FieldBlock::new(&[(":status", "200"), ("grpc-status", "8")]),
        ..Http2Config::default()
    };
    let mut client = Client::with(config);
    let mut large = block(REQUEST);
    // Adds a field of 1,000 bytes to the dynamic table, and then refers to it.
    large.extend_from_slice(b"\x40\x05large\x7f\xe9\x06");
    large.extend_from_slice(&[b'x'; 1000]);
    large.extend_from_slice(b"\x40\x01a\x01b");
    client.send(&headers(1, 0, &large));
    let output = client.output();
    assert_eq!(client.fields(&output[0])[1], (b"grpc-status".to_vec(), b"8".to_vec()));
    assert!(output[0].ends_stream());
    assert_eq!((output[1].kind, output[1].u32_at(0)), (FrameKind::RST_STREAM, 0));
    assert!(client.events().is_empty());

    let indexed = [block(REQUEST), vec![0xbe]].concat();
    client.send(&headers(3, 0, &indexed));
    let (_, head, _) = client.requested();
    assert_eq!(head.field("a"), Some(&b"b"[..]));
}

#[test]
fn large_field_blocks_are_sent_in_continuation_frames() {
    let mut client = Client::new();
    let stream = client.request(1);
    let message = "x".repeat(40_000);
    let fields = FieldBlock::new(&[(":status", "200"), ("grpc-message", &message)]);
    client.connection.send_headers(stream, fields.clone(), true).unwrap();
    let output = client.output();
    let shape: Vec<_> = output.iter().map(|frame| (frame.kind, frame.flags, frame.payload.len())).collect();
    let rest = fields.as_bytes().len() - 2 * 16_384;
    assert_eq!(
        shape,
        [
            (FrameKind::HEADERS, flag::END_STREAM, 16_384),
            (FrameKind::CONTINUATION, 0, 16_384),
            (FrameKind::CONTINUATION, flag::END_HEADERS, rest)
        ]
    );
    let joined: Vec<u8> = output.into_iter().flat_map(|frame| frame.payload).collect();
    assert_eq!(joined, fields.as_bytes());
}

// RFC 7541 section 4.2
#[test]
fn smaller_header_table_is_confirmed_in_the_next_block() {
    let mut client = Client::new();
    client.send(&settings(&[(HEADER_TABLE_SIZE, 100)]));
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_headers(stream, trailers(), true).unwrap();
    let output = client.output();
    assert_eq!((output[1].payload[0], output[2].payload[0]), (0x20, 0x00));
    assert_eq!(output[1].payload[1..], *ok().as_bytes());
}

// RFC 7541 section 4.2: our own smaller table holds from the acknowledgement on
#[test]
fn ignoring_a_smaller_table_is_an_error() {
    let config = || Http2Config { header_table_size: 100, ..Http2Config::default() };
    let mut client = Client::with(config());
    client.send(&request(1, flag::END_STREAM));
    assert_eq!(client.closed_with(), ErrorCode::COMPRESSION_ERROR);

    let mut client = Client::with(config());
    let confirmed = [&[0x3f, 0x45][..], &block(REQUEST)].concat();
    client.send(&headers(1, 0, &confirmed));
    client.requested();
}
