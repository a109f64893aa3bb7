//! Sends access reviews to the API server, and stores its decisions.
//!
//! A review runs in a task of its own. So requests with the same token and attributes share it, and a client
//! cannot avoid a denial by leaving early.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{Request, StatusCode};
use pods_api_core::apiserver::{Backoff, Health, ResponseClass, SLOW_RESPONSE, retry_after};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::accounts::Agent;
use super::attributes::{Attributes, AttributesKey};
use super::token_verdicts::TokenDigest;
use super::{AgentProxy, lock};

pub(super) const REVIEW_TIMEOUT: Duration = Duration::from_secs(20);

/// When a failed review is repeated in the background, unless the API server recovers sooner.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(30);

/// How many reviews of one account can be under way.
const MAX_PENDING: usize = 64;

/// The answer repeats the attributes, whose selectors fit into the head of a request.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// For how long the report shows a failed review. Open watches repeat theirs sooner.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(90);

/// The reviews of one account. The thread `http` locks the parts, and a report reads `problem`.
#[derive(Default)]
pub(super) struct AccessReviews {
    pending: Mutex<BTreeMap<(TokenDigest, AttributesKey), PendingReview>>,
    /// Why and when the last review has failed. `None` after a decision.
    problem: Mutex<Option<(String, Instant)>>,
    /// Set after the API server has failed a review, until it answers one after the pause.
    pause: Mutex<Option<ReviewPause>>,
    /// Changes when the account loses a permission or a token. Its open watches then check theirs.
    pub(super) withdrawals: watch::Sender<()>,
    /// When the open watches check their permissions next.
    pub(super) renewal: Mutex<Option<Instant>>,
    /// A watch holds it while it checks its permission, so that the next one finds the connection open.
    pub(super) renewing: tokio::sync::Mutex<()>,
}

/// Why the API server has not decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReviewError {
    TokenRejected,
    Failed(String),
}

/// A review that is under way.
#[derive(Clone)]
struct PendingReview {
    result: Shared<BoxFuture<'static, Result<bool, ReviewError>>>,
    started_at: Instant,
}

/// The time in which an account sends no reviews.
struct ReviewPause {
    until: Instant,
    backoff: Backoff,
}

impl AccessReviews {
    pub(super) fn problem(&self) -> Option<String> {
        let (reason, at) = lock(&self.problem).clone()?;
        (at.elapsed() < PROBLEM_LIFETIME).then_some(reason)
    }
}

impl AgentProxy {
    /// Returns whether the API server allows a request. Waits until the review has taken `max_wait`.
    pub(super) async fn review(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
        max_wait: Duration,
    ) -> Result<bool, ReviewError> {
        let PendingReview { result, started_at } = self.join_or_start_review(agent, wanted)?;
        timeout_at(started_at + max_wait, result).await.unwrap_or_else(|_| Err(too_slow()))
    }

    /// Returns the access review that is under way for this token and these attributes, or starts one in a
    /// task.
    ///
    /// # Errors
    /// The account has too many reviews under way, or one is slow after an earlier one has failed.
    fn join_or_start_review(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
    ) -> Result<PendingReview, ReviewError> {
        let reviews = &agent.account.reviews;
        let mut pending = lock(&reviews.pending);
        let key = (agent.token, wanted.key());
        if let Some(review) = pending.get(&key) {
            return Ok(review.clone());
        }

        if pending.len() >= MAX_PENDING {
            return Err(failed("this account waits for too many decisions"));
        }
        // `pause` is set from a failed review until the API server answers again. If a review is slow in that
        // time, it probably waits in a queue of the API server. That one review is enough to show when the
        // API server has recovered.
        let has_queued_review = pending.values().any(|review| review.started_at.elapsed() >= SLOW_RESPONSE);
        if has_queued_review && lock(&reviews.pause).is_some() {
            return Err(too_slow());
        }

        let task = tokio::spawn(self.clone().run_review(agent.clone(), wanted.clone()));
        // If the task panics or is cancelled, the review counts as failed.
        let result = task.map(|ended| ended.map_err(failed)?).boxed().shared();
        let review = PendingReview { result, started_at: Instant::now() };
        pending.insert(key, review.clone());
        Ok(review)
    }

    /// Runs an access review, and returns whether the API server allows the request. Stores that decision,
    /// and whether the API server accepts the token. If the account has lost a permission or a token,
    /// notifies its open watches, which then check their own permissions.
    async fn run_review(self: Arc<Self>, agent: Agent, wanted: Attributes) -> Result<bool, ReviewError> {
        let account = &agent.account;
        let asked = Instant::now();
        let had_permission = agent.had_permission(&wanted);
        let result = self.ask_until_sure(&agent, &wanted, had_permission).await;
        lock(&account.reviews.pending).remove(&(agent.token, wanted.key()));

        let mut is_decision_new = false;
        let is_withdrawal = match &result {
            Ok(is_allowed) => {
                is_decision_new = lock(&account.permissions).record(&wanted, *is_allowed, asked);
                had_permission && !is_allowed
            }
            Err(ReviewError::TokenRejected) => true,
            Err(ReviewError::Failed(reason)) => {
                // Nothing was decided. Store only the reason, for the report.
                *lock(&account.reviews.problem) = Some((reason.clone(), Instant::now()));
                return result;
            }
        };
        let is_token_accepted = result.is_ok();
        let is_verdict_new = lock(&agent.pod.tokens).record(agent.token, is_token_accepted, asked);
        *lock(&account.reviews.problem) = None;

        if is_decision_new || is_verdict_new {
            self.accounts.file.mark_changed();
            if is_withdrawal {
                account.reviews.withdrawals.send_replace(());
            }
        }
        result
    }

