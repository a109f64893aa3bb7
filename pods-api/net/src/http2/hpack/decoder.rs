//! Decodes field blocks (RFC 7541 sections 3 and 6).
//!
//! The decoder of h2 is not public. loona-hpack 0.4.3 builds its Huffman table again for each string, so a
//! small request could block a worker. httlib-hpack 0.1.3 panics on some invalid blocks, and accepts others.
//! This decoder also validates a field only once, when it enters the dynamic table, and reports whether a
//! block changed that table. If not, the connection does not decode the same bytes again.

use super::table::{DynamicTable, STATIC};
use super::{DEFAULT_TABLE_SIZE, HpackError, huffman, integer};

/// The buffers for Huffman-coded strings are kept for the next ones up to this size.
const KEPT_BUFFER: usize = 4096;

/// Receives the fields of a block, in order.
pub trait FieldSink {
    /// The result of examining a field. The decoder stores it with the table entry. So a field that the
    /// encoder sends by its index is not examined again.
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
    /// Whether the next block must begin with a size update, because the limit is now below the size of the
    /// table.
    must_shrink: bool,
    /// Counts the changes of the table.
    generation: u64,
    /// The name and the value of the current literal, if they are Huffman-coded.
    name: Vec<u8>,
    value: Vec<u8>,
}

/// Whether a literal field enters the dynamic table (section 6.2).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Indexing {
    Incremental,
    Without,
}

/// Where the name of a literal field is.
#[derive(Clone, Copy)]
enum LiteralName<'a> {
    /// In the block or in the static table.
    Text(&'a [u8]),
    /// In the entry of the dynamic table with this index, which may not exist.
    Dynamic(usize),
}

impl<M: Copy> Decoder<M> {
    /// Creates a decoder whose dynamic table may have `limit` bytes. The default size is always allowed,
    /// because the encoder may use it until it has received the SETTINGS.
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

    /// Returns a number that changes whenever the dynamic table changes. Until then, the same block encodes
    /// the same fields.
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
            // The highest bit that is set says what follows (section 6).
            input = if first & 0x80 != 0 {
                self.indexed(input, sink)?
            } else if first & 0x40 != 0 {
                self.literal(input, Indexing::Incremental, sink)?
            } else if first & 0x20 != 0 {
                // Only the beginning of a block can have a size update.
                return Err(HpackError::SizeUpdate);
            } else {
                // A never-indexed literal (0x10) differs only for proxies, which encode the field again.
                self.literal(input, Indexing::Without, sink)?
            };
        }

        for buffer in [&mut self.name, &mut self.value] {
            if buffer.capacity() > KEPT_BUFFER {
                *buffer = Vec::new();
            }
        }
        Ok(())
    }

    /// Applies the size updates at the beginning of a block. There can be two: the smallest size since the
    /// last block, and the current one (section 4.2). Returns the bytes after them.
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

    /// Passes a field of one of the tables to the sink (section 6.1). Returns the bytes after its index.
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
            // The index 0 is invalid. It wraps around, so it finds no entry.
            let at = index.wrapping_sub(1);
            let &(name, value) = STATIC.get(at).ok_or(HpackError::Index)?;
            let mark = *self.static_marks[at].get_or_insert_with(|| sink.examine(name, value));
            sink.field(name, value, mark);
        }
        Ok(rest)
    }

    /// Passes a field whose value is in the block to the sink (section 6.2). Returns the bytes after the
    /// field.
    fn literal<'a, S: FieldSink<Mark = M>>(
        &mut self,
        input: &'a [u8],
        indexing: Indexing,
        sink: &mut S,
    ) -> Result<&'a [u8], HpackError> {
        let prefix_bits = match indexing {
            Indexing::Incremental => 6,
            Indexing::Without => 4,
        };
        let (name_source, after_name) = literal_name(input, prefix_bits, &mut self.name)?;
        let (value, rest) = string(after_name, &mut self.value)?;
        let name = match name_source {
            LiteralName::Text(name) => name,
            LiteralName::Dynamic(index) => {
                let (name, _, _) = self.table.get(index).ok_or(HpackError::Index)?;
                name
            }
        };

        let mark = sink.examine(name, value);
        sink.field(name, value, mark);

        if indexing == Indexing::Incremental {
            self.generation += 1;
            match name_source {
                LiteralName::Text(name) => self.table.insert(name, value, mark),
                LiteralName::Dynamic(index) => self.table.insert_with_name_of(index, value, mark),
            }
        }
        Ok(rest)
    }
}

/// Reads the name of a literal field: an index, or 0 and a string. Returns it and the bytes after it.
#[inline]
fn literal_name<'s, 'a: 's>(
    input: &'a [u8],
    prefix_bits: u32,
    buffer: &'s mut Vec<u8>,
) -> Result<(LiteralName<'s>, &'a [u8]), HpackError> {
    let (index, after_index) = integer::decode(input, prefix_bits)?;
    if index == 0 {
        let (name, after_name) = string(after_index, buffer)?;
        return Ok((LiteralName::Text(name), after_name));
    }
    let name = match STATIC.get(index - 1) {
        Some(&(name, _)) => LiteralName::Text(name),
        None => LiteralName::Dynamic(index - 1 - STATIC.len()),
    };
    Ok((name, after_index))
}

/// Reads a string (section 5.2). Returns it and the bytes after it. Decodes a Huffman-coded string into
/// `buffer`.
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
