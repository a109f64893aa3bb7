//! Decides what the end of an attempt to list and watch means, for pods and for all other objects.
//!
//! An API server that starts turns everyone away, until it has read its roles. So a denial is certain only if
//! it comes after a health check that has found the API server ready.

use super::{ApiServerError, Health, RestartReason};

/// What the end of an attempt means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The watch was closed or silent, which is normal.
    Ended,
    /// The API server works, but lacks the version to continue from. The objects are old until the next list.
    Expired,
    /// The API server is unreachable or overloaded, or fails. Agents would meet that, too.
    Outage,
    /// It looks like [`Failure::OwnFault`]. The health check after it had this result.
    Unconfirmed(Health),
    /// The API server works, but this server cannot follow it, for example without a permission.
    OwnFault,
}

/// Confirms the faults of one [`Reflector`](super::Reflector), for a caller that drops its objects after one.
#[derive(Debug, Default)]
pub(crate) struct FailureClassifier {
    /// Whether a health check has found the API server ready, and nothing since then contradicts that.
    is_ready: bool,
}

impl Failure {
    /// Classifies an error without a health check, so the result is never [`Failure::Unconfirmed`].
    pub fn of(error: &ApiServerError) -> Self {
        match error.reason() {
            RestartReason::Closed | RestartReason::Silent => Self::Ended,
            RestartReason::Expired => Self::Expired,
            RestartReason::Unreachable | RestartReason::Refused => Self::Outage,
            RestartReason::Denied | RestartReason::Malformed | RestartReason::TooLarge => Self::OwnFault,
        }
    }
}

impl FailureClassifier {
    /// Records that a watch is open. The next failure needs a new health check.
    pub(crate) fn reset(&mut self) {
        self.is_ready = false;
    }

    /// Classifies the error that has ended an attempt. Awaits `check` only if the result depends on the
    /// health.
    pub(crate) async fn classify(
        &mut self,
        error: &ApiServerError,
        check: impl Future<Output = Health>,
    ) -> Failure {
        match Failure::of(error) {
            Failure::OwnFault if !self.is_ready => {
                let health = check.await;
                self.is_ready = health == Health::Ready;
                Failure::Unconfirmed(health)
            }
            failure @ (Failure::Expired | Failure::Outage) => {
                self.reset();
                failure
            }
            failure => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::Failure::{Ended, Expired, Outage, OwnFault, Unconfirmed};
    use super::Health::{Ready, Starting};
    use super::*;

    #[tokio::test]
    async fn fault_is_certain_only_if_it_follows_a_good_health_check() {
        let denied = ApiServerError::UnregisteredNode("node".into());
        let mut failures = FailureClassifier::default();
        for (step, (error, health, expected)) in [
            (&denied, Starting, Unconfirmed(Starting)),
            // The API server can have become ready between this denial and the check.
            (&denied, Ready, Unconfirmed(Ready)),
            (&denied, Ready, OwnFault),
            (&ApiServerError::Closed, Ready, Ended),
            (&denied, Ready, OwnFault),
            (&ApiServerError::Incomplete, Ready, Outage),
            (&denied, Ready, Unconfirmed(Ready)),
            (&ApiServerError::Gone(String::new()), Ready, Expired),
            (&denied, Ready, Unconfirmed(Ready)),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(failures.classify(error, ready(health)).await, expected, "step {step}");
        }

        failures.reset();
        assert_eq!(failures.classify(&denied, ready(Starting)).await, Unconfirmed(Starting));
    }
}
