//! Decides whether an agent may read what this server has: by a recent decision, by a review, or by the last
//! decision if the review fails.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use pods_api_core::apiserver::clock::cluster_time;
use pods_api_core::apiserver::{Health, SLOW_RESPONSE};
use tokio::time::{Instant, sleep_until};

use super::accounts::Agent;
use super::attributes::Attributes;
use super::permissions::LIFETIME;
use super::review::{RETRY_DELAY, REVIEW_TIMEOUT, ReviewError};
use super::{AgentProxy, lock};
use pods_api_kubernetes::status::KubernetesStatus;

/// When open watches check their permissions. With [`REVIEW_TIMEOUT`], this is less than five minutes.
const RENEWAL_MILLIS: Range<u64> = 240_000..270_000;

/// Whether an agent has a permission.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Authorization {
    Confirmed,
    /// The review has failed, and the last decision allows it.
    Kept,
    Denied,
    /// The review has failed, and no decision holds. The client gets this error unless the API server
    /// answers.
    Unknown(KubernetesStatus),
}

impl AgentProxy {
    /// Decides whether the agent has a permission, by a recent decision or by an access review.
    ///
    /// If the review fails, for example in an outage, an earlier decision can stand in. A permission is then
    /// `Kept` instead of `Confirmed`. Without such a decision, the result is `Unknown`.
    ///
    /// # Errors
    /// The API server rejects the token, or has rejected it before a review that fails.
    pub(super) async fn authorize(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
    ) -> Result<Authorization, KubernetesStatus> {
        let failure = match self.check_permission(agent, wanted).await {
            Ok(true) => return Ok(Authorization::Confirmed),
            Ok(false) => return Ok(Authorization::Denied),
            Err(ReviewError::TokenRejected) => return Err(token_rejection()),
            Err(ReviewError::Failed(reason)) => reason,
        };

        // The review has failed. A token that the API server has rejected earlier stays rejected. Release
        // 0.2.0 has saved rejections for the whole account instead of for one token.
        let was_rejected =
            agent.is_token_rejected() || lock(&agent.account.permissions).has_saved_rejection();
        if was_rejected {
            return Err(token_rejection());
        }
        // `TOKEN` asks only whether the token is valid, and this server has verified the token itself.
        if *wanted == Attributes::TOKEN {
            return Ok(Authorization::Kept);
        }
        match self.last_decision(agent, wanted).await {
            Some(true) => Ok(Authorization::Kept),
            Some(false) => Ok(Authorization::Denied),
            None => Ok(Authorization::Unknown(wanted.without_decision(&failure))),
        }
    }

    /// Starts an access review if the `status` of a forwarded read contradicts the stored decision about
    /// `wanted`, and waits a moment for the review.
    ///
    /// The stored decision must stay current even while all reads are forwarded, because in an outage it
    /// alone decides whether the cache answers.
    pub(super) async fn recheck_decision(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
        status: StatusCode,
    ) {
        let was_allowed = agent.had_permission(wanted);
        let is_newly_denied = status == StatusCode::FORBIDDEN && was_allowed;
        if is_newly_denied {
            // The permission may rest on a decision about the whole cluster. Review the one that it rests on.
            let deciding = lock(&agent.account.permissions).deciding(wanted);
            let _ = self.review(agent, &deciding, SLOW_RESPONSE).await;
            return;
        }

        // The read has succeeded, although this server would refuse it: no stored decision allows it, or the
        // token is stored as rejected.
        let has_succeeded = status.as_u16() < 300;
        let is_newly_allowed = has_succeeded && (!was_allowed || agent.is_token_rejected());
        if is_newly_allowed {
            // The check can take several reviews. It runs in a task, so that it goes on after the timeout:
            // the agent may send no other request before an outage.
            let proxy = self.clone();
            let agent = agent.clone();
            let wanted = wanted.clone();
            let check = tokio::spawn(async move { proxy.check_permission(&agent, &wanted).await });
            let _ = tokio::time::timeout(SLOW_RESPONSE, check).await;
        }
    }

    /// Completes when an agent has lost the permission for an open watch, or its token has expired. `last` is
    /// the authorization with which the watch began.
    pub(super) async fn permission_lost(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
        mut last: Authorization,
    ) {
        let reviews = &agent.account.reviews;
        let mut withdrawals = reviews.withdrawals.subscribe();
        // `Kept` means that the last access review has failed, and an earlier decision has stood in.
        while matches!(last, Authorization::Confirmed | Authorization::Kept) {
            // Check again when the account loses a permission, at the regular time, or to retry a review.
            tokio::select! {
                _ = withdrawals.changed() => {}
                () = sleep_until(next_renewal(agent)) => {}
                () = self.api_server.pause(RETRY_DELAY), if last == Authorization::Kept => {}
            }
            // Do not review an expired token. The API server would reject it, which says nothing about the
            // account.
            if self.has_token_expired(agent) {
                return;
            }
            // The watches of an account check one after the other, so that they need only one connection.
            // After the timeout, this watch checks without the lock.
            let _turn = tokio::time::timeout(SLOW_RESPONSE, reviews.renewing.lock()).await;
            last = self.authorize(agent, wanted).await.unwrap_or(Authorization::Denied);
        }
    }

