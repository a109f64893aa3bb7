//! Decodes field blocks (RFC 7541 sections 3 and 6).
//!
//! The decoder of h2 is not public. loona-hpack 0.4.3 builds its Huffman table again for each string, so a small
//! request could block a worker. httlib-hpack 0.1.3 panics on some invalid blocks, and accepts others. This decoder
//! also validates a field only once, when it enters the dynamic table, and reports whether a block changed that table.
//! If not, the connection does not decode the same bytes again.

use super::table::{DynamicTable, STATIC};
use super::{DEFAULT_TABLE_SIZE, HpackError, huffman, integer};

/// The buffers for Huffman-coded strings are kept for the next ones up to this size.
const KEPT_BUFFER: usize = 4096;

/// Receives the fields of a block, in order.
pub trait FieldSink {
    /// The result of examining a field. The decoder stores it with the table entry. So a field that the encoder sends
    /// by its index is not examined again.
    type Mark: Copy;

    /// Examines a field that is not in a table yet.
    fn examine(&self, name: &[u8], value: &[u8]) -> Self::Mark;

    /// Receives a field.
    fn field(&mut self, name: &[u8], value: &[u8], mark: Self::Mark);
}

/// The state for decoding the field blocks of a connection.
#[derive(Debug)]
pub struct Decoder<M> {
    table: DynamicTable<M>,
    /// The marks of the static entries that have been used.
    static_marks: [Option<M>; STATIC.len()],
    /// The largest size of the dynamic table that the encoder may choose.
    limit: usize,
    /// Whether the next block must begin with a size update, because the limit is now below the size of the table.
    must_shrink: bool,
    /// Counts the changes of the table.
    generation: u64,
    /// The name and the value of the current literal, if they are Huffman-coded.
    name: Vec<u8>,
    value: Vec<u8>,
}

impl<M: Copy> Decoder<M> {
    /// Creates a decoder whose dynamic table may have `limit` bytes. The default size is always allowed, because the
    /// encoder may use it until it has received the SETTINGS.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            table: DynamicTable::new(DEFAULT_TABLE_SIZE),
            static_marks: [None; STATIC.len()],
            limit: limit.max(DEFAULT_TABLE_SIZE),
            must_shrink: false,
            generation: 0,
            name: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Sets the limit of the table size. Call this when the encoder has acknowledged the limit (section 4.2).
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
        self.generation += 1;
        self.must_shrink = self.table.max_size() > limit;
    }

    /// Returns a number that changes whenever the dynamic table changes. Until then, the same block encodes the same
    /// fields.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The memory of the state, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.table.held_bytes() + self.name.capacity() + self.value.capacity()
    }

    /// Decodes a whole field block.
    ///
    /// # Errors
    /// After an error, the table differs from that of the encoder, so the connection must be closed.
    pub fn decode<S: FieldSink<Mark = M>>(&mut self, block: &[u8], sink: &mut S) -> Result<(), HpackError> {
        let mut input = self.size_updates(block)?;
        while let Some(&first) = input.first() {
            input = if first & 0x80 != 0 {
                self.indexed(input, sink)?
            } else if first & 0x40 != 0 {
                self.literal(input, 6, true, sink)?
            } else if first & 0x20 != 0 {
                return Err(HpackError::SizeUpdate);
            } else {
                // A never-indexed literal (0x10) differs only for proxies, which encode the field again.
                self.literal(input, 4, false, sink)?
            };
        }
        for buffer in [&mut self.name, &mut self.value] {
            if buffer.capacity() > KEPT_BUFFER {
                *buffer = Vec::new();
            }
        }
        Ok(())
    }

    /// Applies the size updates at the beginning of a block. There can be two: the smallest size since the last block,
    /// and the current one (section 4.2).
    fn size_updates<'a>(&mut self, mut input: &'a [u8]) -> Result<&'a [u8], HpackError> {
        let mut updates = 0;
        while let Some(&first) = input.first()
            && first & 0xe0 == 0x20
        {
            let (size, rest) = integer::decode(input, 5)?;
            updates += 1;
            if size > self.limit || updates > 2 {
                return Err(HpackError::SizeUpdate);
            }
            self.table.set_max_size(size);
            self.generation += 1;
            self.must_shrink = false;
            input = rest;
        }
        if self.must_shrink { Err(HpackError::SizeUpdate) } else { Ok(input) }
    }

    #[inline]
    fn indexed<'a, S: FieldSink<Mark = M>>(
        &mut self,
        input: &'a [u8],
        sink: &mut S,
    ) -> Result<&'a [u8], HpackError> {
        let (index, rest) = integer::decode(input, 7)?;
        if let Some(dynamic) = index.checked_sub(STATIC.len() + 1) {
            let (name, value, mark) = self.table.get(dynamic).ok_or(HpackError::Index)?;
            sink.field(name, value, mark);
        } else {
            let at = index.wrapping_sub(1);
            let &(name, value) = STATIC.get(at).ok_or(HpackError::Index)?;
            let mark = *self.static_marks[at].get_or_insert_with(|| sink.examine(name, value));
            sink.field(name, value, mark);
        }
        Ok(rest)
    }

    fn literal<'a, S: FieldSink<Mark = M>>(
        &mut self,
        input: &'a [u8],
        prefix_bits: u32,
        insert: bool,
        sink: &mut S,
    ) -> Result<&'a [u8], HpackError> {
        let (index, mut rest) = integer::decode(input, prefix_bits)?;
        // `None` if the name is in the dynamic table.
        let outside = if index == 0 {
            let (name, tail) = string(rest, &mut self.name)?;
            rest = tail;
            Some(name)
        } else {
            STATIC.get(index - 1).map(|&(name, _)| name)
        };
        let (value, rest) = string(rest, &mut self.value)?;
        let dynamic = index.wrapping_sub(STATIC.len() + 1);
        let name = match outside {
            Some(name) => name,
            None => self.table.get(dynamic).ok_or(HpackError::Index)?.0,
        };
        let mark = sink.examine(name, value);
        sink.field(name, value, mark);
        if insert {
            self.generation += 1;
            match outside {
                Some(name) => self.table.insert(name, value, mark),
                None => self.table.insert_with_name_of(dynamic, value, mark),
            }
        }
        Ok(rest)
    }
}

/// Reads a string (section 5.2). Returns it and the bytes after it. Decodes a Huffman-coded string into `buffer`.
fn string<'s, 'a: 's>(input: &'a [u8], buffer: &'s mut Vec<u8>) -> Result<(&'s [u8], &'a [u8]), HpackError> {
    let is_huffman = input.first().is_some_and(|first| first & 0x80 != 0);
    let (length, rest) = integer::decode(input, 7)?;
    let (text, rest) = rest.split_at_checked(length).ok_or(HpackError::Truncated)?;
    if !is_huffman {
        return Ok((text, rest));
    }
    buffer.clear();
    huffman::decode(text, buffer)?;
    Ok((buffer, rest))
}
