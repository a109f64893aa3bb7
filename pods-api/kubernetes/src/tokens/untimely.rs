//! Decides about untimely tokens: those that a clock calls expired, or both clocks call not yet valid.
//!
//! The node's clock can be wrong. So can the estimate of the API server's, because a proxy can write the
//! header `Date`. Both are wrong after a pause of the machine, or if that proxy runs on the node. So the last
//! answer of the API server counts. Only the thread `http` uses this.
//!
//! No clock rejects a token while the API server answers. For an untimely token, the server sends a
//! TokenReview, and repeats it every 10 s while the token is in use. Only the first request waits for the
//! answer. If there is none, the last answer counts, or else the estimate decides. An acceptance holds
//! against both clocks for a minute. After a reboot in an outage, only the node's clock is left.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use pods_api_process::lock;
use tokio::time::Instant;

use super::reviews::Verdict;
use super::token::{ServiceAccountToken, TokenError};

/// For how long the API server is not asked about the same token again.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);

/// How long a token stays valid after the API server has accepted it, if both clocks reject it.
const ACCEPTANCE_LIFETIME: Duration = Duration::from_secs(60);

/// While the node's clock is wrong, the token of each caller can be untimely.
const MAX_ANSWERS: usize = 512;

/// What the two clocks say about a token.
pub(super) struct Clocks {
    by_node: Verdict,
    pub(super) by_estimate: Verdict,
    /// Whether one of them calls it expired.
    may_have_expired: bool,
}

impl Clocks {
    pub(super) fn at(token: &ServiceAccountToken<'_>, node: SystemTime, estimate: SystemTime) -> Self {
        Self {
            by_node: token.check_times(node),
            by_estimate: token.check_times(estimate),
            may_have_expired: token.has_expired(node) || token.has_expired(estimate),
        }
    }

    /// Why the token is untimely. Kubernetes issues no token for the future, so if only one clock calls it
    /// not yet valid, that clock is slow.
    pub(super) fn objection(&self) -> Option<&TokenError> {
        if !self.may_have_expired && !self.both_object() {
            return None;
        }
        self.by_estimate.as_ref().and(self.by_node.as_ref()).err()
    }

    pub(super) fn both_object(&self) -> bool {
        self.by_node.is_err() && self.by_estimate.is_err()
    }
}

/// The last review of each token. The oldest is first.
#[derive(Default)]
pub(super) struct UntimelyTokens(Mutex<VecDeque<ReviewedToken>>);

struct ReviewedToken {
    digest: [u8; 32],
    /// The last answer. A review that gets none does not replace it.
    answer: Answer,
    /// When the last review has ended, with or without an answer.
    reviewed_at: Instant,
}

enum Answer {
    AcceptedAt(Instant),
    Rejected(TokenError),
    /// The API server was unreachable, or has refused each review.
    Missing,
}

impl UntimelyTokens {
    pub(super) fn is_review_due(&self, digest: &[u8; 32]) -> bool {
        let tokens = lock(&self.0);
        !tokens.iter().any(|token| token.digest == *digest && token.reviewed_at.elapsed() < REVIEW_INTERVAL)
    }

    /// Decides about a token by its last review and the clocks. `None` if it has had no review.
    pub(super) fn verdict(&self, digest: &[u8; 32], clocks: &Clocks) -> Option<Verdict> {
        let tokens = lock(&self.0);
        let token = tokens.iter().find(|token| token.digest == *digest)?;
        Some(match &token.answer {
            Answer::AcceptedAt(time) if time.elapsed() < ACCEPTANCE_LIFETIME => Ok(()),
            // The clocks explain best what is wrong.
            _ if clocks.both_object() => clocks.by_estimate.clone(),
            Answer::AcceptedAt(_) => Ok(()),
            Answer::Rejected(error) => Err(error.clone()),
            Answer::Missing => clocks.by_estimate.clone(),
        })
    }

    pub(super) fn record(&self, digest: [u8; 32], verdict: &Verdict) {
        let mut tokens = lock(&self.0);
        let position = tokens.iter().position(|token| token.digest == digest);
        let last = position.and_then(|position| tokens.remove(position));
        let answer = match verdict {
            Ok(()) => Answer::AcceptedAt(Instant::now()),
            Err(error @ TokenError::Invalid(_)) => Answer::Rejected(error.clone()),
            Err(TokenError::Undecided(_)) => last.map_or(Answer::Missing, |last| last.answer),
        };

        if tokens.len() >= MAX_ANSWERS {
            tokens.pop_front();
        }
        tokens.push_back(ReviewedToken { digest, answer, reviewed_at: Instant::now() });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::advance;

    use super::super::testing::TokenIssuer;
    use super::*;

    const DIGEST: [u8; 32] = [1; 32];

    /// Times before, within and after the life of the token.
    const EARLY: u64 = 0;
    const WITHIN: u64 = 1_500;
    const LATE: u64 = 3_000;

    fn clocks(node: u64, estimate: u64) -> Clocks {
        let text = TokenIssuer::new("k1").token_with("u-1", &json!({"nbf": 1_000, "exp": 2_000}));
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        Clocks::at(&ServiceAccountToken::read_at_any_time(&text).unwrap(), at(node), at(estimate))
    }

    fn no_answer() -> Verdict {
        Err(TokenError::Undecided("no answer".to_owned()))
    }

    #[test]
    fn one_slow_clock_is_no_objection() {
        let timely = [(WITHIN, WITHIN), (EARLY, WITHIN), (WITHIN, EARLY)];
        for node in [EARLY, WITHIN, LATE] {
            for estimate in [EARLY, WITHIN, LATE] {
                let is_timely = clocks(node, estimate).objection().is_none();
                assert_eq!(is_timely, timely.contains(&(node, estimate)), "{node}, {estimate}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn acceptance_outlasts_a_busy_api_server_until_both_clocks_object() {
        let tokens = UntimelyTokens::default();
        let is_accepted = |node, estimate| tokens.verdict(&DIGEST, &clocks(node, estimate)) == Some(Ok(()));
        tokens.record(DIGEST, &Ok(()));
        assert!(!tokens.is_review_due(&DIGEST));
        advance(REVIEW_INTERVAL).await;
        assert!(tokens.is_review_due(&DIGEST));

        tokens.record(DIGEST, &no_answer());
        assert!(is_accepted(LATE, LATE));
        advance(ACCEPTANCE_LIFETIME).await;
        assert!(is_accepted(WITHIN, LATE) && is_accepted(LATE, WITHIN));
        assert!(!is_accepted(LATE, LATE) && !is_accepted(EARLY, EARLY));
    }

    #[tokio::test(start_paused = true)]
    async fn rejection_holds_until_the_api_server_accepts_the_token() {
        let tokens = UntimelyTokens::default();
        let rejection = Err(TokenError::invalid("expired"));
        for (answer, expected) in [
            (no_answer(), Ok(())),
            (rejection.clone(), rejection.clone()),
            (no_answer(), rejection),
            (Ok(()), Ok(())),
        ] {
            tokens.record(DIGEST, &answer);
            advance(ACCEPTANCE_LIFETIME).await;
            assert_eq!(tokens.verdict(&DIGEST, &clocks(LATE, WITHIN)), Some(expected));
        }
    }
}
