//! Answers from the API server.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use tokio::time::timeout;

use super::pass_through::PlaceChoice;
use super::{Answer, Exchange};
use crate::access::Peer;
use crate::api::kubernetes::answer::response;
use crate::api::kubernetes::form::{Encoding, Form};
use crate::api::kubernetes::format::PodFormat;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::upgrade::{self, AfterUpgrade};
use crate::pod::NodeName;
use crate::proxy::account::AnswerPlace;
use crate::proxy::body::in_one_piece;
use crate::proxy::discovery_copies::DiscoveryKey;
use crate::proxy::events::{OVERTIME, WatchEnding, ending_with};
use crate::proxy::health::ApiServerHealth;
use crate::proxy::link::PATIENCE;
use crate::proxy::question::Question;
use crate::proxy::route::PodScope;
use crate::proxy::upstream::{Backlog, SendError, SmallWindow};
use crate::proxy::{forward, lock};

/// How long a response can take to begin. The API server gives up a request after a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// Anyone who can create pods can create many without roles. So their unread answers all count as those of one pod.
const POD_WITHOUT_ROLES: &str = "without roles";

/// When a client should repeat a request, and a watch, that the API server has not answered.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Exchange<'_> {
    /// Forwards the request as it is.
    pub(super) async fn forward(&mut self, body: Body) -> Answer {
        self.forward_with(body, None, None).await
    }

    /// Forwards a read within the agent's view. A watch gets 410 when `choice` changes.
    pub(super) async fn forward_read(&mut self, scope: PodScope, choice: Option<PlaceChoice>) -> Answer {
        self.forward_with(Body::empty(), (scope == PodScope::View).then_some(&self.agent.node), choice).await
    }

    async fn forward_with(
        &mut self,
        body: Body,
        node: Option<&NodeName>,
        choice: Option<PlaceChoice>,
    ) -> Answer {
        self.admit()?;
        if self.target.needs_own_history() {
            return self.expired();
        }
        self.count_stream()?;
        let request = self.forwarded_head(node)?.map(|()| body);
        self.place = AnswerPlace::Forwarded;
        self.agent.account.note_forwarded(&self.target.path.resource_with_part());
        let mut response = forward::response(self.send(request).await.map_err(|error| self.failure(&error))?);
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            // The token must not read the cache either. The status can also be that of a proxy.
            let _ = self.proxy.review(self.agent, &Question::TOKEN, PATIENCE).await;
        }
        let has_succeeded = status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS;
        lock(&self.agent.account.rights).has_forwarded_right |=
            has_succeeded && self.target.path.needs_role();
        if let Some(backlog) = response.extensions_mut().remove() {
            self.count_unread(backlog);
        }
        if !has_succeeded {
            return Ok(response);
        }
        self.count_stream()?;
        let end = self.target.is_watch.then(|| self.end_of_watch(node.is_none(), choice));
        if status == StatusCode::SWITCHING_PROTOCOLS {
            let end = end.map(|end| timeout(self.target.watch_duration() + OVERTIME, end));
            let tunnel =
                upgrade::tunnel(hyper::upgrade::on(&mut self.request), hyper::upgrade::on(&mut response));
            response.extensions_mut().insert(AfterUpgrade::new(async {
                tokio::select! {
                    _ = tunnel => {}
                    Some(_) = futures_util::future::OptionFuture::from(end) => {}
                }
            }));
        } else if let Some(end) = end {
            response = ending_with(response, self.target.watch_duration(), end);
        }
        Ok(response)
    }

    /// Forwards a read that a copy could answer. `None` if the API server cannot deliver, whatever the reason.
    pub(super) async fn try_forward(&mut self) -> Option<Response<Body>> {
        let link = &self.proxy.link;
        if link.is_away() {
            return None;
        }
        let answer = timeout(PATIENCE, self.forward(Body::empty())).await.inspect_err(|_| link.doubt());
        let response = answer.ok().and_then(Result::ok);
        let is_delivered = match response.as_ref().map(|response| response.status().as_u16()) {
            None | Some(429 | 500..) => false,
            Some(401 | 403) => link.check().await != ApiServerHealth::Starting,
            Some(_) => true,
        };
        if !is_delivered {
            self.place = AnswerPlace::Here;
        }
        response.filter(|_| is_delivered)
    }

    pub(super) async fn discovery(&mut self) -> Answer {
        let proxy = self.proxy;
        let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
        let response = match proxy.discovery.get(&key) {
            None => self.forward(Body::empty()).await?,
            Some(copy) => match self.try_forward().await {
                Some(response) => response,
                None => return self.admit().map(|()| copy),
            },
        };
        Ok(proxy.discovery.keep(key, response, |uid| proxy.accounts.contains(uid)).await)
    }

    fn forwarded_head(&self, node: Option<&NodeName>) -> Result<Request<()>, KubernetesStatus> {
        let mut head =
            forward::request_head(self.request.clone(), &self.agent.authorization, self.agent.address);
        let url = self.target.forwarded_url(head.uri(), node);
        *head.uri_mut() =
            url.ok_or_else(|| KubernetesStatus::bad_request("the field selector is too long"))?;
        if !self.target.path.needs_role() && !self.is_admitted() {
            head.extensions_mut().insert(SmallWindow);
        }
        Ok(head)
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, SendError> {
        let (link, agent) = (&self.proxy.link, self.agent);
        let response = async {
            // Only HTTP/1.1 can switch to another protocol.
            if self.target.is_watch && upgrade::protocol(request.headers()).is_none() {
                Box::pin(link.send_shared(agent, request.map(|_| Bytes::new()))).await
            } else {
                Box::pin(link.send_dedicated(agent, &self.connection.upstream, request)).await
            }
        };
        // A log or a proxied service can be silent for any time.
        if self.target.is_long && !self.target.is_watch {
            return response.await;
        }
        let silent = |_| Err(SendError { reason: "it does not respond".to_owned(), is_unprocessed: false });
        timeout(RESPONSE_TIMEOUT, async { Ok(in_one_piece(response.await?).await) })
            .await
            .unwrap_or_else(silent)
    }

    fn count_stream(&self) -> Result<(), KubernetesStatus> {
        if self.target.is_long && self.is_admitted() {
            let counted = self.connection.count_as_stream(self.caller);
            counted.map_err(|limit| self.api.service.log_if_exhausted(self.caller, limit.into()))?;
        }
        Ok(())
    }

    fn count_unread(&self, backlog: Backlog) {
        let of_all = || self.api.service.caller(Peer::of_pod(POD_WITHOUT_ROLES.into())).share;
        self.connection
            .unread
            .set(backlog, if self.is_admitted() { self.caller.share.clone() } else { of_all() });
    }

    /// Completes when the server stops, or the cache should serve the watch.
    fn end_of_watch(
        &self,
        is_for_all_nodes: bool,
        choice: Option<PlaceChoice>,
    ) -> impl Future<Output = WatchEnding> + use<> {
        let is_reported = is_for_all_nodes && self.target.watches_all_pods();
        let reported = is_reported.then(|| self.agent.account.watches_of_all_pods.clone());
        let stopped = self.proxy.stopped();
        async move {
            let _reported = reported;
            tokio::select! {
                () = stopped => WatchEnding::Close,
                () = PlaceChoice::until_not(choice, AnswerPlace::Forwarded) => WatchEnding::Expire,
            }
        }
    }

    /// The answer to a read whose version the API server would wait for in vain.
    fn expired(&self) -> Answer {
        let status = KubernetesStatus::expired(
            "this resource version is from the cache of pods-api, which does not answer this request; list again without it",
        );
        match Form::of_request(self.request.headers(), Encoding::AsPreferred).map(PodFormat::new) {
            Ok(format) if self.target.is_watch => {
                Ok(response(format.media_type(true), format.error_event(&status).into()))
            }
            _ => Err(status),
        }
    }

    /// The answer if the API server has not responded. It makes client-go do what it would do after the same error.
    fn failure(&self, error: &SendError) -> KubernetesStatus {
        let message =
            format!("pods-api cannot forward this request to the API server: {error}; try again later");
        if self.target.is_watch {
            // After 429, it resumes the watch. After 503, it would list again.
            return KubernetesStatus::too_many_requests(message, WATCH_RETRY_DELAY);
        }
        let status = KubernetesStatus::unavailable(message);
        let is_repeatable = self.request.method() == Method::GET || error.is_unprocessed;
        if is_repeatable && !self.proxy.link.is_away() {
            status.with_retry_after(RETRY_DELAY)
        } else {
            status
        }
    }
}
