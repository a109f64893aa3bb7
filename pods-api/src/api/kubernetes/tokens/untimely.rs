//! What the API server has said about untimely tokens: those that a clock calls expired or not yet valid.
//!
//! The node's clock can be wrong. So can the estimate of the API server's, because a proxy can write the
//! header `Date`. Both are wrong after a pause of the machine, or if that proxy runs on the node. Only the
//! thread `http` uses this.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::token::TokenError;
use crate::util::lock;

/// For how long the API server is not asked about the same token again.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// While the node's clock is wrong, the token of each caller can be untimely.
const MAX_ANSWERS: usize = 512;

/// The outcome of a TokenReview.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Accepted,
    Rejected(TokenError),
    /// The API server is unreachable, or has refused the review.
    Missing,
}

/// The last answer about each token. The oldest is first.
#[derive(Default)]
pub(super) struct UntimelyTokens(Mutex<VecDeque<ReviewedToken>>);

struct ReviewedToken {
    digest: [u8; 32],
    answer: Answer,
    reviewed_at: Instant,
}

impl UntimelyTokens {
    pub(super) fn is_review_due(&self, digest: &[u8; 32]) -> bool {
        !lock(&self.0).iter().any(|token| token.digest == *digest && token.is_recent())
    }

    /// The answer that holds now. A rejection holds until the API server accepts the token.
    pub(super) fn answer(&self, digest: &[u8; 32]) -> Option<Answer> {
        let tokens = lock(&self.0);
        let token = tokens.iter().find(|token| token.digest == *digest)?;
        let holds = token.is_recent() || matches!(token.answer, Answer::Rejected(_));
        holds.then(|| token.answer.clone())
    }

    pub(super) fn record(&self, digest: [u8; 32], verdict: &Result<(), TokenError>) {
        let answer = match (verdict, self.answer(&digest)) {
            (Ok(()), _) => Answer::Accepted,
            (Err(error @ TokenError::Invalid(_)), _) => Answer::Rejected(error.clone()),
            (Err(TokenError::Undecided(_)), Some(rejected @ Answer::Rejected(_))) => rejected,
            (Err(TokenError::Undecided(_)), _) => Answer::Missing,
        };
        let mut tokens = lock(&self.0);
        tokens.retain(|token| token.digest != digest);
        if tokens.len() >= MAX_ANSWERS {
            tokens.pop_front();
        }
        tokens.push_back(ReviewedToken { digest, answer, reviewed_at: Instant::now() });
    }
}

impl ReviewedToken {
    fn is_recent(&self) -> bool {
        self.reviewed_at.elapsed() < ANSWER_LIFETIME
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const DIGEST: [u8; 32] = [1; 32];

    #[tokio::test(start_paused = true)]
    async fn acceptance_expires_and_a_rejection_outlasts_an_outage() {
        let tokens = UntimelyTokens::default();
        tokens.record(DIGEST, &Ok(()));
        assert_eq!(tokens.answer(&DIGEST), Some(Answer::Accepted));
        assert!(!tokens.is_review_due(&DIGEST));
        advance(ANSWER_LIFETIME).await;
        assert_eq!(tokens.answer(&DIGEST), None);

        let rejection = TokenError::invalid("expired");
        tokens.record(DIGEST, &Err(rejection.clone()));
        advance(ANSWER_LIFETIME).await;
        assert!(tokens.is_review_due(&DIGEST));
        tokens.record(DIGEST, &Err(TokenError::Undecided("no answer".to_owned())));
        assert_eq!(tokens.answer(&DIGEST), Some(Answer::Rejected(rejection)));

        tokens.record(DIGEST, &Ok(()));
        assert_eq!(tokens.answer(&DIGEST), Some(Answer::Accepted));
    }
}
