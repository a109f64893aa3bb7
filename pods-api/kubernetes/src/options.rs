//! The parameters of a list or a watch.

use std::collections::HashMap;
use std::time::Duration;

use axum::extract::Query;
use http::Uri;
use pods_api_core::pod::{FieldSelector, Namespace, Revision, Selector};

use super::status::KubernetesStatus;
use super::timeline::PodKey;

/// Which pods a client asks for, and how. Parameters that have no effect here, such as `limit`, are not kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// Selects by namespace, labels and fields.
    pub selector: Selector,
    /// The pods at this revision and no other. Only for lists.
    pub exact: Option<Revision>,
    /// `None` for a list.
    pub watch: Option<WatchParameters>,
    pub(crate) include_object: IncludeObject,
    /// The watch expires when this pod is not on the node, because the name can go to a pod of another node.
    pub ends_with: Option<PodKey>,
}

/// How a watch begins and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchParameters {
    pub(crate) start: StartAt,
    /// Whether the client understands bookmarks.
    pub(crate) has_bookmarks: bool,
    /// When the client wants the watch to end.
    pub(crate) timeout: Option<Duration>,
}

/// The first events of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartAt {
    /// All current pods. If asked for, a bookmark marks their end.
    AllPods { marks_end: bool },
    /// The next change.
    Newest,
    /// The first change after this revision.
    After(Revision),
}

/// What each row of a table contains of its pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    #[default]
    Metadata,
    Object,
    None,
}

/// The parameters of a request by name, as text.
pub struct Parameters(HashMap<String, String>);

impl ListOptions {
    /// Parses the query of a request. `namespace`, `name` and `is_watch` are what its path says.
    ///
    /// # Errors
    /// A value that cannot be understood, or a combination that the API server rejects.
    pub fn parse(
        uri: &Uri,
        namespace: Option<&str>,
        name: Option<&str>,
        is_watch: bool,
    ) -> Result<Self, KubernetesStatus> {
        let parameters = Parameters::parse(uri)?;
        let fields = match name {
            Some(name) => FieldSelector::of_name(name),
            None => FieldSelector::parse(parameters.text("fieldSelector"))
                .map_err(|error| KubernetesStatus::bad_request(error.to_string()))?,
        };
        let options = Self::without_fields(&parameters, is_watch)?;
        let selector = options.selector.in_namespace(namespace.map(Namespace::from)).with_fields(fields);
        Ok(Self { selector, include_object: parameters.include_object()?, ..options })
    }

    /// Reads the parameters that all resources have in common, so not the field selector or those of tables.
    pub(super) fn without_fields(parameters: &Parameters, is_watch: bool) -> Result<Self, KubernetesStatus> {
        let selector = Selector::parse(parameters.text("labelSelector"))
            .map_err(|error| KubernetesStatus::bad_request(error.to_string()))?;

        let version = parameters.version()?;
        let (exact, watch) = if is_watch || parameters.asks_for_watch() {
            (None, Some(parameters.watch(version)?))
        } else {
            (parameters.exact(version)?, None)
        };
        Ok(Self { selector, exact, watch, ..Self::default() })
    }

    /// Marks the end of the initial events also without `sendInitialEvents`, as the API server does.
    pub fn mark_initial_events(&mut self, uri: &Uri) {
        let Some(watch) = &mut self.watch else { return };
        let StartAt::AllPods { marks_end } = &mut watch.start else { return };
        // A watch that only its path asks for gets no such bookmark.
        if watch.has_bookmarks && Parameters::parse(uri).is_ok_and(|parameters| parameters.asks_for_watch()) {
            *marks_end = true;
        }
    }
}

