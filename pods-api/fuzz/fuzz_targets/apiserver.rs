//! Parses arbitrary bytes as responses of an API server. A watch returns the same events, however its bytes
//! are split.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use pods_api_sources::apiserver::{EventSplitter, MediaType, PodEvent, read_event, read_page, read_status};

fn events(media_type: MediaType, body: &[u8], piece: usize) -> Vec<Option<PodEvent>> {
    let mut splitter = EventSplitter::new(media_type);
    let mut events = Vec::new();
    for piece in body.chunks(piece) {
        splitter.push(piece);
        loop {
            match splitter.next_event() {
                Ok(Some(event)) => events.push(read_event(media_type, &event).ok()),
                Ok(None) => break,
                Err(_) => return events,
            }
        }
    }
    events
}

fuzz_target!(|input: (bool, u8, &[u8])| {
    let (is_json, piece, body) = input;
    let media_type = if is_json { MediaType::Json } else { MediaType::Protobuf };
    assert_eq!(events(media_type, body, usize::from(piece) + 1), events(media_type, body, usize::MAX));
    let body = Bytes::copy_from_slice(body);
    let _ = read_page(media_type, &body);
    let _ = read_status(media_type, &body);
    let _ = read_event(media_type, &body);
});
