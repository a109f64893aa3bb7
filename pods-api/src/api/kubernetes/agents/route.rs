//! Decides who answers a request of an agent. No I/O.
//!
//! The decision never depends on whether the API server is away: it does not know this server's resource versions of
//! pods.

use http::{Method, Request, header};
use percent_encoding::percent_decode_str;

use super::accounts::AgentView;
use super::objects::{ObjectKind, ObjectQuery, ObjectRequest};
use super::review::Question;
use crate::api::kubernetes::answer::asks_for_web_socket;
use crate::api::kubernetes::form::{Encoding, Form};
use crate::api::kubernetes::options::{ListOptions, Parameters};
use crate::api::kubernetes::request::ApiRequest;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::timeline::PodKey;
use crate::pod::NodeName;

/// What the decision depends on, besides the request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RouteContext<'a> {
    pub(super) view: AgentView,
    pub(super) node: &'a NodeName,
    /// Whether an access rule is about the agent's pod.
    pub(super) has_rule: bool,
}

/// Who answers a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// This server, as the agent's access rule allows.
    ByRule,
    /// This server, with a list or a watch of its pods.
    Pods(Question),
    /// This server if it has the pod, and otherwise the API server.
    Pod(Question, PodKey),
    /// This server if its copies can answer, and otherwise the API server.
    Objects(Question, Box<ObjectRequest>),
    /// The API server, or the copy of its last answer.
    Discovery,
    /// The API server.
    Forward(ForwardKind),
    /// This server, with an empty body. The client then watches without a WebSocket.
    WebSocketWatch,
}

/// A kind of forwarded request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ForwardKind {
    Request,
    Watch,
    WatchOfAllPods,
}

/// The parts of a request's target.
struct Target<'a> {
    /// The segments after `/api/v1` and `/api/v1/watch`. Empty for other groups.
    core: &'a [&'a str],
    parameters: Parameters,
    is_watch: bool,
    /// Whether the path has the segment `watch`.
    has_old_watch_path: bool,
}

impl Route {
    /// # Errors
    /// Nobody can answer the request.
    pub(super) fn of(request: &Request<()>, context: RouteContext<'_>) -> Result<Self, KubernetesStatus> {
        // Read the path as the API server does, so that no other spelling gets past an access rule.
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if !path.starts_with('/') || segments.iter().any(|segment| matches!(*segment, "." | "..")) {
            return Err(KubernetesStatus::bad_request(
                "the path must begin with / and have no . or .. in it",
            ));
        }
        let target = Target::parse(request, &segments)?;
        if target.is_watch && asks_for_web_socket(request.headers()) {
            return Ok(Self::WebSocketWatch);
        }
        if request.headers().contains_key(header::UPGRADE) || request.method() == Method::CONNECT {
            return Err(KubernetesStatus::bad_request(
                "pods-api does not forward exec, attach and port-forward; send them to https://kubernetes.default.svc, \
                 or remove the label pods-api/view from this pod",
            ));
        }
        let is_about_pods = matches!(target.core, ["pods", ..] | ["namespaces", _, "pods", ..]);
        if context.has_rule && (is_about_pods || segments == ["pods"]) {
            return Ok(Self::ByRule);
        }
        let impersonates = request.headers().keys().any(|name| name.as_str().starts_with("impersonate-"));
        let route = if impersonates || request.method() != Method::GET {
            None
        } else if is_about_pods {
            target.pods(request, context)?
        } else if let ["version" | "api" | "apis"] | ["api" | "apis", _] | ["apis", _, _] = &*segments {
            Some(Self::Discovery)
        } else {
            target.objects(request, context.node)
        };
        Ok(route.unwrap_or_else(|| Self::Forward(target.forward_kind())))
    }
}

