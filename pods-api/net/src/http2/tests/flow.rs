//! Flow control in both directions and the order of turns (RFC 9113 sections 5.2 and 6.9).

use std::time::Duration;

use bytes::Bytes;

use super::super::frame::{FrameKind, PREFACE, flag};
use super::super::settings::MAX_FRAME_SIZE;
use super::super::testing::{
    Client, data, frame, frames, initial_window, ok, request, settings, window_update,
};
use super::super::{ConnectionEvent, ErrorCode, Http2Config, StreamId};

/// Sends a response whose body has this length.
fn respond(client: &mut Client, stream: StreamId, bytes: usize) {
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_data(stream, vec![b'x'; bytes].into(), true).unwrap();
}

/// The stream and the size of each DATA frame.
fn sent(client: &mut Client) -> Vec<(u32, usize)> {
    let output = client.output();
    output
        .iter()
        .filter(|frame| frame.kind == FrameKind::DATA)
        .map(|frame| (frame.stream, frame.payload.len()))
        .collect()
}

#[test]
fn connection_window_limits_all_streams_together() {
    let mut client = Client::new();
    client.send(&initial_window(1 << 20));
    for number in [1, 3] {
        let stream = client.request(number);
        respond(&mut client, stream, 50_000);
    }
    let total: usize = sent(&mut client).iter().map(|(_, bytes)| bytes).sum();
    assert_eq!(total, 65_535);
    assert!(!client.connection.wants_write());
    client.send(&window_update(0, 1));
    assert_eq!(sent(&mut client).len(), 1);
    client.send(&window_update(0, 100_000));
    let total: usize = sent(&mut client).iter().map(|(_, bytes)| bytes).sum();
    assert_eq!(total, 100_000 - 65_536);
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn stream_without_window_does_not_delay_others() {
    let mut client = Client::new();
    client.send(&initial_window(0));
    let stuck = client.request(1);
    respond(&mut client, stuck, 10);
    let lucky = client.request(3);
    respond(&mut client, lucky, 10);
    client.send(&window_update(3, 100));
    assert_eq!(sent(&mut client), [(3, 10)]);
    assert_eq!(client.connection.queued(stuck), 10);
    client.send(&window_update(1, 4));
    assert_eq!(sent(&mut client), [(1, 4)]);
    client.send(&window_update(1, 6));
    assert_eq!(sent(&mut client), [(1, 6)]);
    assert_eq!(client.connection.open_streams(), 0);
}

// RFC 9113 section 6.9.2
#[test]
fn settings_change_the_windows_of_open_streams_even_below_zero() {
    let mut client = Client::new();
    let stream = client.request(1);
    respond(&mut client, stream, 100_000);
    assert_eq!(sent(&mut client).iter().map(|(_, bytes)| bytes).sum::<usize>(), 65_535);
    client.send(&[window_update(0, 1 << 20), initial_window(5)].concat());
    assert!(sent(&mut client).is_empty());
    client.send(&window_update(1, 65_530));
    assert!(sent(&mut client).is_empty(), "the window is zero again");
    client.send(&initial_window(12));
    assert_eq!(sent(&mut client), [(1, 7)]);
}

#[test]
fn streams_take_turns_of_one_frame() {
    let mut client = Client::new();
    client.send(&window_update(0, 1 << 20));
    for number in [1, 3, 5] {
        let stream = client.request(number);
        respond(&mut client, stream, 40_000);
    }
    let order: Vec<u32> = sent(&mut client).iter().map(|(stream, _)| *stream).collect();
    assert_eq!(order, [1, 3, 5, 1, 3, 5, 1, 3, 5]);
}

#[test]
fn gather_continues_after_its_budget() {
    let mut client = Client::new();
    client.send(&window_update(0, 1 << 20));
    let stream = client.request(1);
    respond(&mut client, stream, 60_000);
    let mut bytes = Vec::new();
    while client.connection.wants_write() {
        let part = client.bytes_up_to(1000);
        assert!(part.len() <= 1000 + 16_384 + 100, "{}", part.len());
        bytes.extend(part);
    }
    let body: usize =
        frames(&bytes).iter().filter(|frame| frame.is_data()).map(|frame| frame.payload.len()).sum();
    assert_eq!(body, 60_000);
}

#[test]
fn larger_frames_are_sent_if_the_peer_allows_them() {
    let mut client = Client::new();
    client.send(&settings(&[(MAX_FRAME_SIZE, 50_000)]));
    let stream = client.request(1);
    respond(&mut client, stream, 60_000);
    assert_eq!(sent(&mut client), [(1, 50_000), (1, 10_000)]);
}

#[test]
fn stream_is_writable_when_its_queue_falls_to_the_low_water_mark() {
    let mut client = Client::with(Http2Config { send_low_water: 100, ..Http2Config::default() });
    client.send(&initial_window(0));
    let stream = client.request(1);
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.connection.send_data(stream, Bytes::from(vec![0; 301]), false).unwrap();
    client.output();
    client.send(&window_update(1, 200));
    client.output();
    assert!(client.events().is_empty(), "101 bytes wait");
    client.send(&window_update(1, 1));
    client.output();
    assert!(
        matches!(client.events()[..], [ConnectionEvent::Writable { stream: writable }] if writable == stream)
    );
    client.send(&window_update(1, 1));
    client.output();
    assert!(client.events().is_empty(), "reported once");
}

const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the beginning of a response that continues.
fn begin_watch(client: &mut Client, number: u32, events: usize) -> StreamId {
    let watch = client.request(number);
    client.connection.send_headers(watch, ok(), false).unwrap();
    for _ in 0..events {
        client.connection.send_data(watch, Bytes::from_static(b"event"), false).unwrap();
    }
    client.output();
    watch
}

// CVE-2019-9517
#[test]
fn complete_response_must_be_read_in_time_even_if_the_window_opens() {
    let mut client = Client::new();
    client.send(&initial_window(0));
    let answer = client.request(1);
    assert_eq!(client.connection.deadline(), None);
    respond(&mut client, answer, 100);
    client.output();
    for _ in 0..59 {
        client.pass(Duration::from_secs(1));
        client.send(&window_update(1, 1));
        assert_eq!(sent(&mut client), [(1, 1)]);
    }
    client.pass(Duration::from_secs(1));
    assert_eq!(client.reset_with(1), ErrorCode::ENHANCE_YOUR_CALM);
    assert!(matches!(client.events()[..], [ConnectionEvent::Reset { stream, .. }] if stream == answer));
    assert_eq!((client.connection.queued(answer), client.connection.deadline()), (0, None));
}

#[test]
fn continuing_response_is_reset_if_the_peer_reads_nothing() {
    let mut client = Client::new();
    client.send(&initial_window(0));
    let watch = begin_watch(&mut client, 1, 2);
    client.pass(4 * STALL_TIMEOUT);
    assert_eq!(client.connection.queued(watch), 10);
    let next = client.connection.deadline();
    assert_eq!(next, Some(client.now + STALL_TIMEOUT), "the next check is later, not at once");
    (0..3).for_each(|_| client.pass(STALL_TIMEOUT));
    assert_eq!(client.connection.queued(watch), 10);
    client.pass(STALL_TIMEOUT);
    assert_eq!(client.reset_with(1), ErrorCode::ENHANCE_YOUR_CALM);
    assert!(matches!(client.events()[..], [ConnectionEvent::Reset { stream, .. }] if stream == watch));
}

#[test]
fn continuing_response_can_be_read_slowly() {
    let mut client = Client::new();
    client.send(&initial_window(0));
    let watch = begin_watch(&mut client, 1, 10);
    for left in (0..10).rev() {
        (0..4).for_each(|_| client.pass(STALL_TIMEOUT));
        client.send(&window_update(1, 5));
        client.output();
        assert_eq!(client.connection.queued(watch), 5 * left);
    }
    (0..10).for_each(|_| client.pass(STALL_TIMEOUT));
    assert_eq!((client.connection.open_streams(), client.connection.deadline()), (1, None));
}

#[test]
fn exceeding_a_receive_window_is_an_error() {
    let config =
        Http2Config { initial_window: 65_535, connection_window: 65_535 + 20_000, ..Http2Config::default() };
    let mut client = Client::with(config);
    client.send(&request(1, 0));
    for _ in 0..4 {
        client.send(&data(1, 0, &[0; 16_383]));
    }
    client.events();
    client.send(&data(1, 0, &[0; 4]));
    let output = client.output();
    let reset = (FrameKind::RST_STREAM, 1, ErrorCode::FLOW_CONTROL_ERROR.as_u32());
    assert_eq!((output[0].kind, output[0].stream, output[0].u32_at(0)), reset, "the stream's window");
    assert_eq!(
        (output[1].kind, output[1].stream),
        (FrameKind::WINDOW_UPDATE, 0),
        "the unconsumed bytes are returned"
    );

    // If nothing is consumed, the connection's window is also used up.
    for number in [3, 5] {
        client.send(&request(number, 0));
        for _ in 0..3 {
            client.send(&data(number, 0, &[0; 16_000]));
        }
    }
    assert_eq!(client.closed_with(), ErrorCode::FLOW_CONTROL_ERROR, "the connection's window");
}

#[test]
fn consumed_bytes_are_returned_in_few_updates() {
    let mut client = Client::new();
    client.send(&request(1, 0));
    let (stream, ..) = client.requested();
    let mut updates = (0, 0);
    for _ in 0..200 {
        client.send(&data(1, 0, &[0; 16_000]));
        client.events();
        client.connection.consume(stream, 16_000);
        for frame in client.output() {
            assert_eq!(frame.kind, FrameKind::WINDOW_UPDATE);
            match frame.stream {
                0 => updates.0 += 1,
                _ => updates.1 += 1,
            }
        }
    }
    // A WINDOW_UPDATE follows when half of a window is consumed: 512 KiB of the connection's, 32 KiB of the
    // stream's.
    assert_eq!(updates, (6, 66));
}

#[test]
fn unconsumed_bytes_are_returned_when_the_stream_ends() {
    let mut client = Client::with(Http2Config { connection_window: 65_535, ..Http2Config::default() });
    for number in (1..100).step_by(2) {
        client.send(&request(number, 0));
        let (stream, ..) = client.requested();
        client.send(&data(number, flag::END_STREAM, &[0; 16_000]));
        client.events();
        client.connection.send_headers(stream, ok(), true).unwrap();
        client.output();
    }
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn padding_is_returned_at_once() {
    let mut client = Client::with(Http2Config { connection_window: 65_535, ..Http2Config::default() });
    client.send(&request(1, 0));
    let mut updates = 0;
    for _ in 0..2000 {
        let mut payload = vec![255];
        payload.resize(257, 0);
        payload[1] = b'x';
        client.send(&data(1, flag::PADDED, &payload));
        updates += client.output().len();
        assert!(!client.connection.is_done());
    }
    assert!(updates > 0);
}

#[test]
fn bytes_on_closed_streams_are_returned() {
    let mut client = Client::with(Http2Config { connection_window: 65_535, ..Http2Config::default() });
    client.send(&request(1, 0));
    let (stream, ..) = client.requested();
    client.connection.reset(stream, ErrorCode::CANCEL);
    client.output();
    for _ in 0..100 {
        client.send(&data(1, 0, &[0; 16_000]));
        client.output();
    }
    assert!(!client.connection.is_done());
}

// RFC 9113 section 6.9.3
#[test]
fn smaller_receive_window_applies_after_its_acknowledgement() {
    let mut client = Client::silent(Http2Config { initial_window: 100, ..Http2Config::default() });
    client.send(&[&PREFACE[..], &settings(&[]), &request(1, 0), &data(1, 0, &[0; 16_000])].concat());
    client.requested();
    assert!(
        matches!(client.events()[..], [ConnectionEvent::Data { .. }]),
        "the client cannot know of our window yet"
    );
    client.send(&[frame(FrameKind::SETTINGS, flag::ACK, 0, &[]), request(3, 0)].concat());
    client.requested();
    client.output();
    client.send(&data(3, 0, &[0; 101]));
    assert_eq!(client.reset_with(3), ErrorCode::FLOW_CONTROL_ERROR);
}

#[test]
fn answer_to_a_bandwidth_ping_follows_a_later_response_unless_data_waits() {
    let ping = frame(FrameKind::PING, 0, 0, &super::super::sender::BANDWIDTH_PING);
    let kinds = |client: &mut Client| client.output().iter().map(|frame| frame.kind).collect::<Vec<_>>();
    let mut client = Client::new();
    client.send(&ping);
    assert!(!client.connection.wants_write());
    for number in 1..=16 {
        let stream = client.request(2 * number - 1);
        respond(&mut client, stream, 100);
        assert_eq!(kinds(&mut client).contains(&FrameKind::PING), number == 16);
    }

    // The client widens its windows only when it has the answer.
    client.send(&ping);
    let stream = client.request(33);
    respond(&mut client, stream, 100_000);
    assert!(kinds(&mut client).contains(&FrameKind::PING));
    client.send(&ping);
    assert_eq!(kinds(&mut client), [FrameKind::PING]);
}