impl Parameters {
    pub fn parse(uri: &Uri) -> Result<Self, KubernetesStatus> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| KubernetesStatus::bad_request(error.body_text()))?;
        // The first value of a parameter counts, as in the API server.
        Ok(Self(pairs.into_iter().rev().collect()))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The value of a parameter. Empty if it is absent.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Everything but `false` and `0` is true, also an empty value, as in the API server.
    pub fn flag(&self, name: &str) -> Option<bool> {
        self.0.get(name).map(|value| !value.eq_ignore_ascii_case("false") && value != "0")
    }

    /// The resource version. `None` if the client has none: `0` means any.
    pub fn version(&self) -> Result<Option<Revision>, KubernetesStatus> {
        let text = self.text("resourceVersion");
        if text.is_empty() {
            return Ok(None);
        }
        let version = text.parse().map_err(|_| {
            KubernetesStatus::bad_request(format!("resourceVersion: {text:?} is not a number"))
        })?;
        Ok(Some(Revision(version)).filter(|version| version.0 > 0))
    }

    fn asks_for_watch(&self) -> bool {
        self.flag("watch") == Some(true)
    }

    fn include_object(&self) -> Result<IncludeObject, KubernetesStatus> {
        match self.text("includeObject") {
            "" | "Metadata" => Ok(IncludeObject::Metadata),
            "Object" => Ok(IncludeObject::Object),
            "None" => Ok(IncludeObject::None),
            other => Err(KubernetesStatus::bad_request(format!("includeObject: unknown value {other:?}"))),
        }
    }

    /// Checks the parameters of a list, and returns the revision that it must have. `None` means the newest.
    /// `version` is the result of [`Parameters::version`].
    fn exact(&self, version: Option<Revision>) -> Result<Option<Revision>, KubernetesStatus> {
        if !self.text("continue").is_empty() {
            // Lists are sent whole, so this token is another server's. Clients then list from the beginning.
            return Err(KubernetesStatus::expired(
                "the continue token is not of this server; list again without it",
            ));
        }
        if self.flag("sendInitialEvents").is_some() {
            return Err(KubernetesStatus::invalid("sendInitialEvents: Forbidden: only for watches"));
        }
        match self.text("resourceVersionMatch") {
            "" => Ok(None),
            _ if self.text("resourceVersion").is_empty() => {
                Err(KubernetesStatus::invalid("resourceVersionMatch: Forbidden: needs resourceVersion"))
            }
            "NotOlderThan" => Ok(None),
            "Exact" if version.is_some() => Ok(version),
            "Exact" => Err(KubernetesStatus::invalid(
                "resourceVersionMatch: Forbidden: Exact needs a resourceVersion above 0",
            )),
            other => Err(unknown_match(other)),
        }
    }

    /// Reads the parameters of a watch. `version` is the result of [`Parameters::version`].
    fn watch(&self, version: Option<Revision>) -> Result<WatchParameters, KubernetesStatus> {
        let send_initial_events = self.flag("sendInitialEvents");
        let has_bookmarks = self.flag("allowWatchBookmarks") == Some(true);
        check_match_of_watch(self.text("resourceVersionMatch"), send_initial_events)?;

        let start = match (send_initial_events, version) {
            // However old the version is, the current pods are not older.
            (Some(true), _) => StartAt::AllPods { marks_end: has_bookmarks },
            (_, Some(version)) => StartAt::After(version),
            (Some(false), None) => StartAt::Newest,
            (None, None) => StartAt::AllPods { marks_end: false },
        };
        Ok(WatchParameters { start, has_bookmarks, timeout: self.timeout()? })
    }

    /// Reads `timeoutSeconds`. `None` if it is absent or 0.
    fn timeout(&self) -> Result<Option<Duration>, KubernetesStatus> {
        let text = self.text("timeoutSeconds");
        if text.is_empty() {
            return Ok(None);
        }
        match text.parse::<u64>() {
            Ok(0) => Ok(None),
            Ok(seconds) => Ok(Some(Duration::from_secs(seconds))),
            Err(_) => Err(KubernetesStatus::bad_request(format!(
                "timeoutSeconds: {text:?} is not a number of seconds"
            ))),
        }
    }
}

