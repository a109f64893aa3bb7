//! The result does not depend on how the bytes are split.

use proptest::prelude::*;
use proptest::sample::Index;

use super::super::frame::{FrameKind, flag};
use super::super::testing::{
    Client, REQUEST, block, data, frame, handshake, initial_window, ok, request, rst_stream, window_update,
};
use super::super::{ConnectionEvent, ErrorCode, Http2Config};

/// A step of a client. Stream numbers are made valid when the step is encoded.
#[derive(Clone, Debug)]
enum Step {
    Request {
        end_stream: bool,
        padding: u8,
    },
    LongRequest {
        value_len: usize,
        cuts: Vec<Index>,
    },
    Data {
        stream: Index,
        length: usize,
        padding: u8,
        end_stream: bool,
    },
    Trailers {
        stream: Index,
    },
    Reset {
        stream: Index,
    },
    Ping,
    Settings {
        window: u32,
    },
    WindowUpdate {
        stream: Option<Index>,
        increment: u32,
    },
    Unknown {
        length: usize,
    },
    /// Arbitrary bytes, which usually are an error.
    Garbage(Vec<u8>),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (any::<bool>(), any::<u8>()).prop_map(|(end_stream, padding)| Step::Request { end_stream, padding }),
        1 => (0usize..3000, prop::collection::vec(any::<Index>(), 0..4))
            .prop_map(|(value_len, cuts)| Step::LongRequest { value_len, cuts }),
        4 => (any::<Index>(), 0usize..300, any::<u8>(), any::<bool>()).prop_map(
            |(stream, length, padding, end_stream)| Step::Data { stream, length, padding, end_stream }
        ),
        1 => any::<Index>().prop_map(|stream| Step::Trailers { stream }),
        1 => any::<Index>().prop_map(|stream| Step::Reset { stream }),
        1 => Just(Step::Ping),
        1 => (0u32..100_000).prop_map(|window| Step::Settings { window }),
        2 => (any::<Option<Index>>(), 1u32..50_000)
            .prop_map(|(stream, increment)| Step::WindowUpdate { stream, increment }),
        1 => (0usize..50).prop_map(|length| Step::Unknown { length }),
        1 => prop::collection::vec(any::<u8>(), 0..30).prop_map(Step::Garbage),
    ]
}

fn padded(kind: FrameKind, flags: u8, stream: u32, payload: &[u8], padding: u8) -> Vec<u8> {
    let padded = [&[padding][..], payload, &vec![0; usize::from(padding)]].concat();
    frame(kind, flags | flag::PADDED, stream, &padded)
}

/// The bytes of a connection.
fn bytes_of(steps: &[Step]) -> Vec<u8> {
    let mut bytes = handshake();
    let mut next = 1;
    for step in steps {
        let pick = |index: &Index| if next == 1 { 1 } else { 2 * index.index(next as usize / 2) as u32 + 1 };
        bytes.extend(match step {
            Step::Request { end_stream, padding } => {
                let flags = flag::END_HEADERS | if *end_stream { flag::END_STREAM } else { 0 };
                next += 2;
                padded(FrameKind::HEADERS, flags, next - 2, &block(REQUEST), *padding)
            }
            Step::LongRequest { value_len, cuts } => {
                next += 2;
                let long = block(&[REQUEST, &[("long", &"x".repeat(*value_len))]].concat());
                let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(long.len())).collect();
                cuts.extend([0, long.len()]);
                cuts.sort_unstable();
                let count = cuts.len() - 1;
                let fragments = cuts.windows(2).enumerate().flat_map(|(at, cut)| {
                    let kind = if at == 0 { FrameKind::HEADERS } else { FrameKind::CONTINUATION };
                    let flags = if at + 1 == count { flag::END_HEADERS } else { 0 };
                    frame(kind, flags, next - 2, &long[cut[0]..cut[1]])
                });
                fragments.collect()
            }
            Step::Data { stream, length, padding, end_stream } => {
                let flags = if *end_stream { flag::END_STREAM } else { 0 };
                padded(FrameKind::DATA, flags, pick(stream), &vec![b'd'; *length], *padding)
            }
            Step::Trailers { stream } => {
                let flags = flag::END_HEADERS | flag::END_STREAM;
                frame(FrameKind::HEADERS, flags, pick(stream), &block(&[("last", "words")]))
            }
            Step::Reset { stream } => rst_stream(pick(stream), ErrorCode::CANCEL),
            Step::Ping => frame(FrameKind::PING, 0, 0, b"12345678"),
            Step::Settings { window } => initial_window(*window),
            Step::WindowUpdate { stream, increment } => {
                window_update(stream.as_ref().map_or(0, &pick), *increment)
            }
            Step::Unknown { length } => frame(FrameKind(0x77), 0x5a, 0, &vec![1; *length]),
            Step::Garbage(garbage) => garbage.clone(),
        });
    }
    bytes
}

/// Returns the events and the output of a connection that receives `parts` one after the other. Its owner
/// answers each complete request. Gathers only once, at the end, because earlier output would depend on the
/// parts.
fn run<'a>(parts: impl Iterator<Item = &'a [u8]>) -> (Vec<String>, Vec<u8>) {
    let mut client = Client::silent(Http2Config::default());
    let mut events = Vec::new();
    for part in parts {
        client.send(part);
        for event in client.events() {
            let complete = match &event {
                ConnectionEvent::Request { stream, end_stream: true, .. }
                | ConnectionEvent::Data { stream, end_stream: true, .. } => Some(*stream),
                _ => None,
            };
            if let ConnectionEvent::Data { stream, data, .. } = &event {
                client.connection.consume(*stream, data.len());
            }
            events.push(format!("{event:?}"));
            if let Some(stream) = complete {
                // Fails if a later frame of the same part has reset the stream.
                let _ = client.connection.send_headers(stream, ok(), false);
            }
        }
    }
    let bytes = client.bytes();
    (events, bytes)
}

proptest! {
    #[test]
    fn events_do_not_depend_on_how_bytes_are_split(
        steps in prop::collection::vec(step(), 1..30),
        cuts in prop::collection::vec(any::<Index>(), 0..40),
    ) {
        let bytes = bytes_of(&steps);
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let (whole, _) = run(std::iter::once(&bytes[..]));
        let (pieces, _) = run(cuts.windows(2).map(|cut| &bytes[cut[0]..cut[1]]));
        prop_assert_eq!(&pieces, &whole);
        let (single, _) = run(bytes.chunks(1));
        prop_assert_eq!(&single, &whole);
    }
}

#[test]
fn events_do_not_depend_on_how_the_bytes_are_split() {
    let bytes = [handshake(), request(1, 0), data(1, flag::END_STREAM, b"abc")].concat();
    for size in 1..bytes.len() {
        let (events, output) = run(bytes.chunks(size));
        assert_eq!(events.len(), 2, "pieces of {size}");
        assert!(output.ends_with(&[0x88]), "pieces of {size}");
    }
}
