//! Takes the items out of a page of a list while it arrives. No I/O.
//!
//! The watch cache of the API server ignores `limit`, so one page can have all pods of a node, or all
//! namespaces. This keeps such a page from being in memory beside its objects.

use bytes::{Buf as _, Bytes, BytesMut};
use pods_api_wire::JsonItems;
use pods_api_wire::varint::{Fields, last_field, put_length_field};

use crate::apiserver::{MalformedResponse, MediaType};

/// The length of the magic number before the envelope.
const MAGIC_BYTES: usize = 4;
/// `runtime.Unknown.raw`, which contains the list.
const LIST_FIELD: u32 = 2;
/// The tag of [`LIST_FIELD`], with the wire type of bytes.
const LIST_TAG: u64 = (LIST_FIELD as u64) << 3 | 2;
/// `PodList.items`.
const ITEMS_FIELD: u32 = 2;

/// Buffers one page, except for the items that it has returned.
#[derive(Debug)]
pub(super) struct PageSplitter {
    items: PageItems,
    unreturned_bytes: usize,
}

#[derive(Debug)]
enum PageItems {
    Json(JsonItems),
    Protobuf(ProtobufItems),
}

#[derive(Debug, Default)]
struct ProtobufItems {
    /// The bytes that have arrived, but have not been read.
    buffer: BytesMut,
    position: Position,
    /// The magic number and the fields of the envelope before the list.
    before_list: Vec<u8>,
    /// The fields of the list that are not items.
    list: Vec<u8>,
}

/// Where in the page the buffer begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    BeforeMagic,
    BeforeList,
    /// The buffer keeps whatever follows the list.
    InList {
        remaining_bytes: usize,
    },
}

impl PageSplitter {
    pub(super) fn new(media_type: MediaType) -> Self {
        let items = match media_type {
            MediaType::Protobuf => PageItems::Protobuf(ProtobufItems::default()),
            MediaType::Json => PageItems::Json(JsonItems::new("items")),
        };
        Self { items, unreturned_bytes: 0 }
    }

    /// Appends the next piece of the body.
    pub(super) fn push(&mut self, piece: &[u8]) {
        match &mut self.items {
            PageItems::Json(items) => items.push(piece),
            PageItems::Protobuf(items) => items.buffer.extend_from_slice(piece),
        }
        self.unreturned_bytes += piece.len();
    }

    /// The number of bytes that have arrived, less those of the returned items.
    pub(super) fn unreturned_bytes(&self) -> usize {
        self.unreturned_bytes
    }

    /// Returns the next item, or `None` if none is complete. The item is a slice of a larger buffer.
    pub(super) fn next_item(&mut self) -> Option<Bytes> {
        let item = match &mut self.items {
            PageItems::Json(items) => items.next_item()?,
            PageItems::Protobuf(items) => items.next_item()?,
        };
        self.unreturned_bytes -= item.len();
        Some(item)
    }

    /// Returns the page without the returned items, at the end of the body. The caller decodes it, and so
    /// finds what is wrong with the envelope.
    pub(super) fn finish(self) -> Result<Bytes, MalformedResponse> {
        match self.items {
            PageItems::Json(items) => Ok(items.finish()),
            PageItems::Protobuf(items) => items.finish(),
        }
    }
}

impl ProtobufItems {
    /// A field that cannot be read may only be incomplete. If it is malformed, it stays in the buffer, and
    /// the page fails at its end.
    fn next_item(&mut self) -> Option<Bytes> {
        loop {
            match self.position {
                Position::BeforeMagic => self.read_magic()?,
                Position::BeforeList => self.read_envelope_field()?,
                Position::InList { remaining_bytes } => return self.read_to_next_item(remaining_bytes),
            }
        }
    }

    fn finish(self) -> Result<Bytes, MalformedResponse> {
        let mut page = self.before_list;
        match self.position {
            Position::BeforeMagic | Position::BeforeList => {}
            Position::InList { remaining_bytes: 0 } => {
                if last_field(&self.buffer, LIST_FIELD).is_some() {
                    return Err(MalformedResponse::new("a page with two lists"));
                }
                put_length_field(&mut page, LIST_FIELD, &self.list);
            }
            Position::InList { .. } => {
                return Err(MalformedResponse::new("a list that is incomplete, or is not protobuf"));
            }
        }
        page.extend_from_slice(&self.buffer);
        Ok(page.into())
    }

    /// Returns `None` if the magic number is not complete yet.
    fn read_magic(&mut self) -> Option<()> {
        let magic = self.buffer.get(..MAGIC_BYTES)?;
        self.before_list.extend_from_slice(magic);
        self.buffer.advance(MAGIC_BYTES);
        self.position = Position::BeforeList;
        Some(())
    }

