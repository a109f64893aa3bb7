//! Calculates the delays between attempts. No clock, no I/O.

use std::time::Duration;

use pods_api_net::dial::retry_delays;

use super::RestartReason;

/// The first and the longest delay, as in client-go. A random part can double each.
const FIRST_DELAY: Duration = Duration::from_millis(800);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// After a watch that was open for this long, the delays begin at the first one again.
const HEALTHY_AFTER: Duration = Duration::from_secs(120);

/// The longest delay while the API server cannot be reached, before its random part. Such attempts put no
/// load on the API server, and pods are out of date until the next one.
const MAX_UNREACHABLE_DELAY: Duration = Duration::from_secs(5);

/// Delays that double with each failure.
#[derive(Debug)]
pub struct Backoff(backon::ExponentialBackoff);

/// Calculates the delay before the next attempt to watch.
#[derive(Debug, Default)]
pub(super) struct RetryDelay {
    /// The delays after a response of the API server.
    backoff: Backoff,
    /// The delays after [`RestartReason::Unreachable`].
    unreachable_backoff: Option<Backoff>,
    /// Whether the last connection ended for [`RestartReason::Expired`].
    has_expired: bool,
}

impl Default for Backoff {
    fn default() -> Self {
        Self(retry_delays(FIRST_DELAY, MAX_DELAY))
    }
}

impl Backoff {
    /// Returns the next delay, which is at least the one that the API server has asked for.
    pub fn next(&mut self, retry_after: Option<Duration>) -> Duration {
        self.0.next().max(retry_after).unwrap_or(MAX_DELAY)
    }
}

impl RetryDelay {
    /// Returns the delay after a connection whose watch was open for `open_for`. `retry_after` is the delay
    /// that the server requested.
    ///
    /// A watch that ended normally is reopened immediately, unless it was open for less than the first delay:
    /// repeating that without a delay would overload the server. A version that has expired causes an
    /// immediate list, but only once in a row.
    pub(super) fn next(
        &mut self,
        reason: RestartReason,
        retry_after: Option<Duration>,
        open_for: Duration,
    ) -> Duration {
        if open_for >= HEALTHY_AFTER {
            *self = Self::default();
        }
        let had_expired_before = self.has_expired;
        self.has_expired = reason == RestartReason::Expired;

        let has_worked = open_for >= FIRST_DELAY;
        let is_immediate = match reason {
            RestartReason::Closed | RestartReason::Silent => has_worked,
            RestartReason::Expired => has_worked || !had_expired_before,
            _ => false,
        };
        if is_immediate {
            return Duration::ZERO;
        }

        if reason == RestartReason::Unreachable {
            let short_delays = || Backoff(retry_delays(FIRST_DELAY, MAX_UNREACHABLE_DELAY));
            return self.unreachable_backoff.get_or_insert_with(short_delays).next(None);
        }
        self.backoff.next(retry_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use RestartReason::{Closed, Expired, Refused, Unreachable};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delay_doubles_with_each_failure_until_a_watch_was_healthy() {
        let mut delays = RetryDelay::default();
        // The shortest possible delays in seconds. A random part can double each of them.
        for shortest in [0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 30.0, 30.0] {
            let delay = delays.next(Refused, None, Duration::ZERO).as_secs_f64();
            assert!((shortest..=2.0 * shortest).contains(&delay), "{delay} for {shortest}");
        }
        assert!(delays.next(Refused, None, 119 * SECOND) >= 30 * SECOND);
        assert!(delays.next(Refused, None, 120 * SECOND) <= 2 * SECOND);
    }

    #[test]
    fn unreachable_server_is_tried_every_five_to_ten_seconds() {
        let mut delays = RetryDelay::default();
        for attempt in 0..20 {
            let delay = delays.next(Unreachable, None, Duration::ZERO);
            assert!(attempt < 3 || (5 * SECOND..=10 * SECOND).contains(&delay), "{attempt}: {delay:?}");
        }
    }

    #[test]
    fn closed_watch_is_reopened_at_once_unless_it_was_short() {
        let mut delays = RetryDelay::default();
        assert_eq!(delays.next(Closed, None, 10 * SECOND), Duration::ZERO);
        assert!(delays.next(Closed, None, SECOND / 10) >= SECOND / 2);
    }

    #[test]
    fn first_expiry_causes_a_list_at_once() {
        let mut delays = RetryDelay::default();
        delays.next(Unreachable, None, Duration::ZERO);
        assert_eq!(delays.next(Expired, None, Duration::ZERO), Duration::ZERO);
        assert!(delays.next(Expired, None, Duration::ZERO) > Duration::ZERO);
        assert_eq!(delays.next(Expired, None, 10 * SECOND), Duration::ZERO);
    }

    #[test]
    fn retry_after_is_respected() {
        let mut delays = RetryDelay::default();
        let mut delay = |retry_after| delays.next(Refused, Some(retry_after), Duration::ZERO);
        assert_eq!(delay(60 * SECOND), 60 * SECOND);
    }
}
