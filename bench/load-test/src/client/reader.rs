//! Splits received bytes into frames.

use std::borrow::Cow;

use anyhow::ensure;
use pods_api_net::http2::frame::{FrameHeader, HEADER_LEN, MIN_MAX_FRAME_SIZE};

/// The position in the frames of a connection.
#[derive(Default)]
pub(super) struct FrameReader {
    /// The header of the current frame, once it has arrived.
    header: Option<FrameHeader>,
    /// The start of a header or payload whose rest has not arrived.
    partial: Vec<u8>,
}

impl FrameReader {
    /// Takes the next frame out of `bytes`. Returns `None` if more bytes are needed.
    pub(super) fn next<'a>(
        &mut self,
        bytes: &mut &'a [u8],
    ) -> anyhow::Result<Option<(FrameHeader, Cow<'a, [u8]>)>> {
        if self.header.is_none() {
            let Some(header) = self.take(bytes, HEADER_LEN) else { return Ok(None) };
            self.header = Some(FrameHeader::parse((&*header).try_into()?));
        }
        let Some(header) = self.header else { return Ok(None) };
        let length = header.length;
        ensure!(length <= MIN_MAX_FRAME_SIZE as usize, "a frame of {length} bytes is too large");
        let Some(payload) = self.take(bytes, length) else { return Ok(None) };
        self.header = None;
        Ok(Some((header, payload)))
    }

    /// Takes `length` bytes out of `bytes`. Copies them only if they arrive in pieces.
    fn take<'a>(&mut self, bytes: &mut &'a [u8], length: usize) -> Option<Cow<'a, [u8]>> {
        let (taken, rest) = bytes.split_at(bytes.len().min(length - self.partial.len()));
        *bytes = rest;
        if self.partial.is_empty() && taken.len() == length {
            return Some(Cow::Borrowed(taken));
        }
        self.partial.extend_from_slice(taken);
        if self.partial.len() != length {
            return None;
        }
        Some(Cow::Owned(std::mem::take(&mut self.partial)))
    }
}
