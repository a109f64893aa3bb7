//! Recognizes requests with the same header section as the one before.
//!
//! A client that repeats a call sends the same few bytes: indices into the dynamic table. They mean the same
//! as before if the table has not changed. Then the connection uses the result of the last request and does
//! not decode the block. This saves a third of the instructions of a small call.

use bytes::Bytes;

use super::events::RequestHead;

/// Larger blocks are not cached. They contain literals, which usually differ.
const MAX_BLOCK: usize = 128;

/// The last field block, and from its second occurrence on also the request that it encodes.
#[derive(Debug, Default)]
pub(super) struct RequestCache {
    block: Vec<u8>,
    /// The state of the dynamic table when the block arrived, see
    /// [`Decoder::generation`](super::hpack::Decoder).
    generation: u64,
    request: Option<RequestHead>,
}

impl RequestCache {
    /// Returns the request that the block encodes, if it is cached.
    pub(super) fn get(&self, block: &[u8], generation: u64) -> Option<&RequestHead> {
        self.request.as_ref().filter(|_| self.is_last(block, generation))
    }

    /// Stores a request whose block has not changed the dynamic table.
    pub(super) fn store(&mut self, block: &[u8], generation: u64, request: &RequestHead) {
        if self.is_last(block, generation) {
            // Copy the buffer, because it belongs to memory that the connection wants to reuse.
            let buffer = Bytes::copy_from_slice(&request.buffer);
            self.request = Some(RequestHead { buffer, ..request.clone() });
        } else if block.len() <= MAX_BLOCK {
            self.block.clear();
            self.block.extend_from_slice(block);
            self.generation = generation;
            self.request = None;
        }
    }

    /// The memory that the cache uses, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.block.capacity() + self.request.as_ref().map_or(0, RequestHead::size)
    }

    fn is_last(&self, block: &[u8], generation: u64) -> bool {
        self.generation == generation && self.block == block
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::flag;
    use super::super::testing::{Client, REQUEST, block, data, headers};
    use super::super::{ConnectionEvent, ErrorCode};
    use super::*;

    fn send(client: &mut Client, stream: u32, block: &[u8]) -> RequestHead {
        client.send(&headers(stream, flag::END_STREAM, block));
        client.requested().1
    }

    /// A request with a field that is sent by its index: the newest entry of the dynamic table.
    fn with_newest_entry() -> Vec<u8> {
        [block(REQUEST), vec![0xbe]].concat()
    }

    /// A request that adds the field `a` to the dynamic table.
    fn with_new_entry(value: &str) -> Vec<u8> {
        [block(REQUEST), vec![0x40, 1, b'a', value.len() as u8], value.as_bytes().to_vec()].concat()
    }

    #[test]
    fn repeated_request_has_the_same_fields() {
        let mut client = Client::new();
        send(&mut client, 1, &with_new_entry("first"));
        for number in [3, 5, 7, 9] {
            let head = send(&mut client, number, &with_newest_entry());
            assert_eq!(head.path(), b"/v1alpha1.Pods/GetPod");
            assert_eq!(head.fields().count(), 3);
            assert_eq!(head.field("a"), Some(&b"first"[..]));
        }
        assert!(client.connection.request_cache.request.is_some());
    }

    #[test]
    fn cached_request_is_not_used_after_the_table_has_changed() {
        let mut client = Client::new();
        for (round, value) in ["first", "second"].into_iter().enumerate() {
            let number = 20 * round as u32;
            send(&mut client, number + 1, &with_new_entry(value));
            for more in [3, 5, 7] {
                let head = send(&mut client, number + more, &with_newest_entry());
                assert_eq!(head.field("a"), Some(value.as_bytes()));
            }
        }
        // A table size update empties the table, so that the bytes now mean nothing.
        client.send(&headers(41, 0, &[vec![0x20], block(REQUEST)].concat()));
        client.requested();
        client.send(&headers(43, 0, &with_newest_entry()));
        assert_eq!(client.closed_with(), ErrorCode::COMPRESSION_ERROR);
    }

    #[test]
    fn cached_request_is_still_checked() {
        let mut client = Client::new();
        let with_length = block(&[REQUEST, &[("content-length", "3")]].concat());
        for number in [1, 3, 5, 7] {
            client.send(&headers(number, 0, &with_length));
            client.requested();
            client.send(&data(number, flag::END_STREAM, b"four"));
            assert!(matches!(client.events()[..], [ConnectionEvent::Reset { .. }]), "RFC 9113 section 8.1.1");
        }
        client.output();
        client.send(&headers(9, flag::END_STREAM, &with_length));
        assert_eq!(client.reset_with(9), ErrorCode::PROTOCOL_ERROR);
    }

    #[test]
    fn large_blocks_are_not_cached() {
        let mut client = Client::new();
        let large = block(&[REQUEST, &[("a", &"x".repeat(MAX_BLOCK))]].concat());
        for number in [1, 3, 5] {
            send(&mut client, number, &large);
        }
        assert!(client.connection.request_cache.held_bytes() <= MAX_BLOCK);
    }
}
