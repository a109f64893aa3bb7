//! Reads the URL of a request as the API server does. No I/O.

use std::time::Duration;

use http::{Method, Request, Uri, header};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use pods_api_core::pod::{FieldSelector, NodeName, Revision};

use super::path::ApiPath;
use super::plan::Version;
use pods_api_kubernetes::options::Parameters;
use pods_api_kubernetes::request::ApiRequest;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::timeline::PodKey;
use pods_api_kubernetes::upgrade;

/// Revisions of this server begin at the time in microseconds. Those of etcd count writes, and stay far below
/// this.
const MIN_OWN_VERSION: Revision = Revision(1_000_000_000_000_000);

/// The API server ends a watch without `timeoutSeconds` within this time.
const DEFAULT_WATCH_SECONDS: u32 = 3600;

/// The parameters of a read that the cache follows, or that do not change which objects a client gets.
const KNOWN_PARAMETERS: [&str; 13] = [
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "includeObject",
    "labelSelector",
    "limit",
    "pretty",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeout",
    "timeoutSeconds",
    "watch",
];

/// The same for the parameters of a media type in `Accept`.
const KNOWN_MEDIA_PARAMETERS: [&str; 7] = ["as", "charset", "g", "pretty", "q", "stream", "v"];

/// What a request is about.
pub(super) struct RequestTarget {
    pub(super) path: ApiPath,
    pub(super) parameters: Parameters,
    pub(super) version: Version,
    /// Whether its resource version is from this server.
    pub(super) has_own_version: bool,
    pub(super) is_watch: bool,
    /// Whether this server knows each parameter, and reads it as the API server does.
    pub(super) is_understood: bool,
    /// Whether the response may never end.
    pub(super) is_long: bool,
    /// The API server refuses such a watch, although the client also accepts JSON.
    prefers_yaml: bool,
}

impl RequestTarget {
    /// Reads the URL and the headers of a request. `newest` is the newest resource version that this server
    /// has given to its cached pods.
    ///
    /// # Errors
    /// Neither the cache nor the API server can answer the request.
    pub(super) fn parse(request: &Request<()>, newest: Revision) -> Result<Self, KubernetesStatus> {
        let path = ApiPath::parse(request.uri().path())?;
        if request.method() == Method::CONNECT {
            return Err(KubernetesStatus::bad_request(
                "this server is no HTTP proxy; add its address to NO_PROXY",
            ));
        }
        let parameters = Parameters::parse(request.uri())?;

        let is_read = request.method() == Method::GET && !path.resource.is_empty() && !path.is_proxied();
        // The parameter `watch` counts only for a collection. A deprecated path has `watch` as a segment.
        let has_watch_parameter = || path.name.is_empty() && parameters.flag("watch") == Some(true);
        let is_watch = is_read && (path.has_old_watch_path || has_watch_parameter());
        // These responses may never end: a watch, a proxied request, a followed log, and an exec or the like.
        let is_long = is_watch
            || path.is_proxied()
            || parameters.flag("follow") == Some(true)
            || upgrade::protocol(request.headers()).is_some();

        // The resource versions of this server are far higher than those of etcd, so the number shows whose
        // it is. That does not hold for an aggregated API, whose versions can be times.
        let requested_version = parameters.version();
        let is_in_own_range =
            matches!(requested_version, Ok(Some(version)) if (MIN_OWN_VERSION..=newest).contains(&version));
        let has_own_version = is_read && is_in_own_range && path.is_in_etcd();

        // A watch without initial events needs the changes since its version, and an `Exact` list needs the
        // state at its version. The newest state satisfies any other request.
        let resumes = is_watch && parameters.flag("sendInitialEvents") != Some(true);
        let needs_history = resumes || parameters.text("resourceVersionMatch") == "Exact";
        let version = match (has_own_version, needs_history) {
            // The request has no version, or 0. An invalid version counts as one of the API server.
            _ if matches!(requested_version, Ok(None)) => Version::Any,
            (true, true) => Version::CacheHistory,
            // The API server can answer this, too, because the version is removed from a forwarded URL.
            (true, false) => Version::Any,
            (false, true) => Version::ApiServerHistory,
            (false, false) => Version::ApiServer,
        };

        let is_understood = is_understood(request, &parameters);
        let accept = request.headers().get(header::ACCEPT);
        let prefers_yaml = accept.is_some_and(|accept| accept.as_bytes().starts_with(b"application/yaml"));
        Ok(Self {
            path,
            parameters,
            version,
            has_own_version,
            is_watch,
            is_understood,
            is_long,
            prefers_yaml,
        })
    }

    /// Returns the request in the form that the cache answers.
    pub(super) fn for_cache(&self, request: &Request<()>) -> Result<ApiRequest, KubernetesStatus> {
        ApiRequest::of_path(request.method(), &self.path.text, request.uri())
    }

    /// A parameter that seems to select objects, and that the cache would ignore.
    pub(super) fn unknown_selector(&self) -> Option<&str> {
        let mut unknown = self.parameters.names().filter(|name| !KNOWN_PARAMETERS.contains(name));
        unknown.find(|name| name.ends_with("Selector") && !self.parameters.text(name).is_empty())
    }

    /// The selector of a list or a watch, also if it is the name in an old path.
    pub(super) fn fields(&self) -> FieldSelector {
        match &*self.path.name {
            "" => FieldSelector::parse_known(self.parameters.text("fieldSelector")),
            name => FieldSelector::of_name(name),
        }
    }

    /// The one pod that a list or a watch selects.
    pub(super) fn selected_pod(&self) -> Option<PodKey> {
        let namespace = Some(&*self.path.namespace).filter(|namespace| !namespace.is_empty())?;
        Some(PodKey { namespace: namespace.into(), name: self.fields().required_name()?.into() })
    }

