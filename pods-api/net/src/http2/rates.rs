//! Limits the rates of frames that cost the server more than the client (RFC 9113 section 10.5), with token
//! buckets.
//!
//! Responses add tokens to a bucket. A gRPC client sends a PING for each batch of DATA to measure the
//! bandwidth, and a WINDOW_UPDATE whenever it has read some of the DATA. So a busy connection receives
//! thousands of both per second. From a client that reads no responses, as many frames are an attack.

use std::time::{Duration, Instant};

use super::error::ConnectionError;

/// How many frames of a kind a peer may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The most frames at once.
    pub burst: u32,
    /// The most frames per second in the long run. 0 counts as 1.
    pub per_second: u32,
}

impl Limit {
    /// Creates a limit.
    #[must_use]
    pub const fn new(burst: u32, per_second: u32) -> Self {
        Self { burst, per_second }
    }
}

/// A token bucket.
#[derive(Debug)]
pub(crate) struct FrameMeter {
    /// The time until the next token.
    interval: Duration,
    /// The time until an empty bucket is full.
    capacity: Duration,
    /// When the bucket will be full.
    full_at: Instant,
    /// Tokens from [`FrameMeter::earn`]. They are used first.
    credit: u32,
    credit_limit: u32,
}

impl FrameMeter {
    /// Creates a full bucket. [`FrameMeter::earn`] can add up to `credit_limit` tokens.
    pub(crate) fn new(limit: Limit, credit_limit: u32, now: Instant) -> Self {
        let interval = Duration::from_secs(1) / limit.per_second.max(1);
        Self { interval, capacity: interval * limit.burst, full_at: now, credit: 0, credit_limit }
    }

    /// Takes a token for a received frame. If there is none, returns an error that closes the connection for
    /// `reason`.
    pub(crate) fn take(&mut self, now: Instant, reason: &'static str) -> Result<(), ConnectionError> {
        if self.credit > 0 {
            self.credit -= 1;
            return Ok(());
        }
        let full_at = self.full_at.max(now) + self.interval;
        if full_at > now + self.capacity {
            return Err(ConnectionError::calm(reason));
        }
        self.full_at = full_at;
        Ok(())
    }

    /// Adds tokens.
    pub(crate) fn earn(&mut self, tokens: u32) {
        self.credit = self.credit.saturating_add(tokens).min(self.credit_limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes tokens until there are none. Returns how many there were.
    fn drain(meter: &mut FrameMeter, now: Instant) -> usize {
        std::iter::from_fn(|| meter.take(now, "too many").ok()).count()
    }

    #[test]
    fn after_a_burst_the_rate_is_limited() {
        let start = Instant::now();
        let mut meter = FrameMeter::new(Limit::new(3, 10), 0, start);
        assert_eq!(drain(&mut meter, start), 3);
        assert_eq!(drain(&mut meter, start + Duration::from_millis(100)), 1);
        assert_eq!(drain(&mut meter, start + Duration::from_secs(60)), 3);
    }

    #[test]
    fn earned_tokens_are_limited() {
        let start = Instant::now();
        let mut meter = FrameMeter::new(Limit::new(1, 1), 2, start);
        meter.earn(100);
        assert_eq!(drain(&mut meter, start), 2 + 1);
    }
}
