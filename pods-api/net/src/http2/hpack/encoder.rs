//! Encodes field blocks without a dynamic table. So a block is valid on every connection, and the blocks that
//! are the same in all responses are encoded only once.

use super::{integer, table};

/// Encodes one field block. Does not use Huffman coding: on a local socket, it would cost more than the bytes
/// that it saves.
#[derive(Debug, Default)]
pub struct Encoder {
    block: Vec<u8>,
}

impl Encoder {
    /// Appends a field. The name must be lower case. Append pseudo-header fields first.
    pub fn field(&mut self, name: &[u8], value: &[u8]) {
        if let Some(index) = table::static_field(name, value) {
            integer::encode(&mut self.block, 0x80, 7, index);
            return;
        }
        match table::static_name(name) {
            Some(index) => integer::encode(&mut self.block, 0x00, 4, index),
            None => {
                self.block.push(0x00);
                self.string(name);
            }
        }
        self.string(value);
    }

    /// Returns the block.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.block
    }

    fn string(&mut self, text: &[u8]) {
        integer::encode(&mut self.block, 0x00, 7, text.len());
        self.block.extend_from_slice(text);
    }
}
