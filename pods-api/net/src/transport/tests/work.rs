//! What the workers of a test have done.

use bytes::Bytes;

/// Counts the work of the workers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) opened: u64,
    pub(super) closed: u64,
    pub(super) turns: u64,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
}

impl Work {
    pub(super) const BYTES: usize = size_of::<Self>();

    /// Encodes the work that was done since `before`.
    pub(super) fn encode_since(self, before: Self) -> Bytes {
        let difference = [
            self.opened - before.opened,
            self.closed - before.closed,
            self.turns - before.turns,
            self.received_bytes - before.received_bytes,
            self.sent_bytes - before.sent_bytes,
        ];
        difference.map(u64::to_be_bytes).concat().into()
    }

    pub(super) fn decode(bytes: [u8; Self::BYTES]) -> Self {
        let number = |index: usize| u64::from_be_bytes(bytes[8 * index..][..8].try_into().unwrap());
        Self {
            opened: number(0),
            closed: number(1),
            turns: number(2),
            received_bytes: number(3),
            sent_bytes: number(4),
        }
    }
}