    /// Enters the list, or keeps a field before it. Returns `None` if more bytes must arrive first.
    fn read_envelope_field(&mut self) -> Option<()> {
        let mut head = Fields::new(&self.buffer);
        let read_bytes = if head.read_varint().ok()? == LIST_TAG {
            let remaining_bytes = usize::try_from(head.read_varint().ok()?).ok()?;
            self.position = Position::InList { remaining_bytes };
            head.offset()
        } else {
            let field = Fields::new(&self.buffer).next()?.ok()?;
            self.before_list.extend_from_slice(field.raw);
            field.raw.len()
        };
        self.buffer.advance(read_bytes);
        Some(())
    }

    fn read_to_next_item(&mut self, mut remaining_bytes: usize) -> Option<Bytes> {
        loop {
            let arrived_bytes = remaining_bytes.min(self.buffer.len());
            let field = Fields::new(&self.buffer[..arrived_bytes]).next()?.ok()?;
            let field_bytes = field.raw.len();
            remaining_bytes -= field_bytes;
            self.position = Position::InList { remaining_bytes };

            if field.number == ITEMS_FIELD
                && let Some(item) = field.bytes()
            {
                let item_at = field_bytes - item.len();
                return Some(self.buffer.split_to(field_bytes).freeze().slice(item_at..));
            }
            self.list.extend_from_slice(field.raw);
            self.buffer.advance(field_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use pods_api_wire::varint::put_varint_field;

    use super::*;
    use crate::apiserver::read_page;
    use crate::apiserver::response::ListPage;

    /// A page as the API server sends it, with a field of a newer version after each item.
    fn page_of(items: &[&[u8]]) -> Vec<u8> {
        let mut metadata = Vec::new();
        put_length_field(&mut metadata, 2, b"7");
        put_length_field(&mut metadata, 3, b"token");
        let mut list = Vec::new();
        put_length_field(&mut list, 1, &metadata);
        for item in items {
            put_length_field(&mut list, ITEMS_FIELD, item);
            put_varint_field(&mut list, 20, 300);
        }
        let mut page = b"k8s\0".to_vec();
        put_length_field(&mut page, 1, b"\x0a\x02v1\x12\x07PodList");
        put_length_field(&mut page, LIST_FIELD, &list);
        put_length_field(&mut page, 3, b"");
        put_length_field(&mut page, 4, b"");
        page
    }

    fn example() -> Vec<u8> {
        page_of(&[b"first", b"", &[7; 200]])
    }

    fn split(media_type: MediaType, body: &[u8], piece_bytes: usize) -> Option<ListPage> {
        let mut splitter = PageSplitter::new(media_type);
        let mut items = Vec::new();
        for piece in body.chunks(piece_bytes) {
            splitter.push(piece);
            items.extend(std::iter::from_fn(|| splitter.next_item()));
        }
        let mut page = read_page(media_type, &splitter.finish().ok()?).ok()?;
        items.append(&mut page.items);
        Some(ListPage { items, ..page })
    }

    fn read_whole(media_type: MediaType, body: &[u8]) -> Option<ListPage> {
        read_page(media_type, &Bytes::copy_from_slice(body)).ok()
    }

    #[test]
    fn page_does_not_depend_on_the_size_of_the_pieces() {
        let json = br#"{"metadata": {"resourceVersion": "9"}, "items": [{}, {"a": 1}]}"#.to_vec();
        for (media_type, body) in
            [(MediaType::Protobuf, example()), (MediaType::Protobuf, page_of(&[])), (MediaType::Json, json)]
        {
            let expected = read_whole(media_type, &body).unwrap();
            for piece_bytes in 1..=body.len() {
                assert_eq!(split(media_type, &body, piece_bytes).unwrap(), expected, "{piece_bytes}");
            }
        }
    }

    #[test]
    fn page_that_breaks_off_has_all_items_or_is_an_error() {
        let body = example();
        for length in 0..body.len() {
            let body = &body[..length];
            assert_eq!(
                split(MediaType::Protobuf, body, 7),
                read_whole(MediaType::Protobuf, body),
                "{length}"
            );
        }
    }

    #[test]
    fn large_page_is_never_in_memory_as_a_whole() {
        let item = [7; 10_000];
        let json = serde_json::json!({"items": vec![serde_json::json!({"a": "a".repeat(item.len())}); 100]});
        for (media_type, page) in
            [(MediaType::Protobuf, page_of(&[&item[..]; 100])), (MediaType::Json, json.to_string().into())]
        {
            let mut splitter = PageSplitter::new(media_type);
            let mut items = 0;
            for piece in page.chunks(4096) {
                splitter.push(piece);
                items += std::iter::from_fn(|| splitter.next_item()).count();
                assert!(splitter.unreturned_bytes() < 2 * item.len(), "after {items} items");
            }
            assert_eq!(items, 100);
        }
    }

    #[test]
    fn damaged_page_has_the_items_of_the_whole_one_or_is_an_error() {
        let mut body = page_of(&[b"first", b"", b"last"]);
        for at in 0..body.len() {
            let original = body[at];
            for byte in 0..=u8::MAX {
                body[at] = byte;
                if let Some(page) = split(MediaType::Protobuf, &body, 7) {
                    assert_eq!(Some(page), read_whole(MediaType::Protobuf, &body), "{byte} at {at}");
                }
            }
            body[at] = original;
        }
    }
}
