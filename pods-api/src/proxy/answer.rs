//! Answers a request of an agent, as its [`Plan`] says.

mod cached;
mod forwarded;
mod kubelet_pods;
mod observations;
mod writes;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep};

use self::cached::CacheLookup;
use self::kubelet_pods::require_list;
use super::account::AnswerPlace;
use super::accounts::Agent;
use super::attributes::Attributes;
use super::connection::RequestStage;
use super::plan::{Coverage, Fallback, Plan, Read, Source, Subject};
use super::route::{PodScope, Route, RouteContext};
use super::target::RequestTarget;
use super::{AgentConnection, AgentProxy};
use crate::api::kubernetes::agents::{ServeAgents as _, needs_server};
use crate::api::kubernetes::answer::{KubernetesApi, error_response};
use crate::api::kubernetes::connection::closing;
use crate::api::kubernetes::counters::RequestKind;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::upgrade;
use crate::apiserver::{Health, SLOW_RESPONSE, Verdict};
use crate::service::{CallKind, Caller};

/// One request of an agent.
struct Exchange<'a> {
    proxy: &'a Arc<AgentProxy>,
    api: &'a KubernetesApi,
    caller: &'a Caller,
    agent: &'a Agent,
    connection: &'a AgentConnection,
    request: Request<()>,
    received_at: Instant,
    target: RequestTarget,
    place: AnswerPlace,
    /// Whether `api` has answered, which counts its requests itself.
    is_counted: bool,
}

type Answer = Result<Response<Body>, KubernetesStatus>;

impl AgentProxy {
    /// Answers a request. `caller` is the agent as the service knows it.
    pub(super) async fn answer(
        self: &Arc<Self>,
        api: &KubernetesApi,
        caller: &Caller,
        agent: &Agent,
        connection: &AgentConnection,
        request: Request<Body>,
        received_at: Instant,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, ());
        let target = match RequestTarget::parse(&request, api.timeline.load().newest().revision) {
            Ok(target) => target,
            Err(status) => {
                api.requests.count(RequestKind::Other, status.code);
                return closing(error_response(&status));
            }
        };
        agent.pod.has_rule.store(!caller.is_admitted_by_label(), Ordering::Relaxed);

        let mut exchange = Exchange {
            proxy: self,
            api,
            caller,
            agent,
            connection,
            request,
            received_at,
            target,
            place: AnswerPlace::Here,
            is_counted: false,
        };
        exchange.count_connection(RequestStage::Received);
        // In a box, so that the connection does not keep the memory while it sends a long response.
        let response = Box::pin(exchange.answer(body)).await.unwrap_or_else(|status| error_response(&status));
        // The request may have shown the first permission.
        exchange.count_connection(RequestStage::Answered);

        let stays_open = connection.stays_open() && exchange.is_admitted();
        let response = exchange.finish(response);
        if stays_open { response } else { closing(response) }
    }
}

