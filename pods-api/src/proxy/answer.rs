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
        (caller, agent): (&Caller, &Agent),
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
        let place = AnswerPlace::Here;
        let mut exchange = Exchange {
            proxy: self,
            api,
            caller,
            agent,
            connection,
            request,
            received_at,
            target,
            place,
            is_counted: false,
        };
        exchange.count_connection(true);
        // In a box, so that the connection does not keep the memory while it sends a long response.
        let response = Box::pin(exchange.answer(body)).await.unwrap_or_else(|status| error_response(&status));
        // The request may have shown the first permission.
        exchange.count_connection(false);
        let stays_open = connection.stays_open() && exchange.is_admitted();
        let response = exchange.finish(response);
        if stays_open { response } else { closing(response) }
    }
}

impl Exchange<'_> {
    /// Follows the plan. Decides again after each step, because it takes time and shows what the cache has.
    async fn answer(&mut self, mut body: Body) -> Answer {
        let route = self.route();
        if let Route::Refuse(status) = route {
            return self.admit().and(Err(status));
        }
        // The standby keeps no state about its agents.
        let observes = !self.proxy.is_standby();
        if observes {
            self.observe_request(&route).await;
        }
        let (mut lookup, mut has_failed) = (None, false);
        loop {
            let read = self.read(&route, lookup.as_ref());
            let plan = self.proxy.plan(read, &self.agent.pod);
            let source =
                if has_failed && plan.fallback != Fallback::Never { Source::Cache } else { plan.source };
            // The API server does not know the permissions for `/pods`.
            if lookup.is_none() && (source == Source::Cache || route == Route::KubeletPods) {
                lookup = Some(self.look_up(&route).await?);
                continue;
            }
            let refusal = lookup.as_ref().and_then(CacheLookup::refusal);
            if let Some(lookup) = lookup.take_if(|_| source == Source::Cache) {
                return self.cached(route, read, lookup).await;
            } else if source == Source::Nobody {
                return self.admit().and(Err(refusal.unwrap_or_else(needs_server)));
            }
            match Box::pin(self.ask_api_server(&route, std::mem::take(&mut body), plan)).await {
                Some(Ok(answer)) if observes => return Ok(self.observe_answer(&route, read, answer).await),
                Some(answer) => return answer.map_err(|status| refusal.unwrap_or(status)),
                None => (has_failed, self.place) = (true, AnswerPlace::Here),
            }
        }
    }

    /// Describes the request for the plan. Before the lookup, it assumes that the cache has the answer.
    fn read(&self, route: &Route, lookup: Option<&CacheLookup>) -> Read {
        let (subject, scope) = match route {
            Route::Health => (Subject::Health, None),
            Route::ByRule => (Subject::RuledPods, None),
            Route::KubeletPods => (Subject::KubeletPods, None),
            Route::Pods(_, scope) | Route::ForwardForNode(scope) => (Subject::Pods, Some(*scope)),
            _ => (Subject::Other, None),
        };
        let coverage = match (route, lookup.map_or(Coverage::Exact, |lookup| lookup.coverage)) {
            (Route::Forward | Route::ForwardForNode(_), _) | (_, Coverage::Nothing) => Coverage::Nothing,
            // Only a caller with the permission may learn whether the pod is on this node.
            (Route::Pods(wanted, PodScope::Unlimited), _)
                if !self.has_pod(&wanted.namespace, &wanted.name)
                    && (lookup.is_some() || self.agent.had_permission(wanted)) =>
            {
                Coverage::Nothing
            }
            (Route::Pods(..) | Route::Objects(..), _) if !self.target.is_understood => Coverage::Approximate,
            (Route::Pods(_, PodScope::Unlimited), _) if self.follows_own_write() => Coverage::Outdated,
            (_, coverage) => coverage,
        };
        Read {
            subject,
            coverage,
            version: self.target.version,
            is_watch: self.target.is_watch,
            is_by_name: matches!(scope, Some(PodScope::Unlimited | PodScope::Name)),
            is_get: scope == Some(PodScope::Unlimited) && !self.target.is_watch,
            is_undecided: lookup.and_then(CacheLookup::refusal).is_some(),
        }
    }

    /// Returns `None` if the plan falls back to the cache.
    async fn ask_api_server(&mut self, route: &Route, body: Body, plan: Plan) -> Option<Answer> {
        let api_server = &self.proxy.api_server;
        let is_too_slow = async {
            sleep(SLOW_RESPONSE).await;
            api_server.suspect();
            if plan.fallback == Fallback::IfUnhealthy {
                api_server.until_ready_is(false).await;
            }
        };
        let answer = tokio::select! {
            answer = self.forward_on(route, body, plan) => answer,
            () = is_too_slow, if plan.fallback != Fallback::Never => return None,
        };
        let verdict = answer.as_ref().ok().map(|response| Verdict::of(response.status()));
        let falls_back = match (plan.fallback, verdict) {
            // Such as a rate limit of pods-api.
            _ if self.place == AnswerPlace::Here => false,
            (Fallback::Never, _) | (_, Some(Verdict::Answered)) => false,
            (_, Some(Verdict::Denied)) => api_server.recent_health().await == Health::Starting,
            (Fallback::IfUnanswered, _) => true,
            (_, Some(Verdict::Throttled)) => false,
            (_, Some(Verdict::Failed)) => api_server.recent_health().await != Health::Ready,
            (_, None) => api_server.check().await != Health::Ready,
        };
        let answer = if *route == Route::KubeletPods { answer.and_then(require_list) } else { answer };
        (!falls_back).then_some(answer)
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
        let (account, place) = (self.agent.account.clone(), self.place);
        if !self.is_counted {
            self.api.requests.count(RequestKind::Other, response.status().as_u16());
            match place {
                _ if self.target.is_watch => {}
                AnswerPlace::Here => self.api.requests.record_duration(RequestKind::Other, self.received_at),
                AnswerPlace::Forwarded => {
                    self.api.requests.forwarded_durations.record(self.received_at.elapsed());
                }
            }
        }
        account.count_request(place);
        let count =
            move |frame: &Frame<Bytes>| account.count_bytes(place, frame.data_ref().map_or(0, Bytes::len));
        let response = response.map(|body| Body::new(body.inspect_frame(count)));
        let is_own_watch =
            self.target.is_watch && place == AnswerPlace::Here && response.status() == StatusCode::OK;
        if is_own_watch && upgrade::asks_for_web_socket(self.request.headers()) {
            return upgrade::web_socket(&mut self.request, response)
                .unwrap_or_else(|status| error_response(&status));
        }
        response
    }

    /// Whether a rule admits the agent, or it has shown a permission.
    fn is_admitted(&self) -> bool {
        if self.caller.is_admitted_by_label() {
            self.agent.has_any_permission()
        } else {
            self.api.service.is_admitted(self.caller)
        }
    }

    fn count_connection(&self, is_start: bool) {
        if self.is_admitted() {
            self.connection.count(self.caller, is_start);
        }
    }

    /// Counts the request against the caller's rate limit.
    fn admit(&self) -> Result<(), KubernetesStatus> {
        Ok(self.api.service.admit_http(self.caller, CallKind::Other)?)
    }
}