impl<'a> Target<'a> {
    fn parse(request: &Request<()>, segments: &'a [&'a str]) -> Result<Self, KubernetesStatus> {
        let has_old_watch_path = matches!(segments, ["api", _, "watch", ..] | ["apis", _, _, "watch", ..]);
        let core = match segments {
            ["api", "v1", "watch", core @ ..] | ["api", "v1", core @ ..] => core,
            _ => &[],
        };
        let parameters = Parameters::parse(request.uri())?;
        let is_watch = has_old_watch_path || parameters.flag("watch") == Some(true);
        Ok(Self { core, parameters, is_watch, has_old_watch_path })
    }

    fn forward_kind(&self) -> ForwardKind {
        match self.core {
            _ if !self.is_watch => ForwardKind::Request,
            ["pods"] if self.parameters.text("fieldSelector").is_empty() => ForwardKind::WatchOfAllPods,
            _ => ForwardKind::Watch,
        }
    }

    /// The question comes from the parser of the code that answers, so both mean the same pods.
    fn pods(
        &self,
        request: &Request<()>,
        context: RouteContext<'_>,
    ) -> Result<Option<Route>, KubernetesStatus> {
        let is_list = matches!(self.core, ["pods"] | ["namespaces", _, "pods"]);
        match ApiRequest::parse(request.method(), request.uri()) {
            Ok(ApiRequest::Pod(key)) => {
                let question = Question {
                    verb: "get",
                    resource: "pods",
                    subresource: if self.core.len() > 4 { "status" } else { "" },
                    namespace: key.namespace.to_string(),
                    name: key.name.to_string(),
                    ..Question::default()
                };
                Ok(Some(Route::Pod(question, key)))
            }
            Ok(ApiRequest::Pods(options)) => {
                let selects_node = options.selector.fields().required_node() == Some(context.node.as_str());
                let is_here = context.view == AgentView::Node || selects_node;
                Ok(is_here.then(|| Route::Pods(self.question("pods", &options, is_list))))
            }
            Err(invalid) if is_list && context.view == AgentView::Node => Err(invalid),
            _ => Ok(None),
        }
    }

    /// `None` for all that the copies cannot answer, such as tables and pages.
    fn objects(&self, request: &Request<()>, node: &NodeName) -> Option<Route> {
        let (kind, name) = match self.core {
            ["nodes", name @ ..] if name.len() <= 1 => (ObjectKind::Node, name.first().copied()),
            ["namespaces", name @ ..] if name.len() <= 1 => (ObjectKind::Namespace, name.first().copied()),
            _ => return None,
        };
        let form = Form::of_request(request.headers(), Encoding::JsonIfAccepted).ok()?;
        let options = ListOptions::parse(request.uri(), None, name, self.has_old_watch_path).ok()?;
        let fields = options.selector.fields();
        let wanted = fields.required_name();
        let is_supported = matches!(form, Form::Pod | Form::Metadata)
            && options.exact.is_none()
            && fields.compared_paths().count() == usize::from(wanted.is_some())
            && (kind == ObjectKind::Namespace || wanted == Some(node.as_str()));
        let (query, question) = match (name, options.watch) {
            // The API server ignores the parameter `watch` here.
            (Some(name), _) if !self.has_old_watch_path => {
                // For RBAC, a namespace is in itself.
                let namespace = if kind == ObjectKind::Namespace { name } else { "" }.to_owned();
                let (resource, name) = (kind.resource(), name.to_owned());
                (ObjectQuery::Get, Question { verb: "get", resource, namespace, name, ..Question::default() })
            }
            (_, watch) => (
                watch.map_or(ObjectQuery::List, ObjectQuery::Watch),
                self.question(kind.resource(), &options, name.is_none()),
            ),
        };
        let objects = ObjectRequest {
            kind,
            query,
            name: wanted.map(str::to_owned),
            labels: options.selector.clone(),
            not_older_than: self.parameters.version().ok()?.unwrap_or_default(),
            is_only_metadata: form == Form::Metadata,
        };
        is_supported.then(|| Route::Objects(question, Box::new(objects)))
    }

    /// The question for a list or a watch. A name in the path replaces the field selector.
    fn question(&self, resource: &'static str, options: &ListOptions, has_field_selector: bool) -> Question {
        let field_selector = if has_field_selector { self.parameters.text("fieldSelector") } else { "" };
        Question {
            verb: if options.watch.is_some() { "watch" } else { "list" },
            resource,
            subresource: "",
            namespace: options.selector.namespace().map(ToString::to_string).unwrap_or_default(),
            name: options.selector.fields().required_name().unwrap_or_default().to_owned(),
            label_selector: self.parameters.text("labelSelector").to_owned(),
            field_selector: field_selector.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests;