    pub(super) fn watches_all_pods(&self) -> bool {
        self.is_watch
            && self.path.resource == "pods"
            && self.path.namespace.is_empty()
            && self.parameters.text("fieldSelector").is_empty()
    }

    /// Whether the request has a parameter that the API server treats differently than the cache would. An
    /// agent expects the API server's behaviour, so such a request is forwarded, unless an access rule
    /// applies.
    pub(super) fn has_unusual_parameter(&self) -> bool {
        let text = |name| self.parameters.text(name);
        let has = |name| self.parameters.flag(name).is_some();

        let has_invalid_number = ["limit", "timeoutSeconds"]
            .into_iter()
            .any(|name| has(name) && text(name).parse::<i64>().is_err());
        let has_unusual_selector =
            text("labelSelector").contains(['<', '>']) || text("fieldSelector").contains("status.podIPs");
        let asks_for_next_page = !text("continue").is_empty();
        // On a deprecated path such as `/api/v1/watch/pods`, the API server checks the parameters as those of
        // a list, unless the request also has the parameter `watch`.
        let is_checked_as_list = self.path.has_old_watch_path && self.parameters.flag("watch") != Some(true);
        let has_initial_events_in_list = is_checked_as_list && has("sendInitialEvents");
        // The API server refuses such a watch, although the client also accepts JSON.
        let is_watch_in_yaml = self.is_watch && self.prefers_yaml;
        let is_get = !self.is_watch && !self.path.name.is_empty();
        let has_table_option_in_get = is_get && has("includeObject");

        has_invalid_number
            || has_unusual_selector
            || asks_for_next_page
            || has_initial_events_in_list
            || is_watch_in_yaml
            || has_table_option_in_get
    }

    /// The time within which the API server ends the watch.
    pub(super) fn watch_duration(&self) -> Duration {
        let seconds = self.parameters.text("timeoutSeconds").parse().ok().filter(|seconds| *seconds > 0);
        Duration::from_secs(seconds.unwrap_or(DEFAULT_WATCH_SECONDS).into())
    }

    /// Returns the URL for the API server, or `None` if it is too long. It differs from `url` in two ways:
    ///
    /// - A resource version of this server is removed, because the API server does not know it. The request
    ///   then asks for the newest state.
    /// - With `node`, the field selector also selects that node.
    pub(super) fn forwarded_url(&self, url: &Uri, node: Option<&NodeName>) -> Option<Uri> {
        if !self.has_own_version && node.is_none() {
            return Some(url.clone());
        }

        // The API server rejects a request for a next page that also has a resource version. The client
        // should still get that error, so a placeholder stands in for the removed version.
        let needs_placeholder = self.has_own_version && !self.parameters.text("continue").is_empty();
        // A list must not have `resourceVersionMatch` without a version. A watch keeps the parameter, which
        // `sendInitialEvents` requires.
        let drops_version_match = self.has_own_version
            && !self.is_watch
            && !needs_placeholder
            && self.parameters.text("resourceVersionMatch") == "NotOlderThan";

        // Copy the other parameters as they are, without decoding them.
        let mut pairs = Vec::new();
        for pair in url.query().unwrap_or_default().split('&') {
            let encoded_name = pair.split('=').next().unwrap_or_default();
            let is_dropped = match &*percent_decode_str(encoded_name).decode_utf8_lossy() {
                "resourceVersion" => self.has_own_version,
                "resourceVersionMatch" => drops_version_match,
                // It is added again below, with a term for the node.
                "fieldSelector" => node.is_some(),
                name => name.is_empty(),
            };
            if !is_dropped {
                pairs.push(pair);
            }
        }

        if needs_placeholder {
            pairs.push("resourceVersion=1");
        }
        let selector = node.map(|node| self.selector_for_node(node));
        if let Some(selector) = &selector {
            pairs.push(selector);
        }
        format!("{}?{}", url.path(), pairs.join("&")).parse().ok()
    }

    /// Returns the encoded parameter `fieldSelector` of the request, with an added term for the node.
    fn selector_for_node(&self, node: &NodeName) -> String {
        let terms = match self.parameters.text("fieldSelector") {
            "" => format!("spec.nodeName={node}"),
            others => format!("spec.nodeName={node},{others}"),
        };
        format!("fieldSelector={}", utf8_percent_encode(&terms, NON_ALPHANUMERIC))
    }
}

/// Whether this server knows each parameter, in the URL and in `Accept`, and reads it as the API server does.
fn is_understood(request: &Request<()>, parameters: &Parameters) -> bool {
    parameters.names().all(|name| KNOWN_PARAMETERS.contains(&name))
        && parameters.version().is_ok()
        && is_valid_in_go(request.uri().query().unwrap_or_default())
        && knows_media_parameters(request)
}

/// Whether Go reads all parameters of a query. It drops one that has a semicolon or an invalid escape.
fn is_valid_in_go(query: &str) -> bool {
    let begins_with_two_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    !query.contains(';') && query.split('%').skip(1).all(begins_with_two_digits)
}

/// Whether this server knows each parameter of the media types in `Accept`.
fn knows_media_parameters(request: &Request<()>) -> bool {
    let lists = request.headers().get_all(header::ACCEPT).iter().filter_map(|list| list.to_str().ok());
    let media_types = lists.flat_map(|list| list.split(','));
    let mut parameters = media_types.flat_map(|media_type| media_type.split(';').skip(1));
    parameters.all(|parameter| match parameter.trim().split_once('=') {
        // Pods from the cache have no such field.
        Some(("drop", "metadata.managedFields")) => true,
        Some((name, _)) => KNOWN_MEDIA_PARAMETERS.contains(&name),
        None => true,
    })
}
