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
use pods_api_core::apiserver::{Health, ResponseClass, SLOW_RESPONSE};
use pods_api_core::service::{CallKind, Caller};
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
use pods_api_kubernetes::agents::{ServeAgents as _, needs_server};
use pods_api_kubernetes::answer::{KubernetesApi, error_response};
use pods_api_kubernetes::connection::closing;
use pods_api_kubernetes::counters::RequestKind;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::upgrade;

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
    /// Answers one request of an agent, and counts it. `caller` is the same agent, with its access rule and
    /// its share of the server's limits.
    ///
    /// The connection stays open after the response only if the agent is admitted, by an access rule or by an
    /// RBAC permission, and its share has room for the connection.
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
        // An agent is admitted either by its label or by an access rule. The report shows which.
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
        // Only the connections of admitted agents count in a share. This request may have been the first to
        // show that the agent has an RBAC permission, so try again.
        exchange.count_connection(RequestStage::Answered);

        let stays_open = connection.stays_open() && exchange.is_admitted();
        let response = exchange.finish(response);
        if stays_open { response } else { closing(response) }
    }
}

impl Exchange<'_> {
    /// Answers the request from the cache or from the API server, as the [`Plan`] says.
    ///
    /// The loop makes a new plan after each of two steps that bring no answer:
    ///
    /// - The lookup, which checks the agent's RBAC permission and finds out what the cache has. It runs at
    ///   most once, and always before the cache answers.
    /// - A forwarded request that the API server has failed to answer, if the plan lets the cache stand in.
    ///
    /// Both steps take time, in which the state of the cache or of the API server can change.
    async fn answer(&mut self, mut body: Body) -> Answer {
        let route = self.route();
        if let Route::Refuse(status) = route {
            // A refused request counts against the rate limit, too.
            self.admit()?;
            return Err(status);
        }

        // The server learns from requests and answers where this agent should read pods. The standby has no
        // cache, so it need not learn that.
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

            // A request for `/pods` needs the lookup even if it is forwarded. The API server gets it as a
            // list of pods, so it would not check the permissions that allow `/pods`.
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
                // Neither the cache nor the API server can answer now.
                self.admit()?;
                return Err(refusal.unwrap_or_else(needs_server));
            }
            match Box::pin(self.ask_api_server(&route, std::mem::take(&mut body), plan)).await {
                Some(Ok(response)) if observes => {
                    return Ok(self.observe_answer(&route, read, response).await);
                }
                Some(Ok(response)) => return Ok(response),
                Some(Err(status)) => return Err(refusal.unwrap_or(status)),
                // The API server is slow or fails, so the next round tries the cache.
                None => {
                    has_api_server_failed = true;
                    self.place = AnswerPlace::Here;
                }
            }
        }
    }

    /// Collects the properties of the request that decide whether the cache or the API server answers it.
    /// `lookup` is `None` until the permission has been checked and the cache has been searched.
    fn read(&self, route: &Route, lookup: Option<&CacheLookup>) -> Read {
        let (subject, scope) = match route {
            Route::Health => (Subject::Health, None),
            Route::ByRule => (Subject::RuledPods, None),
            Route::KubeletPods => (Subject::KubeletPods, None),
            Route::Pods(_, scope) | Route::ForwardForNode(scope) => (Subject::Pods, Some(*scope)),
            _ => (Subject::Other, None),
        };
        // A get of one pod has the scope `Unlimited`, because that pod can be on any node.
        let names_pod_in_path = scope == Some(PodScope::Unlimited);
        let selects_pod_by_name = scope == Some(PodScope::Name);
        let has_review_failed = lookup.and_then(CacheLookup::refusal).is_some();

        Read {
            subject,
            coverage: self.coverage(route, lookup),
            version: self.target.version,
            is_watch: self.target.is_watch,
            is_by_name: names_pod_in_path || selects_pod_by_name,
            is_get: names_pod_in_path && !self.target.is_watch,
            is_undecided: has_review_failed,
        }
    }

    /// Returns how well the cache can answer the request.
    ///
    /// `lookup` is `None` until the agent's permission has been checked and the cache has been searched.
    /// Until then, this assumes that the search will succeed.
    fn coverage(&self, route: &Route, lookup: Option<&CacheLookup>) -> Coverage {
        let found = lookup.map_or(Coverage::Exact, |lookup| lookup.coverage);
        if found == Coverage::Nothing {
            return Coverage::Nothing;
        }

        let lacks_pod = |wanted: &Attributes| !self.has_pod(&wanted.namespace, &wanted.name);
        // Who answers a get reveals whether the pod is on this node. So the absence of the pod counts only
        // after the check of the permission, or if the last RBAC decision has allowed the get.
        let may_know = |wanted: &Attributes| lookup.is_some() || self.agent.had_permission(wanted);
        match route {
            Route::Forward | Route::ForwardForNode(_) => Coverage::Nothing,
            // The request gets one pod, which is not on this node.
            Route::Pods(wanted, PodScope::Unlimited) if lacks_pod(wanted) && may_know(wanted) => {
                Coverage::Nothing
            }
            // The request has a parameter that the cache would ignore.
            Route::Pods(..) | Route::Objects(..) if !self.target.is_understood => Coverage::Approximate,
            // The request gets one pod, which the agent has just tried to write.
            Route::Pods(_, PodScope::Unlimited) if self.follows_own_write() => Coverage::Outdated,
            _ => found,
        }
    }

    /// Forwards the request. Returns `None` if the API server is slow or fails, and the plan lets the cache
    /// answer instead.
    async fn ask_api_server(&mut self, route: &Route, body: Body, plan: Plan) -> Option<Answer> {
        let api_server = &self.proxy.api_server;
        // Completes when the cache should answer instead. A slow response starts a health check. With the
        // fallback `IfUnhealthy`, the request goes on until a check finds the API server not ready.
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

        // The verdict is `None` if there is no response.
        let verdict = answer.as_ref().ok().map(|response| ResponseClass::of(response.status()));
        // An answer of pods-api itself, such as that of a rate limit, is final.
        let was_forwarded = self.place == AnswerPlace::Forwarded;
        if was_forwarded && self.falls_back(plan.fallback, verdict).await {
            return None;
        }
        if *route == Route::KubeletPods {
            // `/pods` was forwarded as a list of pods, whose errors the agent would not understand.
            return Some(answer.and_then(require_list));
        }
        Some(answer)
    }

    /// Whether the cache answers after a forwarded request has had this result. `verdict` is `None` if the
    /// request has ended without a response.
    async fn falls_back(&self, fallback: Fallback, verdict: Option<ResponseClass>) -> bool {
        let api_server = &self.proxy.api_server;
        match (fallback, verdict) {
            (Fallback::Never, _) | (_, Some(ResponseClass::Answered)) => false,
            // An API server that starts denies everything.
            (_, Some(ResponseClass::Denied)) => api_server.recent_health().await == Health::Starting,
            (Fallback::IfUnanswered, _) => true,
            (Fallback::IfUnhealthy, Some(ResponseClass::Throttled)) => false,
            (Fallback::IfUnhealthy, Some(ResponseClass::Failed)) => {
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

    /// Counts the request and the bytes of its response, for the metrics and for the agent's account. Turns a
    /// watch that the cache answers into a WebSocket if the client asks for one.
    fn finish(mut self, response: Response<Body>) -> Response<Body> {
        // The code that serves cached pods has already counted its requests in the metrics.
        if !self.is_counted {
            self.record_metrics(response.status());
        }

        let account = self.agent.account.clone();
        let place = self.place;
        account.count_request(place);
        let count_bytes =
            move |frame: &Frame<Bytes>| account.count_bytes(place, frame.data_ref().map_or(0, Bytes::len));
        let response = response.map(|body| Body::new(body.inspect_frame(count_bytes)));

        let is_watch_of_cache =
            self.target.is_watch && place == AnswerPlace::Here && response.status() == StatusCode::OK;
        if is_watch_of_cache && upgrade::asks_for_web_socket(self.request.headers()) {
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
