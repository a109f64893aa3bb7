//! Asks the API server whether an agent may read what this server has.
//!
//! The question is a `SelfSubjectAccessReview` with the agent's own token. Every account may send one, so this server
//! needs no right for it, and all authorizers of the cluster apply.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{Request, StatusCode, header};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use super::account::{AccessDecision, QuestionKey};
use super::accounts::Agent;
use super::link::LinkError;
use super::{Agents, random_seconds};
use crate::api::kubernetes::status::KubernetesStatus;

/// For how many seconds a right is not asked about again. With [`DECISION_TIMEOUT`], this is less than five minutes.
const ALLOWED_SECONDS: Range<u64> = 240..270;
const DENIED_FOR: Duration = Duration::from_secs(30);

/// How long a request waits for a decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(20);

/// How often an open watch checks whether the API server is back, and when a client without a decision should retry.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The answer repeats the question, whose selectors fit into the head of a request.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// What a request needs a right for. Empty texts mean all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Question {
    pub(super) verb: &'static str,
    pub(super) resource: &'static str,
    pub(super) subresource: &'static str,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) label_selector: String,
    pub(super) field_selector: String,
}

/// Why the API server has not decided.
enum Undecided {
    TokenRejected,
    Link(LinkError),
}

impl Agents {
    /// Checks that the agent has a right. Returns when it must be checked again.
    ///
    /// # Errors
    /// The agent lacks the right, or the server cannot find that out now.
    pub(super) async fn authorize(
        &self,
        agent: &Agent,
        question: &Question,
    ) -> Result<Instant, KubernetesStatus> {
        // Most agents have their rights in the whole cluster. Then one decision serves for all names.
        let mut questions = vec![question.in_whole_cluster(), question.clone()];
        questions.dedup();
        let mut known = questions.iter().filter_map(|question| agent.account.decision(&question.key()));
        if let Some(right) = known.find(|known| known.is_allowed && known.expires > Instant::now()) {
            return Ok(right.expires);
        }
        match timeout(DECISION_TIMEOUT, self.decide(agent, &questions)).await {
            Ok(Ok(Some(expires))) => Ok(expires),
            Ok(Ok(None)) => Err(question.denial(&agent.account.name)),
            Ok(Err(Undecided::TokenRejected)) => Err(KubernetesStatus::unauthorized(
                "the API server rejects the token; its pod or its service account may be deleted",
            )),
            Ok(Err(Undecided::Link(error))) => Err(question.without_decision(&error.to_string())),
            Err(_) => Err(question.without_decision("the API server takes too long")),
        }
    }

    /// Completes when an agent no longer has a right that it has until `expires`, or its token has expired.
    pub(super) async fn right_lost(&self, agent: &Agent, question: &Question, mut expires: Instant) {
        loop {
            sleep_until(expires).await;
            // The API server would reject the old token, which says nothing about the account.
            if agent.token_expires <= SystemTime::now() {
                return;
            }
            let Ok(renewed) = self.authorize(agent, question).await else { return };
            expires = renewed;
        }
    }

    /// Returns when the first allowed question expires. `None` if all are denied.
    async fn decide(&self, agent: &Agent, questions: &[Question]) -> Result<Option<Instant>, Undecided> {
        let _asking = agent.account.asking.lock().await;
        let mut outcome = Ok(None);
        for question in questions {
            let decision = match agent.account.decision(&question.key()) {
                Some(known) if known.expires > Instant::now() => known,
                last => match (self.ask(agent, question).await, last) {
                    (Ok(decision), _) => decision,
                    (Err(Undecided::Link(LinkError::Away)), Some(last)) => {
                        AccessDecision { expires: Instant::now() + RETRY_DELAY, ..last }
                    }
                    (Err(away @ Undecided::Link(LinkError::Away)), None) => {
                        outcome = Err(away);
                        continue;
                    }
                    (Err(error), _) => return Err(error),
                },
            };
            if decision.is_allowed {
                return Ok(Some(decision.expires));
            }
        }
        outcome
    }

    /// Asks the API server, and stores its decision.
    async fn ask(&self, agent: &Agent, question: &Question) -> Result<AccessDecision, Undecided> {
        let asked = Instant::now();
        let response = self.link.send(question.request(agent)).await.map_err(Undecided::Link)?;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            agent.account.forget_rights(question.resource);
            self.accounts.file.mark_changed();
            return Err(Undecided::TokenRejected);
        }
        let answer = axum::body::to_bytes(Body::new(response.into_body()), MAX_ANSWER_BYTES).await.ok();
        let answer = answer.and_then(|text| serde_json::from_slice::<Value>(&text).ok()).unwrap_or_default();
        let Some(is_allowed) = answer["status"]["allowed"].as_bool().filter(|_| status.is_success()) else {
            return Err(Undecided::Link(self.link.explain(format!("status {status}")).await));
        };
        let expires = asked + if is_allowed { random_seconds(ALLOWED_SECONDS) } else { DENIED_FOR };
        let decision = AccessDecision { resource: question.resource.to_owned(), is_allowed, expires };
        if agent.account.record(question.key(), decision.clone()) {
            self.accounts.file.mark_changed();
        }
        Ok(decision)
    }
}

impl Question {
    fn in_whole_cluster(&self) -> Self {
        Self { verb: self.verb, resource: self.resource, subresource: self.subresource, ..Self::default() }
    }

    /// Saved decisions have this key, so its form must not change.
    fn key(&self) -> QuestionKey {
        let Self { verb, resource, subresource, namespace, name, label_selector, field_selector } = self;
        let parts = json!([verb, resource, subresource, namespace, name, label_selector, field_selector]);
        QuestionKey(URL_SAFE_NO_PAD.encode(digest(&SHA256, parts.to_string().as_bytes())))
    }

    fn request(&self, agent: &Agent) -> Request<Body> {
        let mut attributes = json!({
            "verb": self.verb, "version": "v1", "resource": self.resource, "subresource": self.subresource,
            "namespace": self.namespace, "name": self.name,
        });
        for (field, selector) in
            [("labelSelector", &self.label_selector), ("fieldSelector", &self.field_selector)]
        {
            if !selector.is_empty() {
                attributes[field] = json!({"rawSelector": selector});
            }
        }
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": attributes},
        });
        Request::post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews")
            .header(header::AUTHORIZATION, &agent.authorization)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("pods-api/", env!("CARGO_PKG_VERSION")))
            .body(review.to_string().into())
            .expect("the path and the headers are valid")
    }

    fn denial(&self, account: &str) -> KubernetesStatus {
        let Self { verb, resource, namespace, .. } = self;
        let scope = match &**namespace {
            "" => "the whole cluster".to_owned(),
            namespace => format!("the namespace {namespace:?}"),
        };
        KubernetesStatus::forbidden(format!(
            "{resource} is forbidden: the service account {account} cannot {verb} {resource} in {scope}; bind it to a \
             role that allows this"
        ))
    }

    fn without_decision(&self, reason: &str) -> KubernetesStatus {
        let Self { verb, resource, .. } = self;
        let message =
            format!("cannot find out whether this caller may {verb} {resource}: {reason}; try again later");
        KubernetesStatus::too_many_requests(message, RETRY_DELAY)
    }
}
