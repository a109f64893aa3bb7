//! Calculates the delay before the next connection. No clock, no I/O.

use std::time::Duration;

use super::config::ApiServerConfig;
use super::status::RestartReason;
use crate::util::dial::retry_delays;

/// After a watch that was open for this long, the delays begin at the first one again.
const HEALTHY_AFTER: Duration = Duration::from_secs(120);

/// The longest delay while the API server cannot be reached, before its random part. Such attempts put no load on the
/// API server, and pods are out of date until the next one.
const MAX_UNREACHABLE_DELAY: Duration = Duration::from_secs(5);

/// The longest delay that a server can request with `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// Calculates the delay before the next connection.
#[derive(Debug)]
pub(super) struct RetryDelay {
    first_delay: Duration,
    max_delay: Duration,
    /// The delays after a response of the API server.
    backoff: backon::ExponentialBackoff,
    /// The delays after [`RestartReason::Unreachable`].
    unreachable_backoff: backon::ExponentialBackoff,
    /// Whether the last connection ended for [`RestartReason::Expired`].
    has_expired: bool,
}

impl RetryDelay {
    pub(super) fn new(config: &ApiServerConfig) -> Self {
        Self::between(config.first_delay, config.max_delay)
    }

    fn between(first_delay: Duration, max_delay: Duration) -> Self {
        Self {
            first_delay,
            max_delay,
            backoff: retry_delays(first_delay, max_delay),
            unreachable_backoff: retry_delays(first_delay, max_delay.min(MAX_UNREACHABLE_DELAY)),
            has_expired: false,
        }
    }

    /// Returns the delay after a connection whose watch was open for `open_for`. `retry_after` is the delay that the
    /// server requested.
    ///
    /// A watch that ended normally is reopened immediately, unless it was open for less than the first delay: repeating
    /// that without a delay would overload the server. A version that has expired causes an immediate list, but only once
    /// in a row.
    pub(super) fn next(
        &mut self,
        reason: RestartReason,
        retry_after: Option<Duration>,
        open_for: Duration,
    ) -> Duration {
        if open_for >= HEALTHY_AFTER {
            *self = Self::between(self.first_delay, self.max_delay);
        }
        let has_worked = open_for >= self.first_delay;
        let had_expired = std::mem::replace(&mut self.has_expired, reason == RestartReason::Expired);
        let is_immediate = match reason {
            RestartReason::Closed | RestartReason::Silent => has_worked,
            RestartReason::Expired => has_worked || !had_expired,
            _ => false,
        };
        if is_immediate {
            return Duration::ZERO;
        }
        let backoff = match reason {
            RestartReason::Unreachable => &mut self.unreachable_backoff,
            _ => &mut self.backoff,
        };
        let delay = backoff.next().unwrap_or(self.max_delay);
        delay.max(retry_after.unwrap_or_default().min(MAX_RETRY_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::NodeName;

    use RestartReason::{Closed, Expired, Refused, Unreachable};

    const SECOND: Duration = Duration::from_secs(1);

    fn retry_delay() -> RetryDelay {
        RetryDelay::new(&ApiServerConfig::new(NodeName::from("n")))
    }

    #[test]
    fn delay_doubles_with_each_failure_until_a_watch_was_healthy() {
        let mut delays = retry_delay();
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
        let mut delays = retry_delay();
        for attempt in 0..20 {
            let delay = delays.next(Unreachable, None, Duration::ZERO);
            assert!(attempt < 3 || (5 * SECOND..=10 * SECOND).contains(&delay), "{attempt}: {delay:?}");
        }
    }

    #[test]
    fn closed_watch_is_reopened_at_once_unless_it_was_short() {
        let mut delays = retry_delay();
        assert_eq!(delays.next(Closed, None, 10 * SECOND), Duration::ZERO);
        assert!(delays.next(Closed, None, SECOND / 10) >= SECOND / 2);
    }

    #[test]
    fn first_expiry_causes_a_list_at_once() {
        let mut delays = retry_delay();
        delays.next(Unreachable, None, Duration::ZERO);
        assert_eq!(delays.next(Expired, None, Duration::ZERO), Duration::ZERO);
        assert!(delays.next(Expired, None, Duration::ZERO) > Duration::ZERO);
        assert_eq!(delays.next(Expired, None, 10 * SECOND), Duration::ZERO);
    }

    #[test]
    fn retry_after_is_respected_up_to_a_limit() {
        let mut delays = retry_delay();
        let mut delay = |retry_after| delays.next(Refused, Some(retry_after), Duration::ZERO);
        assert_eq!(delay(60 * SECOND), 60 * SECOND);
        assert_eq!(delay(Duration::MAX), MAX_RETRY_AFTER);
    }
}
