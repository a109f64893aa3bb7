//! Finds out what a request of an agent is about, and which permission it needs. No I/O.

use std::collections::BTreeSet;

use http::{Method, Request};

use super::accounts::AgentView;
use super::attributes::Attributes;
use super::objects::{ObjectKind, ObjectQuery, ObjectRequest};
use super::target::RequestTarget;
use crate::api::kubernetes::form::{Encoding, Form};
use crate::api::kubernetes::options::ListOptions;
use crate::api::kubernetes::request::ApiRequest;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::pod::NodeName;

/// What the route depends on, besides the request.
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

/// What a request is about. [`plan`](super::plan) decides who answers it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Pods, as the agent's access rule allows.
    ByRule,
    /// The health of this server.
    Health,
    /// Something that could get past the agent's access rule.
    Refuse(KubernetesStatus),
    Pods(Attributes, PodScope),
    /// The list that the kubelet has at `/pods`.
    KubeletPods,
    /// The own Node, or namespaces.
    Objects(Attributes, Box<ObjectRequest>),
    Discovery,
    /// Something that only the API server has.
    Forward,
    /// Pods of this node, in a form that the cache does not have.
    ForwardForNode(PodScope),
}

/// What limits a read to the pods of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodScope {
    /// Nothing does: it gets one pod, which may be on another node, or it reads other objects.
    Unlimited,
    /// It selects the name of a pod that is here.
    Name,
    /// It selects this node.
    Node,
    /// Only the view `node` does, so the API server needs a selector.
    View,
}

impl Route {
    /// What the API server must allow before the cache answers. Under a rule, it must only accept the token.
    pub(super) fn attributes(&self) -> Option<Attributes> {
        match self {
            Self::Pods(attributes, _) | Self::Objects(attributes, _) => Some(attributes.clone()),
            other => (*other == Self::ByRule).then_some(Attributes::TOKEN),
        }
    }

