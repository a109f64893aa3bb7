//! Reads the URL of a request as the API server does. No I/O.

use std::time::Duration;

use http::{Method, Request, Uri, header};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::api::kubernetes::options::Parameters;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::upgrade;
use crate::pod::{NodeName, Revision};

/// Revisions of this server begin at the time in microseconds. Those of etcd count writes, and stay far below this.
const MIN_OWN_VERSION: Revision = Revision(1_000_000_000_000_000);

/// The API server ends a watch without `timeoutSeconds` within this time.
const DEFAULT_WATCH_SECONDS: u32 = 3600;

/// What a request is about. Parts that the path lacks are empty.
pub(super) struct RequestTarget {
    /// Decoded, without empty segments and the first slash.
    pub(super) path: String,
    /// With the group, as in `replicasets.apps`.
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    /// All that follows the name.
    pub(super) subresource: String,
    pub(super) parameters: Parameters,
    pub(super) version: VersionOrigin,
    pub(super) is_watch: bool,
    /// Whether the path has the segment `watch`.
    pub(super) has_old_watch_path: bool,
    /// Whether the response may never end.
    pub(super) is_long: bool,
    /// The API server refuses such a watch, although the client also accepts JSON.
    prefers_yaml: bool,
}

/// Whose resource version a read has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionOrigin {
    /// It has none, or `0`.
    Nobody,
    ThisServer,
    ApiServer,
}

impl RequestTarget {
    /// `newest` is the newest revision of this server.
    ///
    /// # Errors
    /// Nobody can answer the request.
    pub(super) fn parse(request: &Request<()>, newest: Revision) -> Result<Self, KubernetesStatus> {
        // No other spelling of a path may get past an access rule.
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if !path.starts_with('/') || segments.iter().any(|segment| matches!(*segment, "." | "..")) {
            return Err(KubernetesStatus::bad_request(
                "the path must begin with / and have no . or .. in it",
            ));
        }
        if request.method() == Method::CONNECT {
            return Err(KubernetesStatus::bad_request(
                "this server is no HTTP proxy; add its address to NO_PROXY",
            ));
        }
        let (group, rest) = match &*segments {
            ["api", "v1", rest @ ..] => ("", rest),
            ["apis", group, _, rest @ ..] => (*group, rest),
            _ => ("", &[][..]),
        };
        let has_old_watch_path = rest.first() == Some(&"watch");
        let (namespace, rest) = match &rest[usize::from(has_old_watch_path)..] {
            ["namespaces", namespace, rest @ ..] if !matches!(rest, [] | ["status" | "finalize"]) => {
                (*namespace, rest)
            }
            rest => ("", rest),
        };
        let [resource, name, part] = [0, 1, 2].map(|index| rest.get(index).copied().unwrap_or_default());
        let parameters = Parameters::parse(request.uri())?;
        let is_read = request.method() == Method::GET && !resource.is_empty() && part != "proxy";
        let is_watch =
            is_read && (has_old_watch_path || (name.is_empty() && parameters.flag("watch") == Some(true)));
        // Other groups can have servers of their own, whose versions can be times, too.
        let is_in_etcd = !group.contains('.') || group.ends_with(".k8s.io");
        Ok(Self {
            path: segments.join("/"),
            resource: if group.is_empty() || resource.is_empty() {
                resource.to_owned()
            } else {
                format!("{resource}.{group}")
            },
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: rest.get(2..).unwrap_or_default().join("/"),
            version: match parameters.version() {
                Ok(None) => VersionOrigin::Nobody,
                Ok(Some(version))
                    if is_read && is_in_etcd && (MIN_OWN_VERSION..=newest).contains(&version) =>
                {
                    VersionOrigin::ThisServer
                }
                _ => VersionOrigin::ApiServer,
            },
            is_watch,
            has_old_watch_path,
            is_long: is_watch
                || part == "proxy"
                || parameters.flag("follow") == Some(true)
                || upgrade::protocol(request.headers()).is_some(),
            parameters,
            prefers_yaml: request
                .headers()
                .get(header::ACCEPT)
                .is_some_and(|it| it.as_bytes().starts_with(b"application/yaml")),
        })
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

    pub(super) fn watches_all_pods(&self) -> bool {
        self.is_watch
            && self.resource == "pods"
            && self.namespace.is_empty()
            && self.parameters.text("fieldSelector").is_empty()
    }

    /// Whether the API server reads a parameter in another way than this server does for callers without the label.
    pub(super) fn has_unusual_parameter(&self) -> bool {
        let (text, has) = (|name| self.parameters.text(name), |name| self.parameters.flag(name).is_some());
        // Without the parameter `watch`, it checks a request on an old path as a list.
        let is_checked_as_list = self.has_old_watch_path && self.parameters.flag("watch") != Some(true);
        ["limit", "timeoutSeconds"].into_iter().any(|name| has(name) && text(name).parse::<i64>().is_err())
            || (self.is_watch && self.prefers_yaml)
            || !text("continue").is_empty()
            || text("labelSelector").contains(['<', '>'])
            || text("fieldSelector").contains("status.podIPs")
            || (is_checked_as_list && has("sendInitialEvents"))
            || (!self.is_watch && !self.name.is_empty() && has("includeObject"))
    }

    /// The time within which the API server ends the watch.
    pub(super) fn watch_duration(&self) -> Duration {
        let seconds = self.parameters.text("timeoutSeconds").parse().ok().filter(|seconds| *seconds > 0);
        Duration::from_secs(seconds.unwrap_or(DEFAULT_WATCH_SECONDS).into())
    }

    /// Whether the request needs the history of this server, so that the API server cannot answer it.
    pub(super) fn needs_own_history(&self) -> bool {
        let resumes = self.is_watch && self.parameters.flag("sendInitialEvents") != Some(true);
        self.version == VersionOrigin::ThisServer
            && (resumes || self.parameters.text("resourceVersionMatch") == "Exact")
    }

    /// Returns the URL for the API server. It asks for the newest state instead of a version of this server, and selects
    /// only the pods of `node`. `None` if that URL is too long.
    pub(super) fn forwarded_url(&self, url: &Uri, node: Option<&NodeName>) -> Option<Uri> {
        let is_own_version = self.version == VersionOrigin::ThisServer;
        if !is_own_version && node.is_none() {
            return Some(url.clone());
        }
        // With a version, the API server rejects the request for a next page. Any version causes that error.
        let placeholder =
            (is_own_version && !self.parameters.text("continue").is_empty()).then_some("resourceVersion=1");
        let is_replaced = |pair: &&str| match &*percent_decode_str(pair.split('=').next().unwrap_or_default())
            .decode_utf8_lossy()
        {
            "resourceVersion" => is_own_version,
            "resourceVersionMatch" => {
                is_own_version
                    && !self.is_watch
                    && placeholder.is_none()
                    && self.parameters.text("resourceVersionMatch") == "NotOlderThan"
            }
            "fieldSelector" => node.is_some(),
            name => name.is_empty(),
        };
        let selector = node.map(|node| {
            let terms = match self.parameters.text("fieldSelector") {
                "" => format!("spec.nodeName={node}"),
                others => format!("spec.nodeName={node},{others}"),
            };
            format!("fieldSelector={}", utf8_percent_encode(&terms, NON_ALPHANUMERIC))
        });
        let kept = url.query().unwrap_or_default().split('&').filter(|pair| !is_replaced(pair));
        format!(
            "{}?{}",
            url.path(),
            kept.chain(placeholder).chain(selector.as_deref()).collect::<Vec<_>>().join("&")
        )
        .parse()
        .ok()
    }
}