    /// Returns whether the API server allows a request. `had_permission` is whether the stored decision
    /// allows it.
    ///
    /// An API server that has just started denies everything. So an answer that takes a permission away
    /// counts only if the API server repeats it after a health check.
    async fn ask_until_sure(
        &self,
        agent: &Agent,
        wanted: &Attributes,
        had_permission: bool,
    ) -> Result<bool, ReviewError> {
        let first_answer = self.ask(agent, wanted).await;
        let takes_permission_away = match first_answer {
            Ok(false) => had_permission,
            Err(ReviewError::TokenRejected) => agent.has_any_permission(),
            Ok(true) | Err(ReviewError::Failed(_)) => false,
        };
        if !takes_permission_away {
            return first_answer;
        }

        if self.api_server.check().await == Health::Starting {
            return Err(failed("the API server is not ready"));
        }
        self.ask(agent, wanted).await
    }

    /// Sends an access review or a rules review of an agent. Returns the HTTP status of the response, and the
    /// member `status` of its body, which is null if the body has none.
    ///
    /// # Errors
    /// The API server rejects the token, or does not answer. If it times out, throttles the review or fails
    /// it, the reviews of the account pause for a while, and fail without being sent.
    pub(super) async fn send_review(
        &self,
        agent: &Agent,
        request: Request<Bytes>,
    ) -> Result<(StatusCode, Value), ReviewError> {
        let reviews = &agent.account.reviews;
        let sent_at = Instant::now();
        let is_paused = lock(&reviews.pause).as_ref().is_some_and(|pause| sent_at < pause.until);
        if is_paused {
            return Err(failed("the API server is overloaded, or fails"));
        }

        let send = async {
            let response = agent.pod.pool.send_shared(&self.api_server, request).await.map_err(failed)?;
            let (head, body) = response.into_parts();
            let bytes = axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(failed)?;
            Ok::<_, ReviewError>((head, bytes))
        };
        let Ok(received) = timeout(REVIEW_TIMEOUT, send).await else {
            self.pause_reviews(reviews, sent_at, None);
            return Err(too_slow());
        };
        let (head, body) = received?;

        if head.status == StatusCode::UNAUTHORIZED {
            return Err(ReviewError::TokenRejected);
        }
        if matches!(ResponseClass::of(head.status), ResponseClass::Throttled | ResponseClass::Failed) {
            self.pause_reviews(reviews, sent_at, retry_after(&head.headers));
            return Err(failed(format!("the API server answers {}", head.status)));
        }

        // The API server answers again, so remove a pause that is over, and its backoff with it. A pause that
        // is not over was started by another review in the meantime, and stays.
        lock(&reviews.pause).take_if(|pause| pause.until <= Instant::now());
        let review: Value = serde_json::from_slice(&body).unwrap_or_default();
        Ok((head.status, review.get("status").cloned().unwrap_or_default()))
    }

    /// Stops the reviews of an account for a while, because the one that was sent at `sent_at` has failed.
    /// `requested_delay` is the `Retry-After` of the response. Repeated failures lengthen the pause.
    ///
    /// While the API server is unreachable, pauses only if the response has asked for a delay.
    fn pause_reviews(&self, reviews: &AccessReviews, sent_at: Instant, requested_delay: Option<Duration>) {
        if requested_delay.is_none() && self.api_server.is_unreachable() {
            return;
        }
        let mut current = lock(&reviews.pause);
        let pause =
            current.get_or_insert_with(|| ReviewPause { until: sent_at, backoff: Backoff::default() });

        // Reviews that were under way together should advance the backoff only once. The first of them to
        // fail moves `until` past the time at which the others were sent.
        let is_first_failure_since_pause = pause.until <= sent_at;
        let delay = if is_first_failure_since_pause {
            pause.backoff.next(requested_delay)
        } else {
            requested_delay.unwrap_or_default()
        };
        pause.until = pause.until.max(Instant::now() + delay);
    }

    /// Sends one access review. Returns whether the API server allows the request.
    ///
    /// # Errors
    /// The API server rejects the token, or has not decided.
    async fn ask(&self, agent: &Agent, wanted: &Attributes) -> Result<bool, ReviewError> {
        let (code, status) = self.send_review(agent, wanted.request(&agent.authorization)).await?;
        let is_allowed = match status["allowed"].as_bool() {
            Some(is_allowed) if code.is_success() => is_allowed,
            _ => return Err(failed(format!("the API server answers {code}"))),
        };
        if is_allowed {
            return Ok(true);
        }
        // `TOKEN` asks only whether the API server accepts the token, which even a denial shows.
        if *wanted == Attributes::TOKEN {
            return Ok(true);
        }

        // If no authorizer has denied the request and one has failed, that one might have allowed it.
        let is_explicitly_denied = status["denied"] == true;
        let has_authorizer_failed = !is_explicitly_denied && status["evaluationError"].is_string();
        if has_authorizer_failed {
            return Err(failed("an authorizer of the API server has failed"));
        }
        Ok(false)
    }
}

fn too_slow() -> ReviewError {
    failed("the API server takes too long")
}

fn failed(reason: impl std::fmt::Display) -> ReviewError {
    ReviewError::Failed(reason.to_string())
}
