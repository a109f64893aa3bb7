//! The attributes of a request that RBAC decides on. No I/O.
//!
//! They go into a `SelfSubjectAccessReview` with the agent's own token. Every account may send one, so this
//! server needs no permission for it, and all authorizers of the cluster apply.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderValue, Request, header};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use pods_api_kubernetes::status::KubernetesStatus;

/// When a client without a decision should retry.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What a request needs a permission for. Empty texts mean all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Attributes {
    pub(super) verb: &'static str,
    pub(super) resource: &'static str,
    pub(super) subresource: &'static str,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) label_selector: String,
    pub(super) field_selector: String,
}

/// Identifies attributes. It is a digest, so that long selectors take no memory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AttributesKey(String);

impl Attributes {
    /// Whether the API server accepts the token. Each of its decisions means yes.
    pub(super) const TOKEN: Self = Self {
        verb: "",
        resource: "",
        subresource: "",
        namespace: String::new(),
        name: String::new(),
        label_selector: String::new(),
        field_selector: String::new(),
    };

    /// The same verb and resource in the whole cluster.
    pub(super) fn broad(&self) -> Self {
        let Self { verb, resource, subresource, .. } = *self;
        Self { verb, resource, subresource, ..Self::default() }
    }

    /// The permission with which one request returns every object. An account that has it can read all of
    /// them anyway, so the broad decision serves for every name. For other accounts, an authorizer can deny
    /// single objects.
    pub(super) fn of_everything(&self) -> Self {
        let verb = if self.verb == "get" { "list" } else { self.verb };
        Self { verb, resource: self.resource, ..Self::default() }
    }

    /// Saved decisions have this key, so its form must not change.
    pub(super) fn key(&self) -> AttributesKey {
        let Self { verb, resource, subresource, namespace, name, label_selector, field_selector } = self;
        let parts = json!([verb, resource, subresource, namespace, name, label_selector, field_selector]);
        AttributesKey(URL_SAFE_NO_PAD.encode(digest(&SHA256, parts.to_string().as_bytes())))
    }

    pub(super) fn request(&self, authorization: &HeaderValue) -> Request<Bytes> {
        let mut attributes = json!({
            "verb": self.verb, "version": "v1", "resource": self.resource, "subresource": self.subresource,
            "namespace": self.namespace, "name": self.name,
        });
        for (field, selector) in
            [("labelSelector", &self.label_selector), ("fieldSelector", &self.field_selector)]
        {
            if !selector.is_empty() {
                attributes[field] = json!({"rawSelector": selector});
            }
        }
        review_request("SelfSubjectAccessReview", &json!({"resourceAttributes": attributes}), authorization)
    }

    pub(super) fn denial(&self, account: &str) -> KubernetesStatus {
        let Self { verb, resource, namespace, .. } = self;
        let scope = match &**namespace {
            "" => "the whole cluster".to_owned(),
            namespace => format!("the namespace {namespace:?}"),
        };
        KubernetesStatus::forbidden(format!(
            "{resource} is forbidden: the service account {account} cannot {verb} {resource} in {scope}; bind it to a \
             role that allows this"
        ))
    }

    pub(super) fn without_decision(&self, reason: &str) -> KubernetesStatus {
        let Self { verb, resource, .. } = self;
        let message =
            format!("cannot find out whether this caller may {verb} {resource}: {reason}; try again later");
        KubernetesStatus::too_many_requests(message, RETRY_DELAY)
    }
}

/// Returns the request that creates a review of this kind, with the token of an agent.
pub(super) fn review_request(kind: &str, spec: &Value, authorization: &HeaderValue) -> Request<Bytes> {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
    Request::post(format!("/apis/authorization.k8s.io/v1/{}s", kind.to_lowercase()))
        .header(header::AUTHORIZATION, authorization)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, pods_api_core::apiserver::USER_AGENT)
        .body(review.to_string().into())
        .expect("the path and the headers are valid")
}
