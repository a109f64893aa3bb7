//! Parses requests of the Kubernetes API, and refuses those that this server does not answer.

use http::{Method, Uri};
use pods_api_core::objects::ObjectKind;

use super::lookup_query::LookupQuery;
use super::objects::RuledObjectRequest;
use super::options::ListOptions;
use super::status::KubernetesStatus;
use super::timeline::PodKey;

/// What a client asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiRequest {
    /// A document about this server.
    Document(Document),
    /// A list or a watch of pods, in one namespace or in all.
    Pods(Box<ListOptions>),
    /// One pod.
    Pod(PodKey),
    /// The list of the kubelet's read-only port.
    KubeletPods,
    /// The pod of a process, an address or another key.
    Lookup(LookupQuery),
    /// A get, a list or a watch of namespaces or Nodes.
    Objects(Box<RuledObjectRequest>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Document {
    CoreVersions,
    CoreResources,
    Groups,
    Version,
    /// Whether the process works.
    Health,
    /// Whether the server answers requests for pods.
    Readiness,
}

/// Resources of the core group. If this server cannot serve a request for one, it answers as if that were
/// forbidden, which agents expect of some resources. If the answer were that it does not exist, agents would
/// conclude that an object was deleted.
const CORE_RESOURCES: [&str; 16] = [
    "bindings",
    "componentstatuses",
    "configmaps",
    "endpoints",
    "events",
    "limitranges",
    "namespaces",
    "nodes",
    "persistentvolumeclaims",
    "persistentvolumes",
    "podtemplates",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "serviceaccounts",
    "services",
];

/// API groups that are a part of Kubernetes, without the suffix `.k8s.io`.
const BUILT_IN_GROUPS: [&str; 18] = [
    "admissionregistration",
    "apiextensions",
    "apiregistration",
    "apps",
    "authentication",
    "authorization",
    "autoscaling",
    "batch",
    "certificates",
    "coordination",
    "discovery",
    "events",
    "networking",
    "node",
    "policy",
    "rbac.authorization",
    "resource",
    "scheduling",
];

impl ApiRequest {
    /// Parses the method and the target of a request. No request that this server answers has a body.
    ///
    /// # Errors
    /// The answer to a request that this server does not serve.
    pub(crate) fn parse(method: &Method, uri: &Uri) -> Result<Self, KubernetesStatus> {
        let path = uri.path().strip_prefix('/').unwrap_or_default();
        Self::of_path(method, path.strip_suffix('/').unwrap_or(path), uri)
    }

    /// As [`ApiRequest::parse`], for a path without its outer slashes. Only the query of `uri` counts.
    pub fn of_path(method: &Method, path: &str, uri: &Uri) -> Result<Self, KubernetesStatus> {
        let segments: Vec<_> = path.split('/').collect();
        let is_read = *method == Method::GET;
        match Document::at(&segments) {
            Some(document) if is_read => Ok(Self::Document(document)),
            Some(_) => Err(KubernetesStatus::method_not_allowed()),
            None if is_read => Self::of_resource(&segments, uri),
            None => Err(refuse_write(&segments)),
        }
    }

    /// Parses a GET of anything but a document.
    fn of_resource(segments: &[&str], uri: &Uri) -> Result<Self, KubernetesStatus> {
        let of_pods = |namespace: Option<&str>, name: Option<&str>, is_watch: bool| {
            // Generated clients ask for all namespaces with an empty one.
            let options = ListOptions::parse(uri, namespace.filter(|it| !it.is_empty()), name, is_watch)?;
            Ok(Self::Pods(Box::new(options)))
        };
        match segments {
            ["pods"] => Ok(Self::KubeletPods),
            ["lookup"] => LookupQuery::parse(uri).map(Self::Lookup),
            ["api", "v1", "pods"] => of_pods(None, None, false),
            ["api", "v1", "namespaces", namespace, "pods"] => of_pods(Some(namespace), None, false),
            // The subresource `status` is the whole pod.
            ["api", "v1", "namespaces", namespace, "pods", name]
            | ["api", "v1", "namespaces", namespace, "pods", name, "status"] => {
                Ok(Self::Pod(PodKey { namespace: (*namespace).into(), name: (*name).into() }))
            }
            // The old paths of watches.
            ["api", "v1", "watch", "pods"] => of_pods(None, None, true),
            ["api", "v1", "watch", "namespaces", namespace, "pods"] => of_pods(Some(namespace), None, true),
            ["api", "v1", "watch", "namespaces", namespace, "pods", name] => {
                of_pods(Some(namespace), Some(name), true)
            }
            ["api", "v1", "watch", path @ ..] => Self::of_objects(path, uri, true, segments),
            ["api", "v1", path @ ..] => Self::of_objects(path, uri, false, segments),
            _ => Err(refuse(segments)),
        }
    }

    /// Parses a GET of namespaces or Nodes, and refuses all others. `path` is the end of `segments` that
    /// begins with the resource.
    fn of_objects(
        path: &[&str],
        uri: &Uri,
        is_watch: bool,
        segments: &[&str],
    ) -> Result<Self, KubernetesStatus> {
        let (resource, name) = match *path {
            [resource] => (resource, None),
            [resource, name] if !name.is_empty() => (resource, Some(name)),
            // The subresource `status` is the whole object.
            [resource, name, "status"] if !name.is_empty() && !is_watch => (resource, Some(name)),
            _ => return Err(refuse(segments)),
        };
        let kind = ObjectKind::ALL.into_iter().find(|kind| kind.resource() == resource);
        let request = RuledObjectRequest::parse(kind.ok_or_else(|| refuse(segments))?, uri, name, is_watch)?;
        Ok(Self::Objects(Box::new(request)))
    }
}

impl Document {
    /// The document with this path. `None` if there is none.
    fn at(segments: &[&str]) -> Option<Self> {
        match segments {
            ["api"] => Some(Self::CoreVersions),
            ["api", "v1"] => Some(Self::CoreResources),
            ["apis"] => Some(Self::Groups),
            ["version"] => Some(Self::Version),
            ["healthz" | "livez"] | ["healthz" | "livez" | "readyz", "ping"] => Some(Self::Health),
            ["readyz"] => Some(Self::Readiness),
            _ => None,
        }
    }
}

/// The answer for another method than GET.
fn refuse_write(segments: &[&str]) -> KubernetesStatus {
    match segments {
        ["pods" | "lookup"] | ["api", "v1", "pods", ..] | ["api", "v1", "namespaces", _, "pods", ..] => {
            KubernetesStatus::method_not_allowed()
        }
        _ => refuse(segments),
    }
}

/// The answer for a resource that this server does not have: 403 if it is a part of Kubernetes, or else 404.
fn refuse(segments: &[&str]) -> KubernetesStatus {
    let forbidden = |resource: &str| {
        KubernetesStatus::forbidden(format!(
            "{resource} is forbidden: this server only reads the pods of its node, its Node and the namespaces; \
             send other requests to the API server"
        ))
    };
    match segments {
        // A part of a pod, such as its log.
        ["api", "v1", "namespaces", _, "pods", _, part, ..] => forbidden(&format!("pods/{part}")),
        ["api", "v1", "watch", "namespaces", _, resource, ..]
        | ["api", "v1", "namespaces", _, resource, ..]
        | ["api", "v1", "watch", resource, ..]
        | ["api", "v1", resource, ..]
            if CORE_RESOURCES.contains(resource) =>
        {
            forbidden(resource)
        }
        ["apis", group, _, "namespaces", _, resource, ..] | ["apis", group, _, resource, ..]
            if is_built_in(group) =>
        {
            forbidden(&format!("{resource}.{group}"))
        }
        _ => KubernetesStatus::not_found("the server could not find the requested resource"),
    }
}

fn is_built_in(group: &str) -> bool {
    BUILT_IN_GROUPS.contains(&group.strip_suffix(".k8s.io").unwrap_or(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &Method, target: &str) -> Result<ApiRequest, u16> {
        ApiRequest::parse(method, &target.parse().unwrap()).map_err(|status| status.code)
    }

    #[test]
    fn paths_of_pods_are_parsed() {
        let pods = |target: &str| match parse(&Method::GET, target) {
            Ok(ApiRequest::Pods(options)) => *options,
            other => panic!("{target}: {other:?}"),
        };
        assert_eq!(pods("/api/v1/pods?limit=500"), ListOptions::default());
        assert_eq!(pods("/api/v1/namespaces//pods"), ListOptions::default());
        let namespace = pods("/api/v1/namespaces/shop/pods?watch=1");
        assert_eq!(namespace.selector.namespace(), Some(&"shop".into()));
        assert_eq!(pods("/api/v1/watch/namespaces/shop/pods"), namespace);
        assert_eq!(
            pods("/api/v1/watch/namespaces/shop/pods/web"),
            pods("/api/v1/namespaces/shop/pods?watch=true&fieldSelector=metadata.name%3Dweb")
        );
        assert_eq!(
            parse(&Method::GET, "/api/v1/namespaces/shop/pods/web?timeout=32s"),
            Ok(ApiRequest::Pod(PodKey { namespace: "shop".into(), name: "web".into() }))
        );
        assert_eq!(parse(&Method::GET, "/pods/"), Ok(ApiRequest::KubeletPods));
        assert_eq!(parse(&Method::GET, "/api/"), Ok(ApiRequest::Document(Document::CoreVersions)));
    }

    #[test]
    fn paths_of_namespaces_and_nodes_are_parsed() {
        use super::super::counters::RequestKind::{Get, List, Watch};

        for (target, expected) in [
            ("/api/v1/namespaces?limit=500&fieldSelector=status.phase%3DActive", List),
            ("/api/v1/nodes?watch=1&fieldSelector=spec.unschedulable%3Dfalse", Watch),
            ("/api/v1/namespaces/pods", Get),
            ("/api/v1/namespaces/watch/status", Get),
            ("/api/v1/nodes/n1?watch=1", Get),
            ("/api/v1/watch/namespaces", Watch),
            ("/api/v1/watch/nodes/n1", Watch),
        ] {
            let Ok(ApiRequest::Objects(request)) = parse(&Method::GET, target) else { panic!("{target}") };
            assert_eq!(request.kind(), expected, "{target}");
        }
    }

    #[test]
    fn other_requests_are_refused_with_the_code_that_clients_expect() {
        for (method, target, code) in [
            // For other resources, this server answers as if the client lacked the permission.
            (Method::GET, "/api/v1/services", 403),
            (Method::GET, "/api/v1/nodes/n1/proxy/pods", 403),
            (Method::GET, "/api/v1/namespaces/shop/secrets", 403),
            (Method::GET, "/api/v1/watch/namespaces/shop/secrets", 403),
            (Method::PATCH, "/api/v1/nodes/n1", 403),
            (Method::DELETE, "/api/v1/namespaces/shop", 403),
            (Method::GET, "/api/v1/namespaces/shop/events?fieldSelector=involvedObject.name%3Dweb", 403),
            (Method::GET, "/api/v1/namespaces/shop/pods/web/log", 403),
            (Method::GET, "/apis/apps/v1/replicasets", 403),
            (Method::GET, "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices", 403),
            (Method::POST, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", 403),
            (Method::POST, "/api/v1/namespaces/shop/events", 403),
            // The path does not exist.
            (Method::GET, "/", 404),
            (Method::GET, "/apis/apps/v1", 404),
            (Method::GET, "/apis/cilium.io/v2/ciliumnodes", 404),
            (Method::GET, "/api/v1/pod", 404),
            (Method::GET, "/openapi/v2", 404),
            (Method::GET, "/stats/summary", 404),
            // The API is read-only.
            (Method::POST, "/api/v1/namespaces/shop/pods", 405),
            (Method::DELETE, "/api/v1/namespaces/shop/pods/web", 405),
            (Method::POST, "/api/v1/namespaces/shop/pods/web/eviction", 405),
            (Method::PATCH, "/api/v1/namespaces/shop/pods/web/status", 405),
            (Method::POST, "/version", 405),
            (Method::POST, "/lookup?pid=1", 405),
            (Method::GET, "/api/v1/pods?fieldSelector=spec.nope%3D1", 400),
        ] {
            assert_eq!(parse(&method, target), Err(code), "{method} {target}");
        }
    }
}
