//! Finds out what a request of an agent is about, and which permission it needs. No I/O.

use http::{Method, Request};
use pods_api_core::objects::ObjectKind;
use pods_api_core::pod::NodeName;

use super::accounts::AgentView;
use super::attributes::Attributes;
use super::target::RequestTarget;
use pods_api_kubernetes::form::{Encoding, Form};
use pods_api_kubernetes::objects::{ObjectQuery, ObjectRequest};
use pods_api_kubernetes::options::ListOptions;
use pods_api_kubernetes::request::ApiRequest;
use pods_api_kubernetes::status::KubernetesStatus;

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
            Self::ByRule => Some(Attributes::TOKEN),
            _ => None,
        }
    }

    /// Finds out what a request is about. Whatever this server does not recognize is forwarded.
    pub(super) fn of(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Self {
        // If an access rule of pods-api limits what the agent sees, no request for pods may be forwarded.
        if context.has_rule
            && let Some(route) = under_rule(target)
        {
            return route;
        }

        // Only the API server can write, or answer in the name of another user.
        let impersonates = request.headers().keys().any(|name| name.as_str().starts_with("impersonate-"));
        if impersonates || request.method() != Method::GET {
            return Self::Forward;
        }

        // `None` means that the cache cannot answer the request.
        let route = match &*target.path.resource {
            "pods" if target.path.name.is_empty() || target.is_watch => pods(request, target, context),
            "pods" => pod(request, target),
            // The path has an unusual form, such as repeated slashes. `pods` and `pod` check that themselves.
            _ if !target.path.is_regular => None,
            "nodes" => objects(request, target, ObjectKind::Node, context.node),
            "namespaces" => objects(request, target, ObjectKind::Namespace, context.node),
            // The response may never end, as that of another watch or of an upgraded connection.
            _ if target.is_long => None,
            _ => fixed_path(&target.path.text, context.view),
        };
        route.unwrap_or(Self::Forward)
    }
}

/// The route of `/pods`, of discovery, or of a health check with the view `node`. `None` for other paths.
fn fixed_path(path: &str, view: AgentView) -> Option<Route> {
    let segments: Vec<_> = path.split('/').collect();
    match &*segments {
        ["pods"] => Some(Route::KubeletPods),
        ["version" | "api" | "apis"] | ["api" | "apis", _] | ["apis", _, _] => Some(Route::Discovery),
        ["healthz" | "livez" | "readyz"] | ["healthz" | "livez" | "readyz", "ping"] => {
            (view == AgentView::Node).then_some(Route::Health)
        }
        _ => None,
    }
}

/// Returns the route for an agent whose access rule limits the pods that it sees. Only pods-api applies that
/// rule, so a request for pods is answered here, and one that could get past the rule is refused.
///
/// Returns `None` if the request is certainly not for pods. It is then routed like that of any agent.
fn under_rule(target: &RequestTarget) -> Option<Route> {
    let refusal = |problem: &str| {
        let message = format!("an access rule limits what this pod sees, and {problem}");
        Route::Refuse(KubernetesStatus::forbidden(message))
    };
    let path = &target.path;
    if !path.is_regular {
        return Some(refusal(
            "pods-api cannot tell whether this path names pods; use its usual form, without repeated slashes",
        ));
    }
    if path.may_reach_pods_of_kubelet() {
        return Some(refusal("the kubelet would not apply it; ask pods-api for /pods"));
    }

    // Besides the resource, there are the paths `/pods`, as at the kubelet, and `/lookup`.
    let is_for_pods = path.resource == "pods" || path.text == "pods" || path.text == "lookup";
    if !is_for_pods {
        return None;
    }
    if let Some(name) = target.unknown_selector() {
        let problem =
            format!("pods-api does not know the parameter {name:?}; remove the parameter or the rule");
        return Some(refusal(&problem));
    }
    Some(Route::ByRule)
}

/// Parses a request for pods with the parser of the code that answers, so that the access review is about the
/// same pods. `None` if this server cannot answer it.
fn parse(request: &Request<()>, target: &RequestTarget) -> Option<ApiRequest> {
    Form::of_request(request.headers(), Encoding::AsPreferred).ok()?;
    let parsed = target.for_cache(request).ok()?;
    let is_usual = target.path.is_regular && !target.has_unusual_parameter();
    is_usual.then_some(parsed)
}

/// The route of a get of one pod. `None` if the cache cannot answer it.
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

/// The route of a list or a watch of pods. `None` unless it is limited to pods of this node.
fn pods(request: &Request<()>, target: &RequestTarget, context: RouteContext<'_>) -> Option<Route> {
    let scope = pod_scope(target, context)?;
    match parse(request, target) {
        Some(ApiRequest::Pods(options)) => Some(Route::Pods(attributes(target, "pods", &options), scope)),
        _ => Some(Route::ForwardForNode(scope)),
    }
}