/// Checks that a watch has either `sendInitialEvents` and `resourceVersionMatch=NotOlderThan`, or neither.
fn check_match_of_watch(
    version_match: &str,
    send_initial_events: Option<bool>,
) -> Result<(), KubernetesStatus> {
    match (version_match, send_initial_events) {
        ("", None) | ("NotOlderThan", Some(_)) => Ok(()),
        (_, None) => Err(KubernetesStatus::invalid(
            "resourceVersionMatch: Forbidden: only for watches with sendInitialEvents",
        )),
        ("" | "Exact", Some(_)) => Err(KubernetesStatus::invalid(
            "resourceVersionMatch: Forbidden: sendInitialEvents needs resourceVersionMatch=NotOlderThan",
        )),
        (other, Some(_)) => Err(unknown_match(other)),
    }
}

fn unknown_match(text: &str) -> KubernetesStatus {
    KubernetesStatus::invalid(format!(
        "resourceVersionMatch: Unsupported value: {text:?}: supported values: Exact, NotOlderThan"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ListOptions, u16> {
        let uri = format!("/api/v1/pods?{query}").parse().unwrap();
        ListOptions::parse(&uri, None, None, false).map_err(|status| status.code)
    }

    fn watch(query: &str) -> WatchParameters {
        parse(&format!("watch=true&{query}")).unwrap().watch.unwrap()
    }

    #[test]
    fn informers_with_a_list_first() {
        let list = parse("fieldSelector=spec.nodeName%3Dn1&limit=500&resourceVersion=0").unwrap();
        assert_eq!(*list.selector.fields(), FieldSelector::parse("spec.nodeName=n1").unwrap());
        assert_eq!((list.exact, list.watch), (None, None));
        let query = "allowWatchBookmarks=true&resourceVersion=1700000000000001&timeoutSeconds=431";
        let timeout = Some(Duration::from_secs(431));
        let start = StartAt::After(Revision(1_700_000_000_000_001));
        assert_eq!(watch(query), WatchParameters { start, has_bookmarks: true, timeout });
    }

    #[test]
    fn informers_with_one_streaming_watch() {
        let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
        let start = StartAt::AllPods { marks_end: true };
        assert_eq!(watch(query).start, start);
        assert_eq!(watch(&format!("{query}&resourceVersion=7")).start, start);
    }

    #[test]
    fn watch_without_a_version_begins_with_all_pods() {
        for query in ["", "resourceVersion=0", "resourceVersion=&timeoutSeconds=0"] {
            let watch = watch(query);
            assert_eq!(
                (watch.start, watch.timeout),
                (StartAt::AllPods { marks_end: false }, None),
                "{query}"
            );
        }
        let query = "sendInitialEvents=false&resourceVersionMatch=NotOlderThan";
        assert_eq!(watch(query).start, StartAt::Newest);
    }

    #[test]
    fn combinations_that_the_api_server_rejects_are_rejected() {
        for (query, code) in [
            ("sendInitialEvents=true", 422),
            ("resourceVersionMatch=Exact", 422),
            ("resourceVersionMatch=Exact&resourceVersion=0", 422),
            ("resourceVersionMatch=Newest&resourceVersion=5", 422),
            ("watch=1&sendInitialEvents=true", 422),
            ("watch=1&sendInitialEvents=true&resourceVersionMatch=Exact", 422),
            ("watch=1&sendInitialEvents=true&resourceVersionMatch=Newest", 422),
            ("watch=1&resourceVersionMatch=NotOlderThan", 422),
            ("resourceVersion=five", 400),
            ("watch=1&timeoutSeconds=-1", 400),
            ("labelSelector=a%20b", 400),
            ("includeObject=All", 400),
            ("continue=abc", 410),
        ] {
            assert_eq!(parse(query), Err(code), "{query}");
        }
        assert_eq!(parse("resourceVersionMatch=Exact&resourceVersion=5").unwrap().exact, Some(Revision(5)));
    }

    #[test]
    fn first_value_of_a_repeated_parameter_counts() {
        assert_eq!(parse("watch=false&watch=true").unwrap().watch, None);
        assert!(parse("watch&watch=0").unwrap().watch.is_some());
    }
}
