//! Answers a request of an agent on its [`Route`].

mod forwarded;
mod kubelet_pods;
mod local;
mod pass_through;
mod writes;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{Request, Response, StatusCode};
use tokio::time::Instant;

use super::account::AnswerPlace;
use super::accounts::Agent;
use super::body::CountedBody;
use super::route::{Route, RouteContext};
use super::target::RequestTarget;
use super::{AgentConnection, AgentProxy};
use crate::api::kubernetes::agents::{ServeAgents as _, needs_server};
use crate::api::kubernetes::answer::{KubernetesApi, error_response};
use crate::api::kubernetes::connection::closing;
use crate::api::kubernetes::counters::RequestKind;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::upgrade;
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
        exchange.count_connection();
        // In a box, so that the connection does not keep the memory while it sends a long response.
        let response = Box::pin(exchange.answer(body)).await.unwrap_or_else(|status| error_response(&status));
        // The request may have shown the first right.
        exchange.count_connection();
        let stays_open = connection.stays_open() && exchange.is_admitted();
        let response = exchange.finish(response);
        if stays_open { response } else { closing(response) }
    }
}

impl Exchange<'_> {
    async fn answer(&mut self, body: Body) -> Answer {
        let is_standby = self.proxy.is_standby();
        match self.route() {
            Route::ByRule if is_standby => self.admit().and(Err(needs_server())),
            Route::Pods(_, scope) if is_standby => self.forward_read(scope, None).await,
            Route::Objects(..) | Route::Discovery | Route::Forward if is_standby => self.forward(body).await,
            Route::ByRule => self.pods_by_rule().await,
            Route::Refuse(status) => self.admit().and(Err(status)),
            Route::Health => Ok(self.answer_here()),
            Route::Pods(question, scope) => self.pods(question, scope).await,
            Route::KubeletPods => self.kubelet_pods().await,
            Route::Objects(question, objects) => self.objects(question, *objects).await,
            Route::Discovery => self.discovery().await,
            Route::Forward => self.forward_any(body).await,
            Route::ForwardForNode(scope) => self.forward_for_node(scope).await,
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
        let response = response.map(|body| Body::new(CountedBody { body, account, place }));
        let is_own_watch =
            self.target.is_watch && place == AnswerPlace::Here && response.status() == StatusCode::OK;
        if is_own_watch && upgrade::asks_for_web_socket(self.request.headers()) {
            return upgrade::web_socket(&mut self.request, response)
                .unwrap_or_else(|status| error_response(&status));
        }
        response
    }

    /// Whether a rule admits the agent, or it has shown a right.
    fn is_admitted(&self) -> bool {
        if self.caller.is_admitted_by_label() {
            self.agent.has_any_right()
        } else {
            self.api.service.is_admitted(self.caller)
        }
    }

    fn count_connection(&self) {
        if self.is_admitted() {
            self.connection.count(self.caller);
        }
    }

    /// Counts the request against the caller's rate limit.
    fn admit(&self) -> Result<(), KubernetesStatus> {
        Ok(self.api.service.admit_http(self.caller, CallKind::Other)?)
    }
}
