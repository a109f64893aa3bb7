//! A flow-control window for received bytes (RFC 9113 section 6.9).

use anyhow::Context as _;

/// The window of a stream or of the connection.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    size: u32,
    /// How much the server may still send.
    left: u32,
}

impl ReceiveWindow {
    pub(super) fn new(size: u32) -> Self {
        Self { size, left: size }
    }

    /// Subtracts received bytes. Once more than half of the window is used, restores it and returns the
    /// increment to announce.
    pub(super) fn take(&mut self, bytes: usize) -> anyhow::Result<Option<u32>> {
        let bytes = u32::try_from(bytes)?;
        self.left = self.left.checked_sub(bytes).context("the server exceeds a flow-control window")?;
        let used = self.size - self.left;
        if used <= self.size / 2 {
            return Ok(None);
        }
        self.left = self.size;
        Ok(Some(used))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_is_restored_after_half_and_cannot_be_exceeded() {
        let mut window = ReceiveWindow::new(100);
        assert_eq!(window.take(50).unwrap(), None);
        assert_eq!(window.take(1).unwrap(), Some(51));
        assert!(window.take(101).is_err());
    }
}
