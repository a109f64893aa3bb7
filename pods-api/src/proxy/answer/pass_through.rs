//! Chooses between the cache and the API server, for the reads that both could answer.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Method, StatusCode};
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep};

use super::{Answer, Exchange};
use crate::proxy::account::AnswerPlace;
use crate::proxy::accounts::AgentPod;
use crate::proxy::availability::{Availability, RECOVERY_DELAY, until};
use crate::proxy::health::ApiServerHealth;
use crate::proxy::link::PATIENCE;
use crate::proxy::objects::ObjectRequest;
use crate::proxy::question::Question;
use crate::proxy::route::PodScope;
use crate::proxy::target::VersionOrigin;

/// Knows who should answer a read, also later while its watch is open.
#[derive(Clone)]
pub(super) struct PlaceChoice {
    availability: Receiver<Availability>,
    pod: Arc<AgentPod>,
    /// Whether the cache answers this read only in an outage, whatever the agent's mode.
    needs_api_server: bool,
    /// How long a watch stays where it is in any case.
    hold: Duration,
}

impl Exchange<'_> {
    pub(super) async fn pods(&mut self, question: Question, scope: PodScope) -> Answer {
        // A log shipper gets pods in all namespaces, but a controller lists those in which it has a Role.
        let listed = Some(&*question.namespace).filter(|it| !it.is_empty() && scope != PodScope::Unlimited);
        self.proxy.review_rules(self.agent, listed.unwrap_or(self.agent.namespace())).await;
        let needs_api_server = self.agent.pod.mode.borrow().needs_api_server(&self.target, scope);
        let mut choice = self.choice(needs_api_server);
        if !self.target.is_understood && choice.place() == AnswerPlace::Forwarded {
            self.keep_versions_together(scope);
        }
        if let Some(answer) = self.pass_through(&question, scope, &mut choice).await {
            return answer;
        }
        if self.target.is_watch
            && self.target.version == VersionOrigin::ApiServer
            && self.target.needs_history()
        {
            choice.note_recall();
        }
        match scope {
            PodScope::Unlimited => self.cached_pod(question).await,
            _ => self.cached_pods(question, scope, choice).await,
        }
    }

    pub(super) async fn objects(&mut self, question: Question, request: ObjectRequest) -> Answer {
        let mut choice = (!self.target.is_understood).then(|| self.choice(true));
        if let Some(choice) = &mut choice
            && let Some(answer) = self.pass_through(&question, PodScope::Unlimited, choice).await
        {
            return answer;
        }
        self.cached_objects(question, request, choice).await
    }

    /// Forwards a list or a watch of this node's pods that the cache cannot answer.
    pub(super) async fn forward_for_node(&mut self, scope: PodScope) -> Answer {
        self.keep_versions_together(scope);
        self.forward_read(scope, None).await
    }

    /// Forwards any other request. If it acts on a pod, the agent needs pass-through from now on.
    pub(super) async fn forward_any(&mut self, body: Body) -> Answer {
        let (method, path) = (self.request.method().clone(), &self.target.path);
        let is_for_pod = path.resource == "pods" && !path.name.is_empty();
        if is_for_pod && matches!(method, Method::PUT | Method::PATCH) && !path.is_proxied() {
            self.proxy.require_pass_through(self.agent, "it has tried to change a pod");
        } else if is_for_pod && path.subresource == "log" {
            self.proxy.require_pass_through(self.agent, "it has asked for a log");
        }
        let response = if method == Method::GET { self.forward(body).await } else { self.write(body).await }?;
        // A deletion or an eviction can have a resource version as its precondition.
        if is_for_pod && response.status() == StatusCode::CONFLICT {
            self.proxy.require_pass_through(self.agent, "its request for a pod has had a conflict");
        }
        Ok(response)
    }

    fn choice(&self, needs_api_server: bool) -> PlaceChoice {
        let (availability, pod) = (self.proxy.availability.subscribe(), self.agent.pod.clone());
        PlaceChoice { availability, pod, needs_api_server, hold: Duration::ZERO }
    }

    /// An informer would get 410 for ever if only its lists, or only its watches, went to the API server.
    fn keep_versions_together(&self, scope: PodScope) {
        if self.target.is_watch && self.target.needs_own_history() {
            self.proxy.require_pass_through(self.agent, "the cache cannot answer its watches");
        } else if !self.target.is_watch
            && scope != PodScope::Unlimited
            && self.target.parameters.text("continue").is_empty()
        {
            self.agent.pod.mode.send_modify(|mode| mode.lists_at_api_server = true);
        }
    }

    /// Forwards a read if the API server should answer it. Returns `None` if the cache must.
    async fn pass_through(
        &mut self,
        question: &Question,
        scope: PodScope,
        choice: &mut PlaceChoice,
    ) -> Option<Answer> {
        if choice.place() == AnswerPlace::Here {
            return None;
        }
        let answer = Box::pin(self.forward_unless_outage(scope, choice)).await;
        let status = answer.as_ref().and_then(|answer| Some(answer.as_ref().ok()?.status()));
        if answer.is_none() {
            // Only later checks show whether an outage has begun. Until then, the watch stays at the cache.
            (self.place, choice.hold) = (AnswerPlace::Here, RECOVERY_DELAY);
        } else if let (Some(status), AnswerPlace::Forwarded) = (status, self.place) {
            self.proxy.keep_decision(self.agent, question, status).await;
        }
        answer
    }

    async fn forward_unless_outage(&mut self, scope: PodScope, choice: &PlaceChoice) -> Option<Answer> {
        let link = &self.proxy.link;
        // The cache would answer 410. If the client retries instead, it can resume after a short failure.
        let resumes_there = self.target.needs_history() && !self.target.needs_own_history();
        match link.health() {
            ApiServerHealth::Ready => {}
            _ if self.target.needs_own_history() => return None,
            ApiServerHealth::Away if !resumes_there => return None,
            _ => {}
        }
        let unhealthy = async {
            sleep(PATIENCE).await;
            until(&mut link.checks(), |check| !check.is_ready()).await;
        };
        let answer = tokio::select! {
            answer = self.forward_read(scope, Some(choice.clone())) => answer,
            () = unhealthy => return None,
        };
        let status = answer.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, |response| response.status());
        let uses_cache = match status.as_u16() {
            _ if resumes_there || self.place == AnswerPlace::Here => false,
            // Stale pods are better than none for an agent that only reads them.
            429 | 500.. if choice.place_in(Availability::default()) == AnswerPlace::Here => true,
            500.. => link.check().await != ApiServerHealth::Ready,
            _ => false,
        };
        (!uses_cache).then_some(answer)
    }
}

impl PlaceChoice {
    /// Completes when a watch that is open at `place` should be at the other one. Without a choice, never completes.
    pub(super) async fn until_not(choice: Option<Self>, place: AnswerPlace) {
        let Some(mut choice) = choice else { return std::future::pending().await };
        sleep(choice.hold).await;
        let mut modes = choice.pod.mode.subscribe();
        while choice.place() == place {
            tokio::select! {
                Ok(()) = choice.availability.changed() => {}
                _ = modes.changed() => {}
            }
        }
        if place == AnswerPlace::Forwarded {
            choice.note_recall();
        }
    }

    fn place(&self) -> AnswerPlace {
        let availability = *self.availability.borrow();
        self.place_in(availability)
    }

    fn place_in(&self, availability: Availability) -> AnswerPlace {
        if self.needs_api_server && !availability.is_outage {
            return AnswerPlace::Forwarded;
        }
        self.pod.mode.borrow().place(availability).0
    }

    fn note_recall(&self) {
        self.pod.mode.send_modify(|mode| mode.recalled_at = Some(Instant::now()));
    }
}
