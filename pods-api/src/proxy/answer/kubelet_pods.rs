//! Answers `/pods`, for agents that would poll the kubelet.

use http::{Uri, header};

use super::{Answer, Exchange};
use crate::api::kubernetes::status::KubernetesStatus;
use crate::pod::Revision;
use crate::proxy::authorize::Authorization;
use crate::proxy::lock;
use crate::proxy::question::Question;
use crate::proxy::route::PodScope;
use crate::proxy::target::RequestTarget;

impl Exchange<'_> {
    pub(super) async fn kubelet_pods(&mut self) -> Answer {
        self.require_right_to_kubelet_pods().await?;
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
