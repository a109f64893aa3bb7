//! Writes frames as few chunks: copies small parts into one buffer, and shares large ones.

use bytes::{Bytes, BytesMut};

use crate::transport::Outgoing;

/// The size of the buffer for small parts. Each connection keeps one for sending and one for receiving.
const BUFFER_SIZE: usize = 4096;
/// The size of further buffers, if one is not enough. They are not kept.
const BURST_BUFFER_SIZE: usize = 16 << 10;
/// Parts up to this size are copied. A copy costs less than another chunk would, in this process and in the
/// kernel.
pub(super) const COPY_LIMIT: usize = 1024;

/// Writes frames to an [`Outgoing`].
#[derive(Debug)]
pub(super) struct FrameWriter<'a> {
    buffer: &'a mut BytesMut,
    out: &'a mut Outgoing,
    /// Whether one buffer was not enough.
    is_burst: bool,
}

impl<'a> FrameWriter<'a> {
    /// `buffer` must be empty.
    pub(super) fn new(buffer: &'a mut BytesMut, out: &'a mut Outgoing) -> Self {
        Self { buffer, out, is_burst: false }
    }

    /// The number of bytes in `out` and in the buffer.
    pub(super) fn len(&self) -> usize {
        self.out.len() + self.buffer.len()
    }

    /// Copies bytes.
    pub(super) fn copy(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        if self.buffer.is_empty() {
            // Use the whole buffer again if the socket has taken its bytes, otherwise the rest of it.
            let _ = self.buffer.try_reclaim(BUFFER_SIZE);
        }
        let free_bytes = self.buffer.capacity() - self.buffer.len();
        if free_bytes < bytes.len() {
            // Begin another chunk, because moving the bytes to a larger buffer would cost more.
            self.is_burst = !self.buffer.is_empty();
            self.flush();
            let size = if self.is_burst { BURST_BUFFER_SIZE } else { BUFFER_SIZE };
            self.buffer.reserve(bytes.len().max(size));
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Adds a part of a body. Copies it only if it is small.
    pub(super) fn share(&mut self, bytes: Bytes) {
        if bytes.len() <= COPY_LIMIT {
            self.copy(&bytes);
        } else {
            self.flush();
            self.out.push(bytes);
        }
    }

    /// Adds the rest of the buffer to `out`.
    pub(super) fn finish(mut self) {
        self.flush();
        if self.is_burst {
            *self.buffer = BytesMut::new();
        }
    }

    fn flush(&mut self) {
        if !self.buffer.is_empty() {
            self.out.push(self.buffer.split().freeze());
        }
    }
}

/// Copies bytes into shared memory. Small copies share an allocation. When all of them have been dropped, the
/// next copies use the allocation again.
pub(super) fn copy_into(arena: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if bytes.is_empty() {
        return Bytes::new();
    }
    if bytes.len() >= BUFFER_SIZE {
        return Bytes::copy_from_slice(bytes);
    }
    if arena.capacity() < bytes.len() {
        arena.reserve(BUFFER_SIZE);
    }
    arena.extend_from_slice(bytes);
    arena.split().freeze()
}
