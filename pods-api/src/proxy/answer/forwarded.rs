//! Answers from the API server.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use tokio::time::timeout;

use super::{Answer, Exchange};
use crate::access::Peer;
use crate::api::kubernetes::answer::response;
use crate::api::kubernetes::form::{Encoding, Form};
use crate::api::kubernetes::format::PodFormat;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::upgrade::{self, AfterUpgrade};
use crate::apiserver::SLOW_RESPONSE;
use crate::pod::NodeName;
use crate::proxy::account::AnswerPlace;
use crate::proxy::attributes::Attributes;
use crate::proxy::body::in_one_piece;
use crate::proxy::discovery_copies::DiscoveryKey;
use crate::proxy::events::{OVERTIME, WatchEnding, ending_with};
use crate::proxy::plan::{Plan, Reason, Version};
use crate::proxy::route::{PodScope, Route};
use crate::proxy::transport::{Backlog, SendError, SmallWindow};
use crate::proxy::{forward, lock};

/// How long a response can take to begin. The API server gives up a request after a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// Anyone who can create pods can create many without roles. So their unread answers all count as those of one pod.
const POD_WITHOUT_ROLES: &str = "without roles";

/// When a client should repeat a request, and a watch, that the API server has not answered.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Exchange<'_> {
    /// Forwards a request in the form that its route needs.
    pub(super) async fn forward_on(&mut self, route: &Route, body: Body, plan: Plan) -> Answer {
        let (proxy, is_standby) = (self.proxy, plan.reason == Reason::NoCache);
        if self.target.is_watch && matches!(route, Route::Pods(..) | Route::ForwardForNode(_)) {
            // Compression would hide whether an event is a bookmark or a pod, which `observe_pods` must know.
            self.request.headers_mut().remove(header::ACCEPT_ENCODING);
        }
        match route {
            Route::Pods(_, PodScope::View) | Route::ForwardForNode(PodScope::View) => {
                self.forward(body, Some(&self.agent.node)).await
            }
            Route::KubeletPods if is_standby => self.list_pods_as_standby().await,
            Route::KubeletPods => self.list_pods_as_agent().await,
            _ if is_standby => self.forward(body, None).await,
            Route::Discovery => {
                let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
                let response = self.forward(body, None).await?;
                Ok(proxy.discovery.keep(key, response, |uid| proxy.accounts.contains(uid)).await)
            }
            _ if self.request.method() == Method::GET => self.forward(body, None).await,
            _ => self.write(body).await,
        }
    }

    /// With `node`, selects only the pods of that node.
    pub(super) async fn forward(&mut self, body: Body, node: Option<&NodeName>) -> Answer {
        self.admit()?;
        if self.target.version == Version::CacheHistory {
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
            let _ = self.proxy.review(self.agent, &Attributes::TOKEN, SLOW_RESPONSE).await;
        }
        let has_succeeded = status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS;
        lock(&self.agent.account.permissions).has_forwarded_permission |=
            has_succeeded && self.target.path.needs_role();
        if let Some(backlog) = response.extensions_mut().remove() {
            self.count_unread(backlog);
        }
        if !has_succeeded {
            return Ok(response);
        }
        self.count_stream()?;
        let end = self.target.is_watch.then(|| self.end_of_watch(node.is_none()));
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
        let (api_server, pool) = (&self.proxy.api_server, &self.agent.pod.pool);
        let path = &self.target.path;
        let follows_log = self.target.is_long
            && request.method() == Method::GET
            && path.resource == "pods"
            && path.subresource == "log";
        let response = async {
            // Only HTTP/1.1 can switch to another protocol.
            if (self.target.is_watch || follows_log) && upgrade::protocol(request.headers()).is_none() {
                let pool = if follows_log { &self.agent.pod.logs.0 } else { pool };
                Box::pin(pool.send_shared(api_server, request.map(|_| Bytes::new()))).await
            } else {
                Box::pin(pool.send_dedicated(
                    api_server,
                    &self.connection.dedicated,
                    request,
                    self.target.is_long,
                ))
                .await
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

    /// Completes when the server stops.
    fn end_of_watch(&self, is_for_all_nodes: bool) -> impl Future<Output = WatchEnding> + use<> {
        let is_reported = is_for_all_nodes && self.target.watches_all_pods();
        let reported = is_reported.then(|| self.agent.account.watches_of_all_pods.clone());
        let stopped = self.proxy.stopped.clone();
        async move {
            let _reported = reported;
            stopped.cancelled().await;
            WatchEnding::Close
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
        if is_repeatable && !self.proxy.api_server.is_unreachable() {
            status.with_retry_after(RETRY_DELAY)
        } else {
            status
        }
    }
}