/// Returns what limits a list or a watch of pods to those of this node: its field selector, or the agent's
/// view. `None` if it can be about pods of other nodes, so that the API server must answer it as it is.
fn pod_scope(target: &RequestTarget, context: RouteContext<'_>) -> Option<PodScope> {
    let fields = target.fields();
    // The request selects a node by `spec.nodeName`, which can be another one.
    if let Some(node) = fields.required_node() {
        return (node == context.node.as_str()).then_some(PodScope::Node);
    }

    // With the view `cluster`, the agent expects the pods of all nodes. The exception is a watch of one pod:
    // it may continue a get from the cache, whose resource version only the cache knows.
    if context.view == AgentView::Cluster {
        let watches_one_pod = target.is_watch && target.selected_pod().is_some();
        if !watches_one_pod {
            return None;
        }
    }

    match fields.required_name() {
        Some(name) if (context.has_pod)(&target.path.namespace, name) => Some(PodScope::Name),
        // The pod may be on another node. An empty answer from the cache would say that it does not exist.
        Some(_) => None,
        // Only the view `node` gets here, in which a request for all pods means those of this node.
        None => Some(PodScope::View),
    }
}

/// Returns the route of a read of Nodes or namespaces, with the RBAC permission that it needs. `None` if the
/// cache cannot answer it, such as a read of another Node, a table or a further page.
fn objects(
    request: &Request<()>,
    target: &RequestTarget,
    kind: ObjectKind,
    node: &NodeName,
) -> Option<Route> {
    let path = &target.path;
    let name_in_path = Some(&*path.name).filter(|name| !name.is_empty());
    let form = Form::of_request(request.headers(), Encoding::JsonIfAccepted).ok()?;
    let mut options = ListOptions::parse(request.uri(), None, name_in_path, path.has_old_watch_path).ok()?;
    options.mark_initial_events(request.uri());
    let fields = options.selector.fields();
    let selected_name = fields.required_name();

    // The cache has all namespaces, but only the own Node.
    let is_cached = kind == ObjectKind::Namespace || selected_name == Some(node.as_str());
    // It answers in JSON, with whole objects or their metadata. `Form::Pod` means whole objects of any kind.
    let has_cached_form = matches!(form, Form::Pod | Form::Metadata);
    let has_plain_path =
        path.namespace.is_empty() && !path.text.contains("//") && path.subresource.is_empty();
    // The cached objects have only their newest state, and the resource versions of the API server. So they
    // cannot serve an exact version, or one that pods-api has given to its pods (`has_own_version`).
    let has_plain_parameters =
        !target.has_own_version && !target.has_unusual_parameter() && options.exact.is_none();
    // The field selector is empty, or has one term, which selects a name.
    let compares_only_name = fields.compared_paths().count() == usize::from(selected_name.is_some());
    if !(is_cached && has_cached_form && has_plain_path && has_plain_parameters && compares_only_name) {
        return None;
    }

    // `access` is what RBAC must allow: a get of one object, or else a list or a watch.
    let resource = kind.resource();
    let (query, mut access) = match name_in_path {
        Some(name) if !target.is_watch => {
            let access = Attributes { verb: "get", resource, name: name.to_owned(), ..Attributes::default() };
            (ObjectQuery::Get, access)
        }
        _ => {
            let query = options.watch.map_or(ObjectQuery::List, ObjectQuery::Watch);
            (query, attributes(target, resource, &options))
        }
    };
    // The API server authorizes a request for `/namespaces/NAME` as one within the namespace NAME.
    if kind == ObjectKind::Namespace {
        access.namespace.clone_from(&path.name);
    }

    let objects = ObjectRequest {
        name: selected_name.map(str::to_owned),
        labels: options.selector.clone(),
        not_older_than: target.parameters.version().ok()?.unwrap_or_default(),
        is_only_metadata: form == Form::Metadata,
        ..ObjectRequest::new(kind, query)
    };
    Some(Route::Objects(access, Box::new(objects)))
}

/// Returns the RBAC attributes of a list or a watch, as the API server gives them to its authorizers.
fn attributes(target: &RequestTarget, resource: &'static str, options: &ListOptions) -> Attributes {
    let mut attributes = Attributes {
        verb: if options.watch.is_some() { "watch" } else { "list" },
        resource,
        namespace: options.selector.namespace().map(ToString::to_string).unwrap_or_default(),
        name: target.path.name.clone(),
        ..Attributes::default()
    };
    // For a deprecated path such as `/api/v1/watch/pods`, the API server gives its authorizers no selectors,
    // and takes no name from them.
    if target.path.has_old_watch_path {
        return attributes;
    }

    // A selector for `metadata.name` counts as that name, so a role with `resourceNames` can allow it.
    if let Some(name) = options.selector.fields().required_name() {
        attributes.name = name.to_owned();
    }
    attributes.label_selector = target.parameters.text("labelSelector").to_owned();
    attributes.field_selector = target.parameters.text("fieldSelector").to_owned();
    attributes
}

#[cfg(test)]
mod tests;
