//! Answers from the API server.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use pods_api_core::access::Peer;
use pods_api_core::apiserver::SLOW_RESPONSE;
use pods_api_core::pod::NodeName;
use tokio::time::timeout;

use super::{Answer, Exchange};
use crate::account::AnswerPlace;
use crate::attributes::Attributes;
use crate::body::in_one_piece;
use crate::discovery_copies::DiscoveryKey;
use crate::events::{OVERTIME, WatchEnding, ending_with};
use crate::plan::{Plan, Reason, Version};
use crate::route::{PodScope, Route};
use crate::transport::{Backlog, SendError, SmallWindow};
use crate::{forward, lock};
use pods_api_kubernetes::answer::response;
use pods_api_kubernetes::form::{Encoding, Form};
use pods_api_kubernetes::format::PodFormat;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::upgrade::{self, AfterUpgrade};

/// How long a response can take to begin. The API server gives up a request after a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// Anyone who can create pods can create many without roles. So their unread answers all count as those of
/// one pod.
const POD_WITHOUT_ROLES: &str = "without roles";

/// When a client should repeat a request, and a watch, that the API server has not answered.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Exchange<'_> {
    /// Forwards a request to the API server. Depending on the route, also limits it to this node, keeps a
    /// copy of the response, or records a write.
    pub(super) async fn forward_on(&mut self, route: &Route, body: Body, plan: Plan) -> Answer {
        let watches_pods =
            self.target.is_watch && matches!(route, Route::Pods(..) | Route::ForwardForNode(_));
        if watches_pods {
            // Compression would hide whether an event is a bookmark or a pod, which `observe_pods` must know.
            self.request.headers_mut().remove(header::ACCEPT_ENCODING);
        }

        // Only the standby has no cache.
        let is_standby = plan.reason == Reason::NoCache;
        match route {
            // Only the agent's view limits the request to this node, so the API server needs a selector.
            Route::Pods(_, PodScope::View) | Route::ForwardForNode(PodScope::View) => {
                self.forward(body, Some(&self.agent.node)).await
            }
            Route::KubeletPods if is_standby => self.list_pods_as_standby().await,
            Route::KubeletPods => self.list_pods_as_agent().await,
            // The standby keeps no copies of discovery, and records no writes.
            _ if is_standby => self.forward(body, None).await,
            Route::Discovery => {
                let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
                let response = self.forward(body, None).await?;
                let is_known_account = |uid: &str| self.proxy.accounts.contains(uid);
                Ok(self.proxy.discovery.keep(key, response, is_known_account).await)
            }
            _ if self.request.method() == Method::GET => self.forward(body, None).await,
            _ => self.write(body).await,
        }
    }

    /// Sends the request to the API server with the agent's token, and returns the response. With `node`,
    /// selects only the pods of that node.
    ///
    /// Also learns from the response whether the token is valid and has an RBAC permission, and counts the
    /// response in the caller's share of the server's limits.
    pub(super) async fn forward(&mut self, body: Body, node: Option<&NodeName>) -> Answer {
        self.admit()?;
        // The API server cannot continue from a resource version of the cache, so the client gets 410.
        if self.target.version == Version::CacheHistory {
            return self.expired();
        }
        self.count_stream()?;

        let request = self.forwarded_head(node)?.map(|()| body);
        self.place = AnswerPlace::Forwarded;
        self.agent.account.note_forwarded(&self.target.path.resource_with_part());
        let received = self.send(request).await.map_err(|error| self.failure(&error))?;
        let mut response = forward::response(received);

        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            // If the API server rejects the token, that token must not read the cache either. But the 401 can
            // also come from a proxy before the API server, so an access review decides.
            let _ = self.proxy.review(self.agent, &Attributes::TOKEN, SLOW_RESPONSE).await;
        }
        let has_succeeded = status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS;
        if has_succeeded && self.target.path.needs_role() {
            lock(&self.agent.account.permissions).has_forwarded_permission = true;
        }
        // The backlog measures the bytes that have arrived, and that the client has not read yet.
        if let Some(backlog) = response.extensions_mut().remove() {
            self.count_unread(backlog);
        }
        if !has_succeeded {
            return Ok(response);
        }

        // The first `count_stream` did nothing if the agent had not shown any permission yet. This response
        // may have shown one, so try again.
        self.count_stream()?;
        let end = if self.target.is_watch { Some(self.end_of_watch(node)) } else { None };
        if status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(self.with_tunnel(response, end));
        }
        match end {
            Some(end) => Ok(ending_with(response, self.target.watch_duration(), end)),
            None => Ok(response),
        }
    }

    /// Connects the client with the API server once both have switched protocols. The tunnel of a watch
    /// closes when `end_of_watch` completes, or when the watch is overdue.
    fn with_tunnel(
        &mut self,
        mut response: Response<Body>,
        end_of_watch: Option<impl Future<Output = WatchEnding> + Send + 'static>,
    ) -> Response<Body> {
        // Any other tunnel, such as that of an exec, has no `end`, which disables the second branch below.
        let end = end_of_watch.map(|end| timeout(self.target.watch_duration() + OVERTIME, end));
        let tunnel =
            upgrade::tunnel(hyper::upgrade::on(&mut self.request), hyper::upgrade::on(&mut response));
        response.extensions_mut().insert(AfterUpgrade::new(async {
            tokio::select! {
                _ = tunnel => {}
                Some(_) = futures_util::future::OptionFuture::from(end) => {}
            }
        }));
        response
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

    /// Sends a request, and limits the time until its response begins.
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, SendError> {
        let response = self.send_on_suitable_connection(request);
        // A log or a proxied service can be silent for any time.
        if self.target.is_long && !self.target.is_watch {
            return response.await;
        }
        match timeout(RESPONSE_TIMEOUT, async { Ok(in_one_piece(response.await?).await) }).await {
            Ok(result) => result,
            Err(_) => Err(SendError { reason: "it does not respond".to_owned(), is_unprocessed: false }),
        }
    }

    /// Sends a watch, or the request to follow a log, on a shared HTTP/2 connection of the agent. Sends any
    /// other request on the HTTP/1.1 connection that belongs to the client's connection.
    async fn send_on_suitable_connection(&self, request: Request<Body>) -> Result<Response<Body>, SendError> {
        let api_server = &self.proxy.api_server;
        let pod = &self.agent.pod;
        let path = &self.target.path;
        let follows_log = self.target.is_long
            && request.method() == Method::GET
            && path.resource == "pods"
            && path.subresource == "log";
        // Only HTTP/1.1 can switch to another protocol.
        let can_share =
            (self.target.is_watch || follows_log) && upgrade::protocol(request.headers()).is_none();

        // Logs have a pool of their own, with smaller flow-control windows.
        if can_share {
            let pool = if follows_log { &pod.logs.0 } else { &pod.pool };
            return Box::pin(pool.send_shared(api_server, request.map(|_| Bytes::new()))).await;
        }
        let connection = &self.connection.dedicated;
        Box::pin(pod.pool.send_dedicated(api_server, connection, request, self.target.is_long)).await
    }

    /// Counts a long request of an admitted agent as a forwarded stream. Fails if its share has no room.
    fn count_stream(&self) -> Result<(), KubernetesStatus> {
        if self.target.is_long && self.is_admitted() {
            let counted = self.connection.count_as_stream(self.caller);
            counted.map_err(|limit| self.api.service.log_if_exhausted(self.caller, limit.into()))?;
        }
        Ok(())
    }

    /// Chooses the share that pays for the response while the client does not read it.
    fn count_unread(&self, backlog: Backlog) {
        let share = if self.is_admitted() {
            self.caller.share.clone()
        } else {
            self.api.service.caller(Peer::of_pod(POD_WITHOUT_ROLES.into())).share
        };
        self.connection.unread.set(backlog, share);
    }

    /// Returns a future that completes when the server stops. While it exists, the report shows a watch of
    /// all pods of the cluster. `node` is the node to which the watch was limited.
    fn end_of_watch(&self, node: Option<&NodeName>) -> impl Future<Output = WatchEnding> + use<> {
        let is_of_all_pods = node.is_none() && self.target.watches_all_pods();
        let reported =
            if is_of_all_pods { Some(self.agent.account.watches_of_all_pods.clone()) } else { None };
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

    /// The answer if the API server has not responded. It makes client-go do what it would do after the same
    /// error.
    fn failure(&self, error: &SendError) -> KubernetesStatus {
        let message =
            format!("pods-api cannot forward this request to the API server: {error}; try again later");
        if self.target.is_watch {
            // After 429, client-go resumes the watch. After 503, it would list again.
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
