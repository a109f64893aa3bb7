//! Flow-control windows (RFC 9113 section 5.2).

/// The largest window (RFC 9113 section 6.9.1).
pub(crate) const MAX_WINDOW: u32 = 0x7fff_ffff;
/// The initial window of a connection, and of streams before SETTINGS change it.
pub(crate) const DEFAULT_WINDOW: u32 = 65_535;

/// How much this side may send. Can be negative after SETTINGS have shrunk the window (section 6.9.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SendWindow(i32);

impl SendWindow {
    pub(crate) fn new(size: u32) -> Self {
        Self(i32::try_from(size.min(MAX_WINDOW)).unwrap_or(i32::MAX))
    }

    /// The number of bytes that may be sent now.
    pub(crate) fn available(self) -> usize {
        self.0.max(0) as usize
    }

    /// Counts sent bytes. There must have been as many available.
    pub(crate) fn take(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.available());
        self.0 -= bytes as i32;
    }

    /// Changes the window because of a WINDOW_UPDATE or SETTINGS_INITIAL_WINDOW_SIZE. Returns false if the
    /// window would exceed its maximum.
    #[must_use]
    pub(crate) fn change(&mut self, difference: i64) -> bool {
        // The sum cannot be below `i32::MIN`, because SETTINGS shrink the window by at most 2^31-1.
        let Ok(size) = i32::try_from(i64::from(self.0) + difference) else { return false };
        self.0 = size;
        true
    }
}

/// How much the peer may send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceiveWindow {
    size: u32,
    available: u32,
    /// Consumed bytes that have not been returned to the peer.
    consumed: u32,
}

impl ReceiveWindow {
    pub(crate) fn new(size: u32) -> Self {
        Self { size, available: size, consumed: 0 }
    }

    /// Counts received bytes. Returns false if the peer was not allowed to send them.
    #[must_use]
    pub(crate) fn receive(&mut self, bytes: usize) -> bool {
        let Some(left) = u32::try_from(bytes).ok().and_then(|bytes| self.available.checked_sub(bytes)) else {
            return false;
        };
        self.available = left;
        true
    }

    /// The number of received bytes that have not been consumed.
    pub(crate) fn unconsumed(self) -> u32 {
        self.size - self.available - self.consumed
    }

    /// Counts consumed bytes. When they are half of the window, returns the increment for a WINDOW_UPDATE. So
    /// a small request needs no WINDOW_UPDATE, and a peer that sends much gets one before it has used up the
    /// window.
    pub(crate) fn consume(&mut self, bytes: u32) -> Option<u32> {
        self.consumed += bytes;
        if self.consumed == 0 || self.consumed < self.size / 2 {
            return None;
        }
        self.available += self.consumed;
        Some(std::mem::take(&mut self.consumed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // RFC 9113 section 6.9.2
    #[test]
    fn send_window_can_be_negative() {
        let mut window = SendWindow::new(60_000);
        window.take(60_000);
        assert!(window.change(16_000 - 60_000));
        assert_eq!(window.available(), 0);
        assert!(window.change(44_000));
        assert_eq!(window.available(), 0);
        assert!(window.change(1));
        assert_eq!(window.available(), 1);
    }

    // RFC 9113 section 6.9.1
    #[test]
    fn send_window_cannot_exceed_its_maximum() {
        let mut window = SendWindow::new(MAX_WINDOW);
        assert!(!window.change(1));
        assert_eq!(window.available(), MAX_WINDOW as usize);
        window.take(MAX_WINDOW as usize);
        assert!(window.change(-i64::from(MAX_WINDOW)));
        assert_eq!(window.available(), 0);
    }

    #[test]
    fn half_of_a_receive_window_is_returned_at_a_time() {
        let mut window = ReceiveWindow::new(100);
        assert!(window.receive(100));
        assert!(!window.receive(1));
        assert_eq!(window.consume(49), None);
        assert_eq!(window.consume(1), Some(50));
        assert!(window.receive(50));
        assert!(!window.receive(1));
        assert_eq!(window.consume(0), None);
    }
}
