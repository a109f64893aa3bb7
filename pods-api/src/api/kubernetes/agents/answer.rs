//! Answers a request of an agent on its [`Route`].

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response, StatusCode};
use tokio::time::Instant;

use super::Agents;
use super::account::AnswerPlace;
use super::accounts::Agent;
use super::body::{CountedBody, ending_with};
use super::discovery_copies::DiscoveryKey;
use super::forward;
use super::objects::{ObjectKind, ObjectQuery, ObjectRequest};
use super::review::Question;
use super::route::{ForwardKind, Route, RouteContext};
use crate::access::{Resource, Taken};
use crate::api::kubernetes::answer::{KubernetesApi, error_response, json_response};
use crate::api::kubernetes::counters::RequestKind;
use crate::api::kubernetes::form::Encoding;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::tokens::ServiceAccountToken;
use crate::pod::Snapshot;
use crate::service::{CallKind, Caller};

/// One request of an agent.
struct Exchange<'a> {
    agents: &'a Arc<Agents>,
    api: &'a KubernetesApi,
    caller: &'a Caller,
    agent: &'a Agent,
    place: AnswerPlace,
    /// Whether `api` has answered, which counts its requests itself.
    is_counted: bool,
    /// The response keeps these two.
    taken: Vec<Taken>,
    watch_of_all_pods: Option<Arc<()>>,
}

type Answer = Result<Response<Body>, KubernetesStatus>;

impl Agents {
    /// Returns the agent that has sent a verified token from this address. `None` if its pod is no agent.
    ///
    /// # Errors
    /// The label of the pod has an unknown value.
    pub(in crate::api::kubernetes) fn identify(
        &self,
        token: &ServiceAccountToken<'_>,
        pods: &Snapshot,
        address: IpAddr,
    ) -> Result<Option<Agent>, KubernetesStatus> {
        self.accounts.identify(token, pods, address)
    }

    /// Answers a request. `caller` is the agent as the service knows it.
    pub(in crate::api::kubernetes) async fn answer(
        self: &Arc<Self>,
        api: &KubernetesApi,
        (caller, agent): (&Caller, &Agent),
        request: Request<Body>,
    ) -> Response<Body> {
        let mut exchange = Exchange {
            agents: self,
            api,
            caller,
            agent,
            place: AnswerPlace::Here,
            is_counted: false,
            taken: Vec::new(),
            watch_of_all_pods: None,
        };
        let response = exchange.answer(request).await.unwrap_or_else(|status| error_response(&status));
        let Exchange { place, is_counted, taken, watch_of_all_pods, .. } = exchange;
        if !is_counted {
            api.requests.count(RequestKind::Other, response.status().as_u16());
        }
        agent.account.count_request(place);
        let (account, held) = (agent.account.clone(), Box::new((taken, watch_of_all_pods)));
        response.map(|body| Body::new(CountedBody { body, account, place, _held: held }))
    }
}

