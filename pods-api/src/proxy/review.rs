//! Sends a [`Question`] to the API server, and stores its decision.
//!
//! A review runs in a task of its own. So requests with the same token and question share it, and a client cannot avoid
//! a denial by leaving early.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::StatusCode;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::accounts::Agent;
use super::health::ApiServerHealth;
use super::question::{Question, QuestionKey};
use super::token_verdicts::TokenDigest;
use super::{AgentProxy, lock};

pub(super) const REVIEW_TIMEOUT: Duration = Duration::from_secs(20);

/// How many reviews of one account can be under way.
const MAX_PENDING: usize = 64;

/// The answer repeats the question, whose selectors fit into the head of a request.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// For how long the report shows a failed review. Open watches repeat theirs sooner.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(90);

/// The reviews of one account. The thread `http` locks the parts, and a report reads `problem`.
#[derive(Default)]
pub(super) struct AccessReviews {
    /// Each review that is under way, and its start.
    pending: Mutex<BTreeMap<(TokenDigest, QuestionKey), (PendingReview, Instant)>>,
    /// Why and when the last review has failed. `None` after a decision.
    problem: Mutex<Option<(String, Instant)>>,
    /// Changes when the account loses a right or a token. Its open watches then check theirs.
    pub(super) withdrawals: watch::Sender<()>,
    /// When the open watches check their rights next.
    pub(super) renewal: Mutex<Option<Instant>>,
    /// A watch holds it while it checks its right, so that the next one finds the connection open.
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
    /// Returns whether the API server allows a question. Waits until the review has taken `patience`.
    pub(super) async fn review(
        self: &Arc<Self>,
        agent: &Agent,
        question: &Question,
        patience: Duration,
    ) -> Result<bool, ReviewError> {
        let (review, start) = self.pending_review(agent, question)?;
        timeout_at(start + patience, review).await.unwrap_or_else(|_| Err(too_slow()))
    }

    fn pending_review(
        self: &Arc<Self>,
        agent: &Agent,
        question: &Question,
    ) -> Result<(PendingReview, Instant), ReviewError> {
        let (mut pending, key) = (lock(&agent.account.reviews.pending), (agent.token, question.key()));
        if pending.len() >= MAX_PENDING && !pending.contains_key(&key) {
            return Err(failed("this account waits for too many decisions"));
        }
        let start = || {
            let task = tokio::spawn(self.clone().run_review(agent.clone(), question.clone()));
            (task.map(|ended| ended.map_err(failed)?).boxed().shared(), Instant::now())
        };
        Ok(pending.entry(key).or_insert_with(start).clone())
    }

    async fn run_review(self: Arc<Self>, agent: Agent, question: Question) -> Result<bool, ReviewError> {
        let (account, asked) = (&agent.account, Instant::now());
        let had_right = lock(&account.rights).in_outage(&question) == Some(true);
        let result = timeout(REVIEW_TIMEOUT, self.ask_until_sure(&agent, &question, had_right)).await;
        let result = result.unwrap_or_else(|_| Err(too_slow()));
        lock(&account.reviews.pending).remove(&(agent.token, question.key()));
        let (mut is_new, is_withdrawal) = match &result {
            Ok(is_allowed) => {
                (lock(&account.rights).record(&question, *is_allowed, asked), had_right && !is_allowed)
            }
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

    /// An API server that has just started denies everything. So an answer that takes a right away counts only if the
    /// API server repeats it after a check.
    async fn ask_until_sure(
        &self,
        agent: &Agent,
        question: &Question,
        had_right: bool,
    ) -> Result<bool, ReviewError> {
        match self.ask(agent, question).await {
            Ok(false) if had_right => {}
            Err(ReviewError::TokenRejected) if agent.has_any_right() => {}
            sure => return sure,
        }
        if self.link.check().await == ApiServerHealth::Starting {
            return Err(failed("the API server is not ready"));
        }
        self.ask(agent, question).await
    }

    async fn ask(&self, agent: &Agent, question: &Question) -> Result<bool, ReviewError> {
        let response = self.link.send_shared(agent, question.request(&agent.authorization)).await;
        let (head, body) = response.map_err(failed)?.into_parts();
        if head.status == StatusCode::UNAUTHORIZED {
            return Err(ReviewError::TokenRejected);
        }
        let answer = axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(failed)?;
        let status = &serde_json::from_slice::<Value>(&answer).unwrap_or_default()["status"];
        match status["allowed"].as_bool().filter(|_| head.status.is_success()) {
            None => Err(failed(format!("the API server answers {}", head.status))),
            Some(_) if *question == Question::TOKEN => Ok(true),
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