impl Exchange<'_> {
    /// Answers the request from the source that the plan names.
    ///
    /// Makes a new plan after the lookup in the cache, and after the API server has failed to answer. Both
    /// take time, and the lookup also shows what the cache has.
    async fn answer(&mut self, mut body: Body) -> Answer {
        let route = self.route();
        if let Route::Refuse(status) = route {
            self.admit()?;
            return Err(status);
        }
        // The standby keeps no state about its agents.
        let observes = !self.proxy.is_standby();
        if observes {
            self.observe_request(&route).await;
        }

        let mut lookup = None;
        let mut has_api_server_failed = false;
        loop {
            let read = self.read(&route, lookup.as_ref());
            let plan = self.proxy.plan(read, &self.agent.pod);
            let falls_back = has_api_server_failed && plan.fallback != Fallback::Never;
            let source = if falls_back { Source::Cache } else { plan.source };

            // The lookup checks the permissions. The API server does not know those for `/pods`.
            let needs_lookup = source == Source::Cache || route == Route::KubeletPods;
            if needs_lookup && lookup.is_none() {
                lookup = Some(self.look_up(&route).await?);
                continue;
            }
            if source == Source::Cache
                && let Some(lookup) = lookup
            {
                return self.cached(route, read, lookup).await;
            }

            // If the access review has failed, the client gets that error instead of a later one.
            let refusal = lookup.as_ref().and_then(CacheLookup::refusal);
            if source == Source::Nobody {
                self.admit()?;
                return Err(refusal.unwrap_or_else(needs_server));
            }
            match Box::pin(self.ask_api_server(&route, std::mem::take(&mut body), plan)).await {
                Some(Ok(response)) if observes => {
                    return Ok(self.observe_answer(&route, read, response).await);
                }
                Some(Ok(response)) => return Ok(response),
                Some(Err(status)) => return Err(refusal.unwrap_or(status)),
                None => {
                    has_api_server_failed = true;
                    self.place = AnswerPlace::Here;
                }
            }
        }
    }

    /// Describes the request for the plan. `lookup` is `None` before the lookup in the cache.
    fn read(&self, route: &Route, lookup: Option<&CacheLookup>) -> Read {
        let (subject, scope) = match route {
            Route::Health => (Subject::Health, None),
            Route::ByRule => (Subject::RuledPods, None),
            Route::KubeletPods => (Subject::KubeletPods, None),
            Route::Pods(_, scope) | Route::ForwardForNode(scope) => (Subject::Pods, Some(*scope)),
            _ => (Subject::Other, None),
        };
        Read {
            subject,
            coverage: self.coverage(route, lookup),
            version: self.target.version,
            is_watch: self.target.is_watch,
            is_by_name: matches!(scope, Some(PodScope::Unlimited | PodScope::Name)),
            is_get: scope == Some(PodScope::Unlimited) && !self.target.is_watch,
            is_undecided: lookup.and_then(CacheLookup::refusal).is_some(),
        }
    }

    /// How well the cache can answer the request. Before the lookup, assumes that it will find the answer.
    fn coverage(&self, route: &Route, lookup: Option<&CacheLookup>) -> Coverage {
        let found = lookup.map_or(Coverage::Exact, |lookup| lookup.coverage);
        if found == Coverage::Nothing {
            return Coverage::Nothing;
        }

        let lacks_pod = |wanted: &Attributes| !self.has_pod(&wanted.namespace, &wanted.name);
        // Only a caller with the permission may learn whether the pod is on this node.
        let may_know = |wanted: &Attributes| lookup.is_some() || self.agent.had_permission(wanted);
        match route {
            Route::Forward | Route::ForwardForNode(_) => Coverage::Nothing,
            Route::Pods(wanted, PodScope::Unlimited) if lacks_pod(wanted) && may_know(wanted) => {
                Coverage::Nothing
            }
            Route::Pods(..) | Route::Objects(..) if !self.target.is_understood => Coverage::Approximate,
            Route::Pods(_, PodScope::Unlimited) if self.follows_own_write() => Coverage::Outdated,
            _ => found,
        }
    }

    /// Forwards the request. Returns `None` if the API server is slow or fails, and the plan lets the cache
    /// answer instead.
    async fn ask_api_server(&mut self, route: &Route, body: Body, plan: Plan) -> Option<Answer> {
        let api_server = &self.proxy.api_server;
        let until_too_slow = async {
            sleep(SLOW_RESPONSE).await;
            api_server.suspect();
            if plan.fallback == Fallback::IfUnhealthy {
                api_server.until_ready_is(false).await;
            }
        };
        let answer = tokio::select! {
            answer = self.forward_on(route, body, plan) => answer,
            () = until_too_slow, if plan.fallback != Fallback::Never => return None,
        };

        let verdict = answer.as_ref().ok().map(|response| Verdict::of(response.status()));
        // An answer of pods-api itself, such as that of a rate limit, is final.
        let was_forwarded = self.place == AnswerPlace::Forwarded;
        if was_forwarded && self.falls_back(plan.fallback, verdict).await {
            return None;
        }
        if *route == Route::KubeletPods {
            return Some(answer.and_then(require_list));
        }
        Some(answer)
    }

    /// Whether the cache answers after a forwarded request has had this result. `verdict` is `None` if the
    /// request has ended without a response.
    async fn falls_back(&self, fallback: Fallback, verdict: Option<Verdict>) -> bool {
        let api_server = &self.proxy.api_server;
        match (fallback, verdict) {
            (Fallback::Never, _) | (_, Some(Verdict::Answered)) => false,
            // An API server that starts denies everything.
            (_, Some(Verdict::Denied)) => api_server.recent_health().await == Health::Starting,
            (Fallback::IfUnanswered, _) => true,
            (Fallback::IfUnhealthy, Some(Verdict::Throttled)) => false,
            (Fallback::IfUnhealthy, Some(Verdict::Failed)) => {
                api_server.recent_health().await != Health::Ready
            }
            (Fallback::IfUnhealthy, None) => api_server.check().await != Health::Ready,
        }
    }

    fn route(&self) -> Route {
        let Agent { view, node, .. } = self.agent;
        let has_pod = &|namespace: &str, name: &str| self.has_pod(namespace, name);
        let context =
            RouteContext { view: *view, node, has_rule: !self.caller.is_admitted_by_label(), has_pod };
        Route::of(&self.request, &self.target, context)
    }

    /// Counts the response, and turns a watch into a WebSocket if the client asks for one.
    fn finish(mut self, response: Response<Body>) -> Response<Body> {
        if !self.is_counted {
            self.record_metrics(response.status());
        }

        let account = self.agent.account.clone();
        let place = self.place;
        account.count_request(place);
        let count_bytes =
            move |frame: &Frame<Bytes>| account.count_bytes(place, frame.data_ref().map_or(0, Bytes::len));
        let response = response.map(|body| Body::new(body.inspect_frame(count_bytes)));

        let is_own_watch =
            self.target.is_watch && place == AnswerPlace::Here && response.status() == StatusCode::OK;
        if is_own_watch && upgrade::asks_for_web_socket(self.request.headers()) {
            return upgrade::web_socket(&mut self.request, response)
                .unwrap_or_else(|status| error_response(&status));
        }
        response
    }

    /// Counts the request in the metrics, and records its duration unless it is a watch.
    fn record_metrics(&self, status: StatusCode) {
        let requests = &self.api.requests;
        requests.count(RequestKind::Other, status.as_u16());
        if self.target.is_watch {
            return;
        }
        match self.place {
            AnswerPlace::Here => requests.record_duration(RequestKind::Other, self.received_at),
            AnswerPlace::Forwarded => requests.forwarded_durations.record(self.received_at.elapsed()),
        }
    }

    /// Whether a rule admits the agent, or it has shown a permission.
    fn is_admitted(&self) -> bool {
        if self.caller.is_admitted_by_label() {
            self.agent.has_any_permission()
        } else {
            self.api.service.is_admitted(self.caller)
        }
    }

    fn count_connection(&self, stage: RequestStage) {
        if self.is_admitted() {
            self.connection.count(self.caller, stage);
        }
    }

    /// Counts the request against the caller's rate limit.
    fn admit(&self) -> Result<(), KubernetesStatus> {
        Ok(self.api.service.admit_http(self.caller, CallKind::Other)?)
    }
}
