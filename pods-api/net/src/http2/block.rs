//! Encoded field blocks.

use bytes::Bytes;

use super::hpack::Encoder;

/// An encoded header or trailer section of a response. It does not depend on the connection, so sections that
/// are the same in every response are encoded only once. Cloning does not copy the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldBlock(Bytes);

impl FieldBlock {
    /// Encodes a section. Names must be lower case, and a header section begins with `:status`.
    #[must_use]
    pub fn new<N: AsRef<[u8]>, V: AsRef<[u8]>>(fields: &[(N, V)]) -> Self {
        let mut encoder = Encoder::default();
        for (name, value) in fields {
            encoder.field(name.as_ref(), value.as_ref());
        }
        Self(encoder.finish().into())
    }

    /// Encodes a section whose memory is never freed. So the clones need no reference count, for which the
    /// workers would compete.
    #[must_use]
    pub fn forever(fields: &[(&str, &str)]) -> Self {
        let block: &'static [u8] = Vec::leak(Self::new(fields).0.into());
        Self(Bytes::from_static(block))
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.0
    }

    /// The encoded bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_constructors_encode_the_same() {
        let fields = [(":status", "200"), ("content-type", "application/grpc")];
        let block = FieldBlock::forever(&fields);
        assert_eq!(block, FieldBlock::new(&fields));
        assert_eq!(block.as_bytes(), b"\x88\x0f\x10\x10application/grpc");
    }
}