impl Exchange<'_> {
    async fn answer(&mut self, request: Request<Body>) -> Answer {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, ());
        let Agent { view, node, .. } = self.agent;
        let context = RouteContext { view: *view, node, has_rule: !self.caller.is_admitted_by_label() };
        match Route::of(&request, context)? {
            Route::ByRule => Ok(self.pods(&request)),
            Route::Pods(question) => {
                let expires = self.agents.authorize(self.agent, &question).await?;
                let response = self.pods(&request);
                Ok(self.while_allowed(response, question, expires))
            }
            Route::Pod(question, key) => {
                // Ask first, so that only a caller with the right learns whether the pod is on this node.
                self.agents.authorize(self.agent, &question).await?;
                if self.api.timeline.load().newest().pods.contains_key(&key) {
                    return Ok(self.pods(&request));
                }
                self.admit()?;
                self.forward(request, body, ForwardKind::Request).await
            }
            Route::Objects(question, objects) => self.objects(request, question, *objects).await,
            Route::Discovery => self.discovery(request).await,
            Route::Forward(kind) => {
                self.admit()?;
                self.forward(request, body, kind).await
            }
            Route::WebSocketWatch => Ok(json_response(Body::empty())),
        }
    }

    fn pods(&mut self, request: &Request<()>) -> Response<Body> {
        self.is_counted = true;
        self.api.answer_in(Encoding::AsPreferred, self.caller, request)
    }

    async fn objects(&mut self, request: Request<()>, question: Question, objects: ObjectRequest) -> Answer {
        self.admit()?;
        let expires = self.agents.authorize(self.agent, &question).await?;
        let is_watch = matches!(objects.query, ObjectQuery::Watch(_));
        let cache = match objects.kind {
            ObjectKind::Node => &self.agents.node,
            ObjectKind::Namespace => &self.agents.namespaces,
        };
        let Some(body) = cache.answer(objects, &self.agent.node).await else {
            let kind = if is_watch { ForwardKind::Watch } else { ForwardKind::Request };
            return self.forward(request, Body::empty(), kind).await;
        };
        if is_watch {
            self.take(Resource::Watches)?;
        }
        Ok(self.while_allowed(json_response(body), question, expires))
    }

    async fn discovery(&mut self, mut request: Request<()>) -> Answer {
        self.admit()?;
        let Agents { discovery, accounts, link, .. } = &**self.agents;
        let key = DiscoveryKey::prepare(&mut request, &self.agent.account.uid);
        let answer = self.forward(request, Body::empty(), ForwardKind::Request).await;
        if let Some(failure) = answer.as_ref().ok().map(Response::status).filter(StatusCode::is_server_error)
        {
            // It can be the answer of a load balancer.
            link.explain(failure.to_string()).await;
        }
        match (link.is_away().then(|| discovery.get(&key)).flatten(), answer) {
            (Some(copy), _) => {
                self.place = AnswerPlace::Here;
                Ok(copy)
            }
            (None, answer) => Ok(discovery.keep(key, answer?, |uid| accounts.contains(uid)).await),
        }
    }

    async fn forward(&mut self, request: Request<()>, body: Body, kind: ForwardKind) -> Answer {
        if kind != ForwardKind::Request {
            self.take(Resource::Watches)?;
        }
        // The connection to the API server needs a file descriptor and buffers, like that of the client.
        self.take(Resource::Connections)?;
        self.place = AnswerPlace::Forwarded;
        let Agent { authorization, address, account, .. } = self.agent;
        let request = forward::request_head(request, authorization, *address).map(|()| body);
        let response =
            self.agents.link.send(request).await.map_err(|error| forward::failure(&error, kind))?;
        let response = forward::response(response);
        if kind == ForwardKind::Request || !response.status().is_success() {
            return Ok(response);
        }
        self.watch_of_all_pods =
            (kind == ForwardKind::WatchOfAllPods).then(|| account.watches_of_all_pods.clone());
        Ok(response.map(|body| ending_with(body, self.agents.stopped())))
    }

    /// Ends a watch when the agent loses its right, or the server stops. The client then opens it again.
    fn while_allowed(
        &self,
        response: Response<Body>,
        question: Question,
        expires: Instant,
    ) -> Response<Body> {
        if question.verb != "watch" || !response.status().is_success() {
            return response;
        }
        let (agents, agent) = (self.agents.clone(), self.agent.clone());
        let end = async move {
            tokio::select! {
                () = agents.right_lost(&agent, &question, expires) => {}
                () = agents.stopped() => {}
            }
        };
        response.map(|body| ending_with(body, end))
    }

    /// Counts the request against the caller's rate limit.
    fn admit(&self) -> Result<(), KubernetesStatus> {
        Ok(self.api.service.admit_http(self.caller, CallKind::Other)?)
    }

    fn take(&mut self, resource: Resource) -> Result<(), KubernetesStatus> {
        let taken = self.caller.share.take(resource);
        self.taken.push(taken.map_err(|limit| self.api.service.log_if_exhausted(self.caller, limit.into()))?);
        Ok(())
    }
}
