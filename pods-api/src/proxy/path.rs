//! Splits the path of a request by the rules of the API server. No I/O.
//!
//! Routing, authorization and the answer from the cache all use this one result. So no spelling of a path can mean one
//! thing to an access rule, and another to the API server.

use percent_encoding::percent_decode_str;

use crate::api::kubernetes::status::KubernetesStatus;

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
    /// Whether the path has a form that clients send. In another one, such as with repeated slashes, the API server's
    /// router or a proxy before it may read something else than these parts.
    pub(super) is_regular: bool,
}

impl ApiPath {
    /// # Errors
    /// The path could lead out of the API server's base path.
    pub(super) fn parse(encoded: &str) -> Result<Self, KubernetesStatus> {
        let decoded = percent_decode_str(encoded).decode_utf8_lossy();
        let text = decoded.trim_matches('/');
        let segments: Vec<_> = text.split('/').collect();
        if !decoded.starts_with('/') || segments.iter().any(|segment| matches!(*segment, "." | "..")) {
            return Err(KubernetesStatus::bad_request(
                "the path must begin with / and have no . or .. in it",
            ));
        }
        let (group, rest) = match &*segments {
            ["api", _, rest @ ..] => ("", rest),
            ["apis", group, _, rest @ ..] => (*group, rest),
            _ => ("", &[][..]),
        };
        let has_old_watch_path = rest.first() == Some(&"watch");
        let (namespace, rest) = match &rest[usize::from(has_old_watch_path)..] {
            ["namespaces", namespace, rest @ ..] if !matches!(rest, [] | ["status" | "finalize", ..]) => {
                (Some(*namespace), rest)
            }
            rest => (None, rest),
        };
        let [resource, name, part] = [0, 1, 2].map(|index| rest.get(index).copied().unwrap_or_default());

        // What follows `proxy` is for another server. An empty namespace before a collection means all namespaces.
        let own = &segments[..segments.len() - if part == "proxy" { rest.len() - 3 } else { 0 }];
        let odd_segments = own.iter().filter(|it| it.is_empty() || it.contains('%')).count();
        let is_regular = odd_segments
            == usize::from(text.is_empty() || (namespace == Some("") && rest.len() == 1))
            && !decoded.starts_with("//")
            && (!decoded.ends_with("//") || part == "proxy")
            && !matches!(*segments, ["api", version, _, ..] if version != "v1" || resource == "proxy");
        Ok(Self {
            text: text.to_owned(),
            resource: if group.is_empty() || resource.is_empty() {
                resource.to_owned()
            } else {
                format!("{resource}.{group}")
            },
            namespace: namespace.unwrap_or_default().to_owned(),
            name: name.to_owned(),
            subresource: rest.get(2..).unwrap_or_default().join("/"),
            has_old_watch_path,
            is_regular,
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

    /// Whether the resource is stored in etcd. Other groups can have servers of their own, whose versions can be times.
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