    /// Whether an agent's token has expired. If the two clocks disagree, the next review decides, except in
    /// an outage.
    pub(super) fn has_token_expired(&self, agent: &Agent) -> bool {
        let by_estimate = agent.token_expires <= cluster_time();
        let by_node = agent.token_expires <= SystemTime::now();
        by_estimate && (by_node || self.api_server.is_unreachable())
    }

    /// Returns whether the API server allows the request. Sends access reviews unless recent decisions allow
    /// it.
    ///
    /// # Errors
    /// A review fails, or the API server rejects the token.
    async fn check_permission(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
    ) -> Result<bool, ReviewError> {
        // First get a decision for each other way to read this resource, so that an outage finds one.
        self.learn(agent, wanted).await?;

        // The decisions belong to the service account, and may have come from another of its tokens. So they
        // count only if the API server has recently accepted this token, too.
        let is_token_valid = lock(&agent.pod.tokens).was_accepted_within(agent.token, LIFETIME);
        let Some(to_renew) = lock(&agent.account.permissions).to_renew(wanted, is_token_valid) else {
            // Recent decisions allow the request.
            return Ok(true);
        };
        let mut is_allowed = self.review(agent, &to_renew, self.max_wait(agent, wanted)).await?;
        if !is_allowed && to_renew != *wanted {
            // The review was about a broader permission, such as that for all namespaces. The account has
            // lost that one, but may still have the one that it wants.
            is_allowed = self.review(agent, wanted, self.max_wait(agent, wanted)).await?;
        }

        if is_allowed {
            // If a Role has allowed the request, the other reads in its namespace need decisions, too.
            let _ = self.learn(agent, wanted).await;
        }
        Ok(is_allowed)
    }

    /// Reviews the reads that the agent has not tried yet, so that an outage finds a decision for them.
    async fn learn(self: &Arc<Self>, agent: &Agent, wanted: &Attributes) -> Result<(), ReviewError> {
        let next = || lock(&agent.account.permissions).to_learn(wanted);
        while let Some(attributes) = next() {
            self.review(agent, &attributes, self.max_wait(agent, wanted)).await?;
        }
        Ok(())
    }

    /// How long a request waits for a review.
    fn max_wait(&self, agent: &Agent, wanted: &Attributes) -> Duration {
        let is_known =
            *wanted == Attributes::TOKEN || lock(&agent.account.permissions).in_outage(wanted).is_some();
        match (is_known, self.api_server.is_unreachable()) {
            (true, true) => Duration::ZERO,
            (false, false) => REVIEW_TIMEOUT,
            (true, false) | (false, true) => SLOW_RESPONSE,
        }
    }

    /// Returns the earlier decision that stands in for a failed access review: whether it allows the request,
    /// or `None` if no decision holds.
    ///
    /// A denial holds for any time. While the API server is reachable, a permission holds only for a grace
    /// period. While it is unreachable, a permission holds for any time, and can also follow from a broader
    /// one.
    async fn last_decision(&self, agent: &Agent, wanted: &Attributes) -> Option<bool> {
        let permissions = || lock(&agent.account.permissions);
        let last_unreachable = self.api_server.availability.borrow().last_unreachable;
        let in_grace = permissions().in_grace(wanted, last_unreachable, Instant::now());
        if in_grace.is_some() {
            return in_grace;
        }

        // Wait for a health check only if its result matters.
        let has_decision_for_outage = permissions().in_outage(wanted).is_some();
        if !has_decision_for_outage {
            return None;
        }
        let is_unreachable =
            self.api_server.is_unreachable() || self.api_server.recent_health().await == Health::Unreachable;
        if is_unreachable { permissions().in_outage(wanted) } else { None }
    }
}

/// All watches of an account check their permissions at the same time, so that they need only one connection.
fn next_renewal(agent: &Agent) -> Instant {
    let mut renewal = lock(&agent.account.reviews.renewal);
    renewal.take_if(|due| *due <= Instant::now());
    *renewal.get_or_insert_with(|| Instant::now() + Duration::from_millis(fastrand::u64(RENEWAL_MILLIS)))
}

fn token_rejection() -> KubernetesStatus {
    let message = "the API server rejects the token; its pod or its service account may be deleted";
    KubernetesStatus::unauthorized(message)
}
