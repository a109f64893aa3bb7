//! Parts of bodies that many connections send.

use bytes::Bytes;

use super::super::frame::{FrameKind, flag};
use super::super::testing::{Client, Frame, frames, initial_window, ok, window_update};
use super::super::{SharedFrame, StreamId};
use crate::transport::Outgoing;

const PAYLOAD: &[u8] = &[7; 5_000];

fn shared() -> SharedFrame {
    SharedFrame::new(&[Bytes::from_static(&PAYLOAD[..20]), Bytes::from_static(&PAYLOAD[20..])]).unwrap()
}

/// Opens a stream whose response continues.
fn open(client: &mut Client, number: u32) -> StreamId {
    let stream = client.request(number);
    client.connection.send_headers(stream, ok(), false).unwrap();
    client.output();
    stream
}

/// The payload of the frames, which must be DATA of the stream.
fn payload(frames: &[Frame], stream: u32) -> Vec<u8> {
    assert!(frames.iter().all(|frame| (frame.kind, frame.stream) == (FrameKind::DATA, stream)), "{frames:?}");
    frames.iter().flat_map(|frame| frame.payload.clone()).collect()
}

#[test]
fn first_streams_of_connections_send_the_same_memory() {
    let frame = shared();
    let chunks = [(); 2].map(|()| {
        let mut client = Client::new();
        let stream = open(&mut client, 1);
        client.connection.send_shared(stream, frame.clone()).unwrap();
        assert_eq!(client.connection.queued(stream), PAYLOAD.len());
        let mut out = Outgoing::default();
        client.connection.gather(&mut out, usize::MAX, client.now);
        assert_eq!((client.connection.queued(stream), out.chunks().count()), (0, 1));
        out.chunks().next().unwrap().clone()
    });
    assert_eq!(chunks[0].as_ptr_range(), chunks[1].as_ptr_range());
    assert_eq!(payload(&frames(&chunks[0]), 1), PAYLOAD);
}

#[test]
fn later_stream_sends_the_payload_with_its_own_header() {
    let mut client = Client::new();
    open(&mut client, 1);
    let stream = open(&mut client, 3);
    client.connection.send_shared(stream, shared()).unwrap();
    assert_eq!(payload(&client.output(), 3), PAYLOAD);
}

#[test]
fn frame_is_split_if_the_window_is_smaller() {
    let mut client = Client::new();
    client.send(&initial_window(3_000));
    let stream = open(&mut client, 1);
    client.connection.send_shared(stream, shared()).unwrap();
    let mut sent = payload(&client.output(), 1);
    assert_eq!(sent.len(), 3_000);
    client.send(&window_update(1, 10_000));
    sent.extend(payload(&client.output(), 1));
    assert_eq!(sent, PAYLOAD);
}

#[test]
fn frame_can_end_the_stream() {
    let mut client = Client::new();
    let stream = open(&mut client, 1);
    client.connection.send_shared(stream, shared()).unwrap();
    client.connection.send_data(stream, Bytes::new(), true).unwrap();
    let frames = client.output();
    assert_eq!(frames.last().unwrap().flags, flag::END_STREAM);
    assert_eq!(payload(&frames, 1), PAYLOAD);
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn small_and_large_payloads_need_no_frame() {
    assert_eq!(SharedFrame::new(&[Bytes::from_static(&PAYLOAD[..100])]), None);
    assert_eq!(SharedFrame::new(&[vec![0; 20_000].into()]), None);
}
