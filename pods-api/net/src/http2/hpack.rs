//! HPACK, the field compression of HTTP/2 (RFC 7541).
//!
//! The size of the dynamic table and that of the field block, which the caller provides, limit the memory.

mod decoder;
mod encoder;
pub mod huffman;
mod integer;
mod table;
#[cfg(test)]
mod tests;

pub use decoder::{Decoder, FieldSink};
pub use encoder::Encoder;

/// The size of the dynamic table before SETTINGS change it (RFC 9113 section 6.5.2).
pub const DEFAULT_TABLE_SIZE: usize = 4096;

/// Why a field block cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HpackError {
    /// The block ends inside a field.
    #[error("the field block ends inside a field")]
    Truncated,
    /// An integer has more bytes than any valid one.
    #[error("an integer is too large")]
    IntegerOverflow,
    /// A string is not valid Huffman code.
    #[error("a string is not valid Huffman code")]
    Huffman,
    /// An index points to no entry.
    #[error("an index points to no table entry")]
    Index,
    /// A table size update is too large, out of place or missing.
    #[error("a table size update is too large, out of place or missing")]
    SizeUpdate,
}
