//! Answers from the pods of this server, and from its copies of the Node and the namespaces.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use tokio::time::timeout;

use super::pass_through::PlaceChoice;
use super::{Answer, Exchange};
use crate::access::Resource;
use crate::api::kubernetes::answer::json_response;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::timeline::PodKey;
use crate::pod::Namespace;
use crate::proxy::account::AnswerPlace;
use crate::proxy::authorize::Authorization;
use crate::proxy::events::{WatchEnding, ending_with};
use crate::proxy::health::ApiServerHealth;
use crate::proxy::objects::{CopyState, ObjectKind, ObjectQuery, ObjectRequest};
use crate::proxy::question::Question;
use crate::proxy::route::PodScope;

/// How long a list of namespaces waits for that of a new pod. The two arrive on different watches.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(1);

impl Exchange<'_> {
    /// The rule decides, as long as the API server accepts the token.
    pub(super) async fn pods_by_rule(&mut self) -> Answer {
        let right = self.authorize(&Question::TOKEN).await?;
        let response = self.answer_here();
        Ok(self.while_allowed(response, Question::TOKEN, right, None, ()))
    }

    pub(super) async fn cached_pods(
        &mut self,
        question: Question,
        scope: PodScope,
        choice: PlaceChoice,
    ) -> Answer {
        let right = self.authorize(&question).await?;
        if let Authorization::Unknown(reason) = &right {
            return self.without_decision(&question, scope, reason).await;
        }
        self.wait_for_own_writes(None).await;
        let response = self.answer_here();
        Ok(self.while_allowed(response, question, right, Some(choice), ()))
    }

    pub(super) async fn cached_pod(&mut self, question: Question) -> Answer {
        // Ask first, so that only a caller with the right learns whether the pod is on this node.
        if let Authorization::Unknown(reason) = self.authorize(&question).await? {
            return self.without_decision(&question, PodScope::Unlimited, &reason).await;
        }
        if !self.has_pod(&question.namespace, &question.name) {
            return self.forward(Body::empty()).await;
        }
        if self.follows_own_write()
            && let Some(response) = self.try_forward().await
        {
            return Ok(response);
        }
        Ok(self.answer_here())
    }

    pub(super) async fn cached_objects(
        &mut self,
        question: Question,
        mut request: ObjectRequest,
        choice: Option<PlaceChoice>,
    ) -> Answer {
        let right = self.authorize(&question).await?;
        if let Authorization::Unknown(reason) = &right {
            return self.without_decision(&question, PodScope::Unlimited, reason).await;
        }
        self.admit()?;
        if request.kind == ObjectKind::Namespace {
            request.required = self.namespaces_of_pods(request.name.as_deref());
        }
        let are_exact = self.prepare_copies(&request).await;
        let Some(body) = self.proxy.cache(request.kind).answer(request) else {
            return self.forward(Body::empty()).await;
        };
        if !are_exact
            && self.proxy.link.health() == ApiServerHealth::Ready
            && let Some(response) = self.try_forward().await
        {
            return Ok(response);
        }
        let taken = self.target.is_watch.then(|| self.caller.share.take(Resource::Watches)).transpose();
        let taken = taken.map_err(|limit| self.api.service.log_if_exhausted(self.caller, limit.into()))?;
        Ok(self.while_allowed(json_response(body), question, right, choice, taken))
    }

    pub(super) fn answer_here(&mut self) -> Response<Body> {
        (self.is_counted, self.place) = (true, AnswerPlace::Here);
        self.api.answer_with(
            Some(&self.proxy.mirrors),
            self.caller,
            self.target.for_cache(&self.request),
            &self.request,
            self.received_at,
        )
    }

    /// Whether agents get a pod of this name, now or at the version from which the request continues. An empty
    /// namespace means any.
    pub(super) fn has_pod(&self, namespace: &str, name: &str) -> bool {
        let steps = self.api.timeline.load();
        let version = self.target.parameters.version().ok().flatten().filter(|_| self.target.is_watch);
        let earlier = version.and_then(|version| steps.at(version).ok());
        let mut pods = earlier.into_iter().chain([steps.newest()]).filter_map(|step| match namespace {
            "" => step.pods.values().find(|pod| pod.record.name().as_str() == name),
            _ => step.pods.get(&PodKey { namespace: namespace.into(), name: name.into() }),
        });
        pods.any(|pod| !self.proxy.mirrors.withholds(&pod.record, &steps))
    }

    /// Waits a moment for what the copies lack. Returns whether they can answer as well as the API server.
    async fn prepare_copies(&self, request: &ObjectRequest) -> bool {
        let cache = self.proxy.cache(request.kind);
        let has_required = || request.required.iter().all(|name| cache.contains(name.as_str()));
        match (cache.start(&self.agent.node).await, request.query) {
            _ if cache.lacks_history_for(request) => false,
            (CopyState::Current, ObjectQuery::Get) => has_required() && !self.follows_own_write(),
            (CopyState::Current, query) => {
                let _ = timeout(NAMESPACE_TIMEOUT, cache.until(has_required)).await;
                self.wait_for_own_writes(Some(cache)).await || query != ObjectQuery::List
            }
            (CopyState::Failed(_), _) => false,
            // A watch catches up with the copies.
            _ => self.target.is_watch,
        }
    }

    /// The namespaces of the pods that agents get: all, or only that with a name.
    fn namespaces_of_pods(&self, name: Option<&str>) -> BTreeSet<Namespace> {
        let steps = self.api.timeline.load();
        let pods = steps.newest().pods.values().map(|pod| &pod.record);
        pods.filter(|pod| name.is_none_or(|name| name == pod.namespace().as_str()))
            .filter(|pod| !self.proxy.mirrors.withholds(pod, &steps))
            .map(|pod| pod.namespace().clone())
            .collect()
    }

    /// Checks the agent's right.
    ///
    /// # Errors
    /// The API server denies it.
    async fn authorize(&self, question: &Question) -> Result<Authorization, KubernetesStatus> {
        match self.authorize_token(question).await? {
            Authorization::Denied => self.admit().and(Err(question.denial(&self.agent.account.name))),
            other => Ok(other),
        }
    }

    /// As [`Exchange::authorize`], but only a rejected token is an error.
    pub(super) async fn authorize_token(
        &self,
        question: &Question,
    ) -> Result<Authorization, KubernetesStatus> {
        match self.proxy.authorize(self.agent, question).await {
            Authorization::TokenRejected => Err(KubernetesStatus::unauthorized(
                "the API server rejects the token; its pod or its service account may be deleted",
            )),
            other => Ok(other),
        }
    }

    /// Lets the API server decide and answer.
    async fn without_decision(&mut self, question: &Question, scope: PodScope, reason: &str) -> Answer {
        let refusal = question.without_decision(reason);
        if self.proxy.link.is_away() || self.target.needs_own_history() {
            return Err(refusal);
        }
        self.forward_read(scope, None).await.or(Err(refusal))
    }

    /// Ends a watch when the agent loses its right, `choice` changes, or the server stops. The watch keeps `held`.
    fn while_allowed(
        &self,
        response: Response<Body>,
        question: Question,
        right: Authorization,
        choice: Option<PlaceChoice>,
        held: impl Send + 'static,
    ) -> Response<Body> {
        if !self.target.is_watch || !response.status().is_success() {
            return response;
        }
        let (proxy, agent) = (self.proxy.clone(), self.agent.clone());
        let end = async move {
            let _held = held;
            tokio::select! {
                () = proxy.right_lost(&agent, &question, right) => WatchEnding::Close,
                () = proxy.stopped() => WatchEnding::Close,
                () = PlaceChoice::until_not(choice, AnswerPlace::Here) => WatchEnding::Expire,
            }
        };
        ending_with(response, self.target.watch_duration(), end)
    }
}
