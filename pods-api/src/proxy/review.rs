//! Sends access reviews to the API server, and stores its decisions.
//!
//! A review runs in a task of its own. So requests with the same token and attributes share it, and a client cannot avoid
//! a denial by leaving early.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{Request, StatusCode};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::accounts::Agent;
use super::attributes::{Attributes, AttributesKey};
use super::token_verdicts::TokenDigest;
use super::{AgentProxy, lock};
use crate::apiserver::{Backoff, Health, SLOW_RESPONSE, Verdict, retry_after};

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
    /// Each review that is under way, and its start.
    pending: Mutex<BTreeMap<(TokenDigest, AttributesKey), (PendingReview, Instant)>>,
    /// Why and when the last review has failed. `None` after a decision.
    problem: Mutex<Option<(String, Instant)>>,
    /// After the API server has failed a review, the account sends none until this time.
    pause: Mutex<Option<(Instant, Backoff)>>,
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

type PendingReview = Shared<BoxFuture<'static, Result<bool, ReviewError>>>;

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
        let (review, start) = self.pending_review(agent, wanted)?;
        timeout_at(start + max_wait, review).await.unwrap_or_else(|_| Err(too_slow()))
    }

    fn pending_review(
        self: &Arc<Self>,
        agent: &Agent,
        wanted: &Attributes,
    ) -> Result<(PendingReview, Instant), ReviewError> {
        let (mut pending, key) = (lock(&agent.account.reviews.pending), (agent.token, wanted.key()));
        if pending.len() >= MAX_PENDING && !pending.contains_key(&key) {
            return Err(failed("this account waits for too many decisions"));
        }
        // After a failure, one review that waits in a queue is enough to show when the API server has recovered.
        let is_queued = pending.values().any(|(_, start)| start.elapsed() >= SLOW_RESPONSE);
        if is_queued && !pending.contains_key(&key) && lock(&agent.account.reviews.pause).is_some() {
            return Err(too_slow());
        }
        let start = || {
            let task = tokio::spawn(self.clone().run_review(agent.clone(), wanted.clone()));
            (task.map(|ended| ended.map_err(failed)?).boxed().shared(), Instant::now())
        };
        Ok(pending.entry(key).or_insert_with(start).clone())
    }

    async fn run_review(self: Arc<Self>, agent: Agent, wanted: Attributes) -> Result<bool, ReviewError> {
        let (account, asked) = (&agent.account, Instant::now());
        let had_permission = agent.had_permission(&wanted);
        let result = self.ask_until_sure(&agent, &wanted, had_permission).await;
        lock(&account.reviews.pending).remove(&(agent.token, wanted.key()));
        let (mut is_new, is_withdrawal) = match &result {
            Ok(is_allowed) => (
                lock(&account.permissions).record(&wanted, *is_allowed, asked),
                had_permission && !is_allowed,
            ),
            Err(ReviewError::TokenRejected) => (false, true),
            Err(ReviewError::Failed(reason)) => {
                *lock(&account.reviews.problem) = Some((reason.clone(), Instant::now()));
                return result;
            }
        };
        is_new |= lock(&agent.pod.tokens).record(agent.token, result.is_ok(), asked);
        *lock(&account.reviews.problem) = None;
        if is_new {
            self.accounts.file.mark_changed();
        }
        if is_new && is_withdrawal {
            account.reviews.withdrawals.send_replace(());
        }
        result
    }

    /// An API server that has just started denies everything. So an answer that takes a permission away counts only if the
    /// API server repeats it after a check.
    async fn ask_until_sure(
        &self,
        agent: &Agent,
        wanted: &Attributes,
        had_permission: bool,
    ) -> Result<bool, ReviewError> {
        match self.ask(agent, wanted).await {
            Ok(false) if had_permission => {}
            Err(ReviewError::TokenRejected) if agent.has_any_permission() => {}
            sure => return sure,
        }
        if self.api_server.check().await == Health::Starting {
            return Err(failed("the API server is not ready"));
        }
        self.ask(agent, wanted).await
    }

    /// Sends a review of any kind. Returns the status of the response, and the member `status` of its body.
    pub(super) async fn send_review(
        &self,
        agent: &Agent,
        request: Request<Bytes>,
    ) -> Result<(StatusCode, Value), ReviewError> {
        let (pause, sent) = (&agent.account.reviews.pause, Instant::now());
        if lock(pause).as_ref().is_some_and(|(until, _)| sent < *until) {
            return Err(failed("the API server is overloaded, or fails"));
        }
        let send = async {
            let (head, body) =
                agent.pod.pool.send_shared(&self.api_server, request).await.map_err(failed)?.into_parts();
            Ok((head, axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(failed)?))
        };
        let (error, asked) = match timeout(REVIEW_TIMEOUT, send).await.ok().transpose()? {
            Some((head, _)) if head.status == StatusCode::UNAUTHORIZED => {
                return Err(ReviewError::TokenRejected);
            }
            Some((head, body)) if matches!(Verdict::of(head.status), Verdict::Answered | Verdict::Denied) => {
                lock(pause).take_if(|(until, _)| *until <= Instant::now());
                return Ok((
                    head.status,
                    serde_json::from_slice::<Value>(&body)
                        .unwrap_or_default()
                        .get("status")
                        .cloned()
                        .unwrap_or_default(),
                ));
            }
            Some((head, _)) => {
                (failed(format!("the API server answers {}", head.status)), retry_after(&head.headers))
            }
            None => (too_slow(), None),
        };
        if asked.is_some() || !self.api_server.is_unreachable() {
            let mut pause = lock(pause);
            let (until, backoff) = pause.get_or_insert_with(|| (sent, Backoff::default()));
            // Reviews that were under way together advance the backoff once.
            let delay = if *until <= sent { backoff.next(asked) } else { asked.unwrap_or_default() };
            *until = (*until).max(Instant::now() + delay);
        }
        Err(error)
    }

    async fn ask(&self, agent: &Agent, wanted: &Attributes) -> Result<bool, ReviewError> {
        let (code, status) = self.send_review(agent, wanted.request(&agent.authorization)).await?;
        match status["allowed"].as_bool().filter(|_| code.is_success()) {
            None => Err(failed(format!("the API server answers {code}"))),
            Some(_) if *wanted == Attributes::TOKEN => Ok(true),
            Some(false) if status["denied"] != true && status["evaluationError"].is_string() => {
                Err(failed("an authorizer of the API server has failed"))
            }
            Some(is_allowed) => Ok(is_allowed),
        }
    }
}

fn too_slow() -> ReviewError {
    failed("the API server takes too long")
}

fn failed(reason: impl std::fmt::Display) -> ReviewError {
    ReviewError::Failed(reason.to_string())
}
