//! Decides who answers a request of an agent. No I/O.

use std::collections::BTreeSet;

use http::{Method, Request};

use super::accounts::AgentView;
use super::objects::{ObjectKind, ObjectQuery, ObjectRequest};
use super::question::Question;
use super::target::{RequestTarget, VersionOrigin};
use crate::api::kubernetes::form::{Encoding, Form};
use crate::api::kubernetes::options::ListOptions;
use crate::api::kubernetes::request::ApiRequest;
use crate::pod::{FieldSelector, NodeName};

/// What the decision depends on, besides the request.
#[derive(Clone, Copy)]
pub(super) struct RouteContext<'a> {
    pub(super) view: AgentView,
    pub(super) node: &'a NodeName,
    /// Whether an access rule is about the agent's pod.
    pub(super) has_rule: bool,
    /// Whether this node has a pod in a namespace, with a name, or had it at the request's version. An empty
    /// namespace means any.
    pub(super) has_pod: &'a dyn Fn(&str, &str) -> bool,
}

/// Who answers a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// This server, as the agent's access rule allows.
    ByRule,
    /// This server, with its own health.
    Health,
    /// This server, with a list or a watch of its pods.
    Pods(Question),
    /// This server if it has the pod, and otherwise the API server.
    Pod(Question),
    /// This server if its copies are current, and otherwise the API server.
    Objects(Question, Box<ObjectRequest>),
    /// The API server, or the copy of its last answer.
    Discovery,
    /// The API server.
    Forward,
    /// The API server, with the pods of this node.
    ForwardForNode,
}

impl Route {
    pub(super) fn of(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Self {
        if context.has_rule && (target.resource == "pods" || target.path == "pods") {
            return Self::ByRule;
        }
        let impersonates = request.headers().keys().any(|name| name.as_str().starts_with("impersonate-"));
        if impersonates || request.method() != Method::GET {
            return Self::Forward;
        }
        let route = match &*target.resource {
            "pods" if target.name.is_empty() || target.is_watch => pods(request, target, context),
            "pods" => pod(request, target),
            "nodes" => objects(request, target, ObjectKind::Node, context.node),
            "namespaces" => objects(request, target, ObjectKind::Namespace, context.node),
            _ if target.is_long => None,
            _ => match &*target.path.split('/').collect::<Vec<_>>() {
                ["version" | "api" | "apis"] | ["api" | "apis", _] | ["apis", _, _] => Some(Self::Discovery),
                ["healthz" | "livez" | "readyz"] | ["healthz" | "livez" | "readyz", "ping"] => {
                    (context.view == AgentView::Node).then_some(Self::Health)
                }
                _ => None,
            },
        };
        route.unwrap_or(Self::Forward)
    }
}

/// Parses a request for pods with the parser of the code that answers, so that the question is about the same pods.
/// `None` if this server cannot answer it.
fn parse(request: &Request<()>, target: &RequestTarget) -> Option<ApiRequest> {
    Form::of_request(request.headers(), Encoding::AsPreferred).ok()?;
    ApiRequest::parse(request.method(), request.uri())
        .ok()
        .filter(|_| !request.uri().path().contains('%') && !target.has_unusual_parameter())
}

fn pod(request: &Request<()>, target: &RequestTarget) -> Option<Route> {
    let ApiRequest::Pod(key) = parse(request, target)? else { return None };
    let question = Question {
        verb: "get",
        resource: "pods",
        subresource: if target.subresource.is_empty() { "" } else { "status" },
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        ..Question::default()
    };
    (target.version != VersionOrigin::ApiServer).then_some(Route::Pod(question))
}

fn pods(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Option<Route> {
    let fields = match &*target.name {
        "" => FieldSelector::parse_known(target.parameters.text("fieldSelector")),
        name => FieldSelector::of_name(name),
    };
    let is_for_node = match (fields.required_node(), fields.required_name(), target.version) {
        (Some(node), ..) => node == context.node.as_str(),
        _ if context.view == AgentView::Cluster => false,
        // An empty answer would say that the pod does not exist. A watch continues where its version is from.
        (None, Some(_), VersionOrigin::ApiServer) => false,
        (None, Some(name), _) => (context.has_pod)(&target.namespace, name),
        (None, None, _) => true,
    };
    // A watch from a version of the API server expires, so that the client returns to this server.
    let is_for_api_server = target.version == VersionOrigin::ApiServer && !target.is_watch;
    is_for_node.then(|| match parse(request, target) {
        Some(ApiRequest::Pods(options)) if !is_for_api_server => {
            Route::Pods(question(target, "pods", &options))
        }
        _ => Route::ForwardForNode,
    })
}

/// `None` for all that the copies cannot answer, such as tables and pages.
fn objects(
    request: &Request<()>,
    target: &RequestTarget,
    kind: ObjectKind,
    node: &NodeName,
) -> Option<Route> {
    let name = Some(&*target.name).filter(|name| !name.is_empty());
    let form = Form::of_request(request.headers(), Encoding::JsonIfAccepted).ok()?;
    let mut options = ListOptions::parse(request.uri(), None, name, target.has_old_watch_path).ok()?;
    options.mark_initial_events(request.uri());
    let fields = options.selector.fields();
    let wanted = fields.required_name();
    let is_supported = matches!(form, Form::Pod | Form::Metadata)
        && target.namespace.is_empty()
        && target.subresource.is_empty()
        && target.version != VersionOrigin::ThisServer
        && !target.has_unusual_parameter()
        && options.exact.is_none()
        && fields.compared_paths().count() == usize::from(wanted.is_some())
        && (kind == ObjectKind::Namespace || wanted == Some(node.as_str()));
    let (query, mut question) = match (name, options.watch) {
        (Some(name), _) if !target.is_watch => {
            let (resource, name) = (kind.resource(), name.to_owned());
            (ObjectQuery::Get, Question { verb: "get", resource, name, ..Question::default() })
        }
        (_, watch) => {
            (watch.map_or(ObjectQuery::List, ObjectQuery::Watch), question(target, kind.resource(), &options))
        }
    };
    // For RBAC, a namespace that the path names is in itself.
    if kind == ObjectKind::Namespace {
        question.namespace.clone_from(&target.name);
    }
    let objects = ObjectRequest {
        kind,
        query,
        name: wanted.map(str::to_owned),
        labels: options.selector.clone(),
        not_older_than: target.parameters.version().ok()?.unwrap_or_default(),
        is_only_metadata: form == Form::Metadata,
        required: BTreeSet::new(),
    };
    is_supported.then(|| Route::Objects(question, Box::new(objects)))
}

/// The question for a list or a watch.
fn question(target: &RequestTarget, resource: &'static str, options: &ListOptions) -> Question {
    // The API server does not read the selectors of the old paths for its authorizers, nor a name in them.
    let has_selectors = !target.has_old_watch_path;
    let selected_name = options.selector.fields().required_name().filter(|_| has_selectors);
    let [label_selector, field_selector] = ["labelSelector", "fieldSelector"]
        .map(|it| if has_selectors { target.parameters.text(it) } else { "" }.to_owned());
    Question {
        verb: if options.watch.is_some() { "watch" } else { "list" },
        resource,
        subresource: "",
        namespace: options.selector.namespace().map(ToString::to_string).unwrap_or_default(),
        name: selected_name.unwrap_or(&target.name).to_owned(),
        label_selector,
        field_selector,
    }
}

#[cfg(test)]
mod tests;
