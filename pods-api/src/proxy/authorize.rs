//! Decides whether an agent may read what this server has: by a recent decision, by a review, or by the last decision
//! if the review fails.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use tokio::time::{Instant, sleep_until};

use super::accounts::Agent;
use super::health::ApiServerHealth;
use super::link::PATIENCE;
use super::question::Question;
use super::review::{REVIEW_TIMEOUT, ReviewError};
use super::{AgentProxy, lock, random_seconds};
use crate::util::dial::retry_delays;

/// For how long new requests use a right without a review. The API server accepts a token for as long without a check.
const RIGHT_LIFETIME: Duration = Duration::from_secs(10);

/// The same for a broad decision that does not decide a request.
const BROAD_LIFETIME: Duration = Duration::from_secs(240);

/// After how many seconds open watches check their rights. With [`REVIEW_TIMEOUT`], this is less than five minutes.
const RENEWAL_SECONDS: Range<u64> = 240..270;

/// The delays after which a watch repeats a failed review.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// Whether an agent has a right.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Authorization {
    Confirmed,
    /// The review has failed, and the last decision allows it.
    Kept,
    Denied,
    TokenRejected,
    /// The review has failed for this reason, and no decision holds.
    Unknown(String),
}

impl AgentProxy {
    pub(super) async fn authorize(self: &Arc<Self>, agent: &Agent, question: &Question) -> Authorization {
        match self.decide(agent, question).await {
            Ok(true) => Authorization::Confirmed,
            Ok(false) => Authorization::Denied,
            Err(ReviewError::TokenRejected) => Authorization::TokenRejected,
            Err(_) if agent.is_token_rejected() || lock(&agent.account.rights).has_saved_rejection() => {
                Authorization::TokenRejected
            }
            // This server has verified the token itself.
            Err(_) if *question == Question::TOKEN => Authorization::Kept,
            Err(ReviewError::Failed(reason)) => match self.last_decision(agent, question).await {
                Some(true) => Authorization::Kept,
                Some(false) => Authorization::Denied,
                None => Authorization::Unknown(reason),
            },
        }
    }

    /// Makes the saved decision agree with the API server's answer to a forwarded read, because an outage needs it.
    pub(super) async fn keep_decision(
        self: &Arc<Self>,
        agent: &Agent,
        question: &Question,
        status: StatusCode,
    ) {
        let is_allowed = lock(&agent.account.rights).in_outage(question) == Some(true);
        if status == StatusCode::FORBIDDEN && is_allowed {
            let deciding = lock(&agent.account.rights).deciding(question);
            let _ = self.review(agent, &deciding, PATIENCE).await;
        } else if status.as_u16() < 300 && (!is_allowed || agent.is_token_rejected()) {
            let _ = tokio::time::timeout(PATIENCE, self.decide(agent, question)).await;
        }
    }

    /// Completes when an agent has lost the right for an open watch, or its token has expired.
    pub(super) async fn right_lost(
        self: &Arc<Self>,
        agent: &Agent,
        question: &Question,
        mut last: Authorization,
    ) {
        let reviews = &agent.account.reviews;
        let mut withdrawals = reviews.withdrawals.subscribe();
        let mut delays = retry_delays(FIRST_DELAY, MAX_DELAY);
        while matches!(last, Authorization::Confirmed | Authorization::Kept) {
            if last == Authorization::Confirmed {
                delays = retry_delays(FIRST_DELAY, MAX_DELAY);
            }
            tokio::select! {
                _ = withdrawals.changed() => {}
                () = sleep_until(next_renewal(agent)) => {}
                () = self.link.pause(delays.next().unwrap_or(MAX_DELAY)), if last == Authorization::Kept => {}
            }
            // The API server would reject the old token, which says nothing about the account.
            if agent.token_expires <= SystemTime::now() {
                return;
            }
            let _turn = tokio::time::timeout(PATIENCE, reviews.renewing.lock()).await;
            last = self.authorize(agent, question).await;
        }
    }

    async fn decide(self: &Arc<Self>, agent: &Agent, question: &Question) -> Result<bool, ReviewError> {
        let decision = async |asked: Question, right_lifetime| {
            // A new role works at once, as at the API server.
            let denial_lifetime = if asked == *question { Duration::ZERO } else { BROAD_LIFETIME };
            // Another token of the account may have got the decision. A review also shows that this token is valid.
            let is_valid = lock(&agent.pod.tokens).was_accepted_within(agent.token, RIGHT_LIFETIME);
            let known = lock(&agent.account.rights).with_age(&asked);
            match known {
                Some((true, age))
                    if age < right_lifetime && (is_valid || right_lifetime > RIGHT_LIFETIME) =>
                {
                    Ok(true)
                }
                Some((false, age)) if age < denial_lifetime => Ok(false),
                _ => self.review(agent, &asked, self.patience(agent, question)).await,
            }
        };
        if *question != question.broad() {
            let reads_all = decision(question.of_everything(), RIGHT_LIFETIME).await?;
            // For other accounts, the broad decision serves only in an outage.
            let lifetime = if reads_all { RIGHT_LIFETIME } else { BROAD_LIFETIME };
            if decision(question.broad(), lifetime).await? && reads_all {
                return Ok(true);
            }
        }
        decision(question.clone(), RIGHT_LIFETIME).await
    }

    /// How long a request waits for a review.
    fn patience(&self, agent: &Agent, question: &Question) -> Duration {
        let is_known =
            *question == Question::TOKEN || lock(&agent.account.rights).in_outage(question).is_some();
        match (is_known, self.link.is_away()) {
            (true, true) => Duration::ZERO,
            (false, false) => REVIEW_TIMEOUT,
            _ => PATIENCE,
        }
    }

    async fn last_decision(&self, agent: &Agent, question: &Question) -> Option<bool> {
        let rights = || lock(&agent.account.rights);
        let in_grace = rights().in_grace(question, self.link.last_away(), Instant::now());
        if in_grace.is_some() || rights().in_outage(question).is_none() {
            return in_grace;
        }
        let is_away = self.link.is_away() || self.link.check().await == ApiServerHealth::Away;
        rights().in_outage(question).filter(|_| is_away)
    }
}

/// All watches of an account check their rights at the same time, so that they need only one connection.
fn next_renewal(agent: &Agent) -> Instant {
    let mut renewal = lock(&agent.account.reviews.renewal);
    renewal.take_if(|due| *due <= Instant::now());
    *renewal.get_or_insert_with(|| Instant::now() + random_seconds(RENEWAL_SECONDS))
}
