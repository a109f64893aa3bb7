//! Answers `/pods`, for agents that would poll the kubelet.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Response, Uri, header};
use pods_api_core::access::Resource;
use pods_api_core::apiserver::{Requests, retry_after};
use pods_api_core::pod::Revision;
use pods_api_core::service::CallKind;

use super::{Answer, Exchange};
use crate::attributes::Attributes;
use crate::authorize::Authorization;
use crate::target::RequestTarget;
use crate::transport::Backlog;
use pods_api_kubernetes::answer::response;
use pods_api_kubernetes::status::KubernetesStatus;

const MAX_LIST_BYTES: usize = 32 << 20;

impl Exchange<'_> {
    /// Lists the pods of this node at the API server, with the agent's token.
    pub(super) async fn list_pods_as_agent(&mut self) -> Answer {
        // Change a copy, so that the cache can still answer the request as it came.
        let mut request = self.request.clone();
        *request.uri_mut() = Uri::from_static("/api/v1/pods");
        request.headers_mut().remove(header::ACCEPT);
        let mut list =
            Exchange { target: RequestTarget::parse(&request, Revision::default())?, request, ..*self };
        let answer = list.forward(Body::empty(), Some(&self.agent.node)).await;
        self.place = list.place;
        answer
    }

    /// Answers `/pods` in the standby, which has no cache, with a list of this node's pods from the API
    /// server.
    ///
    /// Uses the standby's own credentials, because the agent may only have a permission for the kubelet. If
    /// the API server refuses those credentials, tries the agent's token.
    pub(super) async fn list_pods_as_standby(&mut self) -> Answer {
        self.api.service.admit_http(self.caller, CallKind::List)?;
        self.api.service.check_memory(self.caller)?;

        // The size of the list is not known yet. While it is read, the largest possible size counts against
        // the caller's share of memory.
        let mut reserved = self.caller.share.take_none(Resource::Bytes);
        reserved.set(MAX_LIST_BYTES);
        let target =
            format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{}", self.proxy.node_name);
        // Read the whole list before sending it. A slow client would otherwise block the connection on which
        // the standby looks up its callers.
        let identity = self.proxy.api_server.identity_on(&self.proxy.node_name);
        let read_list = async {
            Requests::connect(&self.proxy.api_server.client)
                .await?
                .read(&identity, &target, "list pods", MAX_LIST_BYTES)
                .await
        };
        let result = read_list.await;
        drop(reserved);

        let is_refused = result.as_ref().is_err_and(|error| matches!(error.code(), Some(401 | 403)));
        if is_refused
            && let Ok(of_agent) = self.list_pods_as_agent().await
            && of_agent.status().is_success()
        {
            return Ok(of_agent);
        }

        let list = result.map_err(|error| {
            unavailable(format!("the standby of pods-api cannot list pods: {error}"), error.retry_after())
        })?;

        // While the client does not read the list, its size counts against the caller's share.
        let bytes = list.len();
        self.connection.unread.set(Backlog(Arc::new(move || bytes)), self.caller.share.clone());
        Ok(response("application/json", list.into()))
    }

    /// Checks that the agent has one of three permissions: the two that the kubelet accepts for `/pods`, or
    /// that to list the same pods at the API server. Returns the first authorization that allows the request.
    ///
    /// # Errors
    /// The API server rejects the token, or none of the three is allowed. If an access review has failed, the
    /// error asks the client to retry. Otherwise it is 403.
    pub(super) async fn authorize_kubelet_pods(&self) -> Result<Authorization, KubernetesStatus> {
        let node = &self.agent.node;
        let of_node = |subresource| Attributes {
            verb: "get",
            resource: "nodes",
            subresource,
            name: node.to_string(),
            ..Attributes::default()
        };
        let field_selector = format!("spec.nodeName={node}");
        let list = Attributes { verb: "list", resource: "pods", field_selector, ..Attributes::default() };
        let mut candidates = [of_node("pods"), of_node("proxy"), list];
        // A denial is never reused, so each one costs an access review. Try those permissions first that the
        // agent had at the last decision: their key is `false`.
        candidates.sort_by_key(|wanted| !self.agent.had_permission(wanted));

        let mut undecided = None;
        for wanted in &candidates {
            match self.proxy.authorize(self.agent, wanted).await? {
                Authorization::Unknown(status) => undecided = Some(status),
                Authorization::Denied => {}
                allowed => return Ok(allowed),
            }
        }

        // A refused request counts against the rate limit, too.
        self.admit()?;
        Err(undecided.unwrap_or_else(|| {
            KubernetesStatus::forbidden(format!(
                "the service account {} cannot get nodes/pods or nodes/proxy of the node {node}, nor list pods; bind it \
                 to a ClusterRole that allows one of these",
                self.agent.account.name
            ))
        }))
    }
}

/// Replaces a failed response to a list by an error of pods-api. The agent has asked for `/pods`, so it would
/// not understand an error about another request.
pub(super) fn require_list(list: Response<Body>) -> Answer {
    let status = list.status();
    if status.is_success() {
        return Ok(list);
    }
    let message = format!(
        "the cache of pods-api is stale, and the API server answers {status} to a list of pods; run pods-api doctor"
    );
    Err(unavailable(message, retry_after(list.headers())))
}

fn unavailable(message: String, retry_after: Option<Duration>) -> KubernetesStatus {
    let status = KubernetesStatus::unavailable(message);
    match retry_after {
        Some(delay) => status.with_retry_after(delay),
        None => status,
    }
}
