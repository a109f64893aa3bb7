//! Splits the path of a request by the rules of the API server. No I/O.
//!
//! Routing, authorization and the answer from the cache all use this one result. So no spelling of a path can
//! mean one thing to an access rule, and another to the API server.

use percent_encoding::percent_decode_str;

use pods_api_kubernetes::status::KubernetesStatus;

/// What a path names. Parts that it lacks are empty.
pub(super) struct ApiPath {
    /// Decoded, and without its outer slashes.
    pub(super) text: String,
    /// With the group, as in `replicasets.apps`.
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    /// All that follows the name.
    pub(super) subresource: String,
    /// Whether the path has the segment `watch`.
    pub(super) has_old_watch_path: bool,
    /// Whether the path has a form that clients send. In another one, such as with repeated slashes, the API
    /// server's router or a proxy before it may read something else than these parts.
    pub(super) is_regular: bool,
}

/// What the segments of a path say about a resource. A path outside of `/api` and `/apis` says nothing.
struct ResourceSegments<'a> {
    /// Empty for the core group.
    group: &'a str,
    has_old_watch_path: bool,
    namespace: Option<&'a str>,
    /// The resource, the name, and the segments of the subresource, as far as the path has them.
    rest: &'a [&'a str],
}

impl ApiPath {
    /// Decodes the path of a URL, and splits it into resource, namespace, name and subresource, as the API
    /// server does.
    ///
    /// # Errors
    /// The path is not absolute or has a segment `.` or `..`, so it could lead out of the API server's base
    /// path.
    pub(super) fn parse(encoded: &str) -> Result<Self, KubernetesStatus> {
        let decoded = percent_decode_str(encoded).decode_utf8_lossy();
        let text = decoded.trim_matches('/');
        let segments: Vec<_> = text.split('/').collect();
        let has_dots = segments.iter().any(|segment| matches!(*segment, "." | ".."));
        if !decoded.starts_with('/') || has_dots {
            return Err(KubernetesStatus::bad_request(
                "the path must begin with / and have no . or .. in it",
            ));
        }

        let parts = ResourceSegments::of(&segments);
        let resource = match (parts.resource(), parts.group) {
            ("", _) => String::new(),
            (resource, "") => resource.to_owned(),
            (resource, group) => format!("{resource}.{group}"),
        };
        Ok(Self {
            text: text.to_owned(),
            resource,
            namespace: parts.namespace.unwrap_or_default().to_owned(),
            name: parts.name().to_owned(),
            subresource: parts.subresource().join("/"),
            has_old_watch_path: parts.has_old_watch_path,
            is_regular: is_regular(&decoded, &segments, &parts),
        })
    }

    /// Whether the API server passes the request on to a kubelet, a pod or a Service.
    pub(super) fn is_proxied(&self) -> bool {
        self.subresource.split('/').next() == Some("proxy")
    }

    /// Whether a kubelet could answer the request with its pods.
    pub(super) fn may_reach_pods_of_kubelet(&self) -> bool {
        let names_pods =
            || self.subresource.to_lowercase().contains("pods") || self.subresource.contains('%');
        self.resource == "nodes" && names_pods()
    }

    /// Whether the resource is stored in etcd. Other groups can have servers of their own, whose versions can
    /// be times.
    pub(super) fn is_in_etcd(&self) -> bool {
        let group = self.resource.split_once('.').map_or("", |(_, group)| group);
        !group.contains('.') || group.ends_with(".k8s.io")
    }

    /// The resource as roles name it, such as `pods/log`.
    pub(super) fn resource_with_part(&self) -> String {
        match self.subresource.split('/').next().unwrap_or_default() {
            "" => self.resource.clone(),
            part => format!("{}/{part}", self.resource),
        }
    }

    /// Whether the API server refuses the request to an account without roles.
    pub(super) fn needs_role(&self) -> bool {
        let is_public =
            ["selfsubject", "clustertrustbundles."].iter().any(|it| self.resource.starts_with(it));
        !self.resource.is_empty() && !is_public
    }
}

impl<'a> ResourceSegments<'a> {
    /// Reads the segments of a path such as `apis/apps/v1/watch/namespaces/default/deployments/web`. The
    /// segment `watch`, which is the deprecated way to ask for a watch, and the namespace are optional.
    fn of(segments: &'a [&'a str]) -> Self {
        let (group, after_version) = match segments {
            ["api", _version, rest @ ..] => ("", rest),
            ["apis", group, _version, rest @ ..] => (*group, rest),
            _ => ("", &[][..]),
        };
        let (has_old_watch_path, after_watch) = match after_version {
            ["watch", rest @ ..] => (true, rest),
            rest => (false, rest),
        };
        let (namespace, rest) = match after_watch {
            // The path is about a namespace itself or one of its subresources, not about an object in it.
            ["namespaces", _] | ["namespaces", _, "status" | "finalize", ..] => (None, after_watch),
            ["namespaces", namespace, rest @ ..] => (Some(*namespace), rest),
            _ => (None, after_watch),
        };
        Self { group, has_old_watch_path, namespace, rest }
    }

    fn resource(&self) -> &'a str {
        self.rest.first().copied().unwrap_or_default()
    }

    fn name(&self) -> &'a str {
        self.rest.get(1).copied().unwrap_or_default()
    }

    fn subresource(&self) -> &'a [&'a str] {
        self.rest.get(2..).unwrap_or_default()
    }
}

/// Whether a path has a form that clients send. The API server, or a proxy before it, may read any other form
/// differently than this server does.
///
/// `segments` are those of `decoded` without its outer slashes, and `parts` is what they name.
fn is_regular(decoded: &str, segments: &[&str], parts: &ResourceSegments<'_>) -> bool {
    // What follows the subresource `proxy` is for another server, so it can have any form.
    let proxied = parts.subresource().strip_prefix(&["proxy"]);
    let own_segments = &segments[..segments.len() - proxied.map_or(0, <[_]>::len)];
    // An empty segment comes from repeated slashes, and a `%` is left if the path was encoded twice.
    let odd_segments = own_segments.iter().filter(|it| it.is_empty() || it.contains('%')).count();

    // Two usual forms have exactly one empty segment: `/`, and a list for all namespaces in the form
    // `/api/v1/namespaces//pods`.
    let is_root = segments == [""];
    let is_for_all_namespaces = parts.namespace == Some("") && parts.rest.len() == 1;
    let expected_odd_segments = usize::from(is_root || is_for_all_namespaces);

    let repeats_outer_slash = decoded.starts_with("//") || (decoded.ends_with("//") && proxied.is_none());
    // The core group has only the version v1. In `/api/v1/proxy/...`, `proxy` is a verb, not a resource.
    let is_unusual_in_core_group = match segments {
        ["api", version, _, ..] => *version != "v1" || parts.resource() == "proxy",
        _ => false,
    };
    odd_segments == expected_odd_segments && !repeats_outer_slash && !is_unusual_in_core_group
}