    pub(super) fn of(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Self {
        if let Some(route) = context.has_rule.then(|| under_rule(target)).flatten() {
            return route;
        }
        let impersonates = request.headers().keys().any(|name| name.as_str().starts_with("impersonate-"));
        if impersonates || request.method() != Method::GET {
            return Self::Forward;
        }
        let route = match &*target.path.resource {
            "pods" if target.path.name.is_empty() || target.is_watch => pods(request, target, context),
            "pods" => pod(request, target),
            _ if !target.path.is_regular => None,
            "nodes" => objects(request, target, ObjectKind::Node, context.node),
            "namespaces" => objects(request, target, ObjectKind::Namespace, context.node),
            _ if target.is_long => None,
            _ => match &*target.path.text.split('/').collect::<Vec<_>>() {
                ["pods"] => Some(Self::KubeletPods),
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

/// The route of an agent under an access rule. `None` if the request is certainly not for pods.
fn under_rule(target: &RequestTarget) -> Option<Route> {
    let path = &target.path;
    let problem = if !path.is_regular {
        "pods-api cannot tell whether this path names pods; use its usual form, without repeated slashes"
            .to_owned()
    } else if path.may_reach_pods_of_kubelet() {
        "the kubelet would not apply it; ask pods-api for /pods".to_owned()
    } else if path.resource != "pods" && path.text != "pods" {
        return None;
    } else if let Some(name) = target.unknown_selector() {
        format!("pods-api does not know the parameter {name:?}; remove the parameter or the rule")
    } else {
        return Some(Route::ByRule);
    };
    Some(Route::Refuse(KubernetesStatus::forbidden(format!(
        "an access rule limits what this pod sees, and {problem}"
    ))))
}

/// Parses a request for pods with the parser of the code that answers, so that the access review is about the same pods.
/// `None` if this server cannot answer it.
fn parse(request: &Request<()>, target: &RequestTarget) -> Option<ApiRequest> {
    Form::of_request(request.headers(), Encoding::AsPreferred).ok()?;
    target.for_cache(request).ok().filter(|_| target.path.is_regular && !target.has_unusual_parameter())
}

fn pod(request: &Request<()>, target: &RequestTarget) -> Option<Route> {
    let ApiRequest::Pod(key) = parse(request, target)? else { return None };
    let attributes = Attributes {
        verb: "get",
        resource: "pods",
        subresource: if target.path.subresource.is_empty() { "" } else { "status" },
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        ..Attributes::default()
    };
    Some(Route::Pods(attributes, PodScope::Unlimited))
}

fn pods(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Option<Route> {
    let fields = target.fields();
    let scope = match (fields.required_node(), fields.required_name()) {
        (Some(node), _) => (node == context.node.as_str()).then_some(PodScope::Node)?,
        // The watch after a get of the same pod must have the same source.
        _ if context.view == AgentView::Cluster && !(target.is_watch && target.selected_pod().is_some()) => {
            return None;
        }
        // An empty answer would say that the pod does not exist.
        (None, Some(name)) => (context.has_pod)(&target.path.namespace, name).then_some(PodScope::Name)?,
        (None, None) => PodScope::View,
    };
    Some(match parse(request, target) {
        Some(ApiRequest::Pods(options)) => Route::Pods(attributes(target, "pods", &options), scope),
        _ => Route::ForwardForNode(scope),
    })
}

/// `None` for all that the cached objects cannot answer, such as tables and pages.
fn objects(
    request: &Request<()>,
    target: &RequestTarget,
    kind: ObjectKind,
    node: &NodeName,
) -> Option<Route> {
    let name = Some(&*target.path.name).filter(|name| !name.is_empty());
    let form = Form::of_request(request.headers(), Encoding::JsonIfAccepted).ok()?;
    let mut options = ListOptions::parse(request.uri(), None, name, target.path.has_old_watch_path).ok()?;
    options.mark_initial_events(request.uri());
    let fields = options.selector.fields();
    let wanted = fields.required_name();
    let is_supported = matches!(form, Form::Pod | Form::Metadata)
        && target.path.namespace.is_empty()
        && !target.path.text.contains("//")
        && target.path.subresource.is_empty()
        && !target.has_own_version
        && !target.has_unusual_parameter()
        && options.exact.is_none()
        && fields.compared_paths().count() == usize::from(wanted.is_some())
        && (kind == ObjectKind::Namespace || wanted == Some(node.as_str()));
    let (query, mut access) = match (name, options.watch) {
        (Some(name), _) if !target.is_watch => {
            let (resource, name) = (kind.resource(), name.to_owned());
            (ObjectQuery::Get, Attributes { verb: "get", resource, name, ..Attributes::default() })
        }
        (_, watch) => (
            watch.map_or(ObjectQuery::List, ObjectQuery::Watch),
            attributes(target, kind.resource(), &options),
        ),
    };
    // For RBAC, a namespace that the path names is in itself.
    if kind == ObjectKind::Namespace {
        access.namespace.clone_from(&target.path.name);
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
    is_supported.then(|| Route::Objects(access, Box::new(objects)))
}

/// The attributes of a list or a watch.
fn attributes(target: &RequestTarget, resource: &'static str, options: &ListOptions) -> Attributes {
    // The API server does not read the selectors of the old paths for its authorizers, nor a name in them.
    let has_selectors = !target.path.has_old_watch_path;
    let selected_name = options.selector.fields().required_name().filter(|_| has_selectors);
    let [label_selector, field_selector] = ["labelSelector", "fieldSelector"]
        .map(|it| if has_selectors { target.parameters.text(it) } else { "" }.to_owned());
    Attributes {
        verb: if options.watch.is_some() { "watch" } else { "list" },
        resource,
        subresource: "",
        namespace: options.selector.namespace().map(ToString::to_string).unwrap_or_default(),
        name: selected_name.unwrap_or(&target.path.name).to_owned(),
        label_selector,
        field_selector,
    }
}

#[cfg(test)]
mod tests;
