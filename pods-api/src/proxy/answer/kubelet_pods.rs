//! Answers `/pods`, for agents that would poll the kubelet.

use std::sync::Arc;

use axum::body::to_bytes;
use http::{Uri, header};

use super::{Answer, Exchange};
use crate::access::Resource;
use crate::api::kubernetes::agents::ServeAgents as _;
use crate::api::kubernetes::answer::response;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::pod::Revision;
use crate::proxy::authorize::Authorization;
use crate::proxy::lock;
use crate::proxy::question::Question;
use crate::proxy::route::PodScope;
use crate::proxy::target::RequestTarget;
use crate::proxy::upstream::Backlog;
use crate::service::CallKind;

const MAX_LIST_BYTES: usize = 32 << 20;

impl Exchange<'_> {
    pub(super) async fn kubelet_pods(&mut self) -> Answer {
        self.require_right_to_kubelet_pods().await?;
        if self.proxy.is_standby() {
            return self.kubelet_pods_of_standby().await;
        }
        let availability = *self.proxy.availability.borrow();
        if !availability.is_cache_stale || availability.is_outage {
            return Ok(self.answer_here());
        }
        *self.request.uri_mut() = Uri::from_static("/api/v1/pods");
        self.request.headers_mut().remove(header::ACCEPT);
        self.target = RequestTarget::parse(&self.request, Revision::default())?;
        let list = self.forward_read(PodScope::View, None).await?;
        if list.status().is_success() {
            return Ok(list);
        }
        Err(KubernetesStatus::unavailable(format!(
            "the cache of pods-api is stale, and the API server answers {} to a list of pods; run pods-api doctor",
            list.status()
        )))
    }

    /// Lists with the standby's own credentials, because the agent may have only a right for the kubelet.
    async fn kubelet_pods_of_standby(&self) -> Answer {
        self.api.service.admit_http(self.caller, CallKind::List)?;
        self.api.service.check_memory(self.caller)?;
        let mut reserved = self.caller.share.take_none(Resource::Bytes);
        reserved.set(MAX_LIST_BYTES);
        let target =
            format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{}", self.proxy.node_name);
        let reason = match self.proxy.link.get_as_server(&target).await {
            // Read it all, because a slow client would block the connection on which the standby looks up its callers.
            Ok(list) if list.status().is_success() => {
                match to_bytes(list.into_body(), MAX_LIST_BYTES).await {
                    Ok(list) => {
                        let bytes = list.len();
                        self.connection
                            .unread
                            .set(Backlog(Arc::new(move || bytes)), self.caller.share.clone());
                        return Ok(response("application/json", list.into()));
                    }
                    Err(error) => error.to_string(),
                }
            }
            Ok(refusal) => format!("the API server answers {}", refusal.status()),
            Err(reason) => reason,
        };
        Err(KubernetesStatus::unavailable(format!("the standby of pods-api cannot list pods: {reason}")))
    }

    /// Checks the two rights that the kubelet accepts, and the right to list the same pods at the API server.
    async fn require_right_to_kubelet_pods(&self) -> Result<(), KubernetesStatus> {
        let (node, account) = (&self.agent.node, &self.agent.account);
        let of_node = |subresource| Question {
            verb: "get",
            resource: "nodes",
            subresource,
            name: node.to_string(),
            ..Question::default()
        };
        let field_selector = format!("spec.nodeName={node}");
        let list = Question { verb: "list", resource: "pods", field_selector, ..Question::default() };
        let mut questions = [of_node("pods"), of_node("proxy"), list];
        // Each denial takes a review, so the right that has served before comes first.
        questions.sort_by_key(|question| lock(&account.rights).in_outage(question) != Some(true));
        let mut undecided = None;
        for question in &questions {
            match self.authorize_token(question).await? {
                Authorization::Confirmed | Authorization::Kept => return Ok(()),
                Authorization::Unknown(reason) => undecided = Some(question.without_decision(&reason)),
                Authorization::Denied | Authorization::TokenRejected => {}
            }
        }
        self.admit()?;
        Err(undecided.unwrap_or_else(|| {
            KubernetesStatus::forbidden(format!(
                "the service account {} cannot get nodes/pods or nodes/proxy of the node {node}, nor list pods; bind it \
                 to a ClusterRole that allows one of these",
                account.name
            ))
        }))
    }
}
