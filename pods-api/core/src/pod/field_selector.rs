//! Field selectors in Kubernetes' syntax.
//!
//! `field=value`, `field==value` and `field!=value`, joined by commas that mean "and". A backslash before a
//! comma, an equals sign or a backslash makes it a part of the value. The fields are those that the API
//! server offers for pods.

use std::cell::LazyCell;

use pods_api_wire::varint::text_of;
use pods_api_wire::{PodView, number};

/// The maximum length of a selector, and the maximum number of requirements in it.
const MAX_BYTES: usize = 8 * 1024;
const MAX_REQUIREMENTS: usize = 64;

/// Selects pods by their fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct FieldSelector(Vec<FieldRequirement>);

/// Why a field selector is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid field selector: {0}")]
pub struct FieldSelectorError(String);

/// One comparison of a field selector, for any kind of object.
#[derive(Debug)]
pub struct FieldTerm<'a> {
    pub path: &'a str,
    pub value: Box<str>,
    pub is_negated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct FieldRequirement {
    /// The position of the field in [`FIELDS`].
    field: usize,
    value: Box<str>,
    is_negated: bool,
}

/// Whether a field of a pod has a value.
type HasValue = fn(&PodView<'_>, &str) -> bool;

const NAME: &str = "metadata.name";
const NODE_NAME: &str = "spec.nodeName";

/// The fields by their paths.
const FIELDS: [(&str, HasValue); 11] = [
    (NAME, |pod, value| pod.name == value),
    ("metadata.namespace", |pod, value| pod.namespace == value),
    (NODE_NAME, |pod, value| text_of(pod.spec, number::SPEC_NODE_NAME) == value),
    ("spec.restartPolicy", |pod, value| text_of(pod.spec, number::SPEC_RESTART_POLICY) == value),
    ("spec.schedulerName", |pod, value| text_of(pod.spec, number::SPEC_SCHEDULER) == value),
    ("spec.serviceAccountName", |pod, value| text_of(pod.spec, number::SPEC_SERVICE_ACCOUNT) == value),
    ("spec.hostNetwork", |pod, value| pod.host_network.to_string() == value),
    ("status.phase", |pod, value| pod.phase == value),
    ("status.podIP", |pod, value| pod.pod_ips.first().map(ToString::to_string).unwrap_or_default() == value),
    ("status.podIPs", |pod, value| pod.pod_ips.iter().any(|ip| ip.to_string() == value)),
    ("status.nominatedNodeName", |pod, value| text_of(pod.status, number::STATUS_NOMINATED_NODE) == value),
];

impl FieldSelector {
    /// Parses a field selector. An empty one selects everything.
    ///
    /// # Errors
    /// The syntax is wrong, or pods cannot be selected by one of the fields.
    pub fn parse(text: &str) -> Result<Self, FieldSelectorError> {
        let requirements = FieldTerm::parse_all(text)?.into_iter().map(FieldRequirement::of_pods);
        requirements.collect::<Result<_, _>>().map(Self)
    }

    /// Parses the terms that this server understands, and skips the others.
    pub fn parse_known(text: &str) -> Self {
        Self(
            split_terms(text)
                .filter_map(|term| FieldTerm::parse(term).and_then(FieldRequirement::of_pods).ok())
                .collect(),
        )
    }

    /// Selects pods by `metadata.name`.
    pub fn of_name(name: &str) -> Self {
        let field = FIELDS.iter().position(|(path, _)| *path == NAME).expect("pods have a name");
        Self(vec![FieldRequirement { field, value: name.into(), is_negated: false }])
    }

    /// Whether every pod is selected.
    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    /// The paths of the fields that the selection compares.
    pub fn compared_paths(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|requirement| FIELDS[requirement.field].0)
    }

    /// The paths of the fields whose values the selection reveals. Omits `spec.nodeName`: all pods have the
    /// same value, and most agents select by it.
    pub fn paths(&self) -> impl Iterator<Item = &'static str> {
        self.compared_paths().filter(|path| *path != NODE_NAME)
    }

    /// The name that every selected object has, if the selector requires one.
    pub fn required_name(&self) -> Option<&str> {
        self.required_value(NAME)
    }

    /// The node that every selected pod has, if the selector requires one.
    pub fn required_node(&self) -> Option<&str> {
        self.required_value(NODE_NAME)
    }

    fn required_value(&self, path: &str) -> Option<&str> {
        let required = self.0.iter().find(|it| FIELDS[it.field].0 == path && !it.is_negated)?;
        Some(&required.value)
    }

    /// Whether an encoded pod is selected.
    pub fn matches(&self, pod: &[u8]) -> bool {
        self.matches_on_node(pod, || None)
    }

    /// Like [`FieldSelector::matches`], for a caller that may know the pod's `spec.nodeName`. Most agents
    /// select by nothing else, and to parse each pod would take a third of a list's CPU time.
    pub(super) fn matches_on_node<'a>(&self, pod: &[u8], node_name: impl Fn() -> Option<&'a [u8]>) -> bool {
        let pod = LazyCell::new(|| PodView::parse(pod).unwrap_or_default());
        self.0.iter().all(|FieldRequirement { field, value, is_negated }| {
            let (path, has_value) = FIELDS[*field];
            let known_value = if path == NODE_NAME { node_name() } else { None };
            let is_equal = match known_value {
                Some(known_value) => known_value == value.as_bytes(),
                None => has_value(&pod, value),
            };
            is_equal != *is_negated
        })
    }
}

impl<'a> FieldTerm<'a> {
    /// Parses the terms of a selector, and checks its limits.
    pub fn parse_all(text: &'a str) -> Result<Vec<Self>, FieldSelectorError> {
        if text.len() > MAX_BYTES {
            return Err(FieldSelectorError(format!("longer than {MAX_BYTES} bytes")));
        }
        let terms = split_terms(text).filter(|term| !term.is_empty());
        let terms = terms.map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        if terms.len() > MAX_REQUIREMENTS {
            return Err(FieldSelectorError(format!("more than {MAX_REQUIREMENTS} requirements")));
        }
        Ok(terms)
    }

    /// Parses `field=value`, `field==value` or `field!=value`.
    fn parse(term: &'a str) -> Result<Self, FieldSelectorError> {
        let Some((left, right)) = term.split_once('=') else {
            return Err(FieldSelectorError(format!("expected FIELD=VALUE or FIELD!=VALUE, found {term:?}")));
        };
        // The split was at the first `=`. So `!=` leaves its `!` on the left, and `==` its second `=` on the
        // right.
        let is_negated = left.ends_with('!');
        let value = if is_negated { right } else { right.strip_prefix('=').unwrap_or(right) };
        Ok(Self { path: left.strip_suffix('!').unwrap_or(left), value: unescape(value)?, is_negated })
    }
}

impl FieldRequirement {
    fn of_pods(FieldTerm { path, value, is_negated }: FieldTerm<'_>) -> Result<Self, FieldSelectorError> {
        let path = match path {
            // The old name of the field, which the API server still accepts.
            "spec.host" => NODE_NAME,
            path => path,
        };

        let Some(field) = FIELDS.iter().position(|(known, _)| *known == path) else {
            let known = FIELDS.map(|(path, _)| path).join(", ");
            return Err(FieldSelectorError(format!(
                "pods cannot be selected by the field {path:?}, only by {known}"
            )));
        };
        Ok(Self { field, value, is_negated })
    }
}

/// Splits at commas that no backslash precedes.
fn split_terms(text: &str) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |c| {
        let is_end = c == ',' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// Replaces `\\`, `\,` and `\=` in a value by the character after the backslash. Fails for any other
/// backslash, and for an equals sign without one.
fn unescape(value: &str) -> Result<Box<str>, FieldSelectorError> {
    let mut plain = String::with_capacity(value.len());
    let mut rest = value.chars();
    while let Some(c) = rest.next() {
        match c {
            '=' => {
                let problem = format!("write \\= for an equals sign in the value {value:?}");
                return Err(FieldSelectorError(problem));
            }
            '\\' => {
                let Some(escaped @ ('\\' | ',' | '=')) = rest.next() else {
                    let problem = format!("a backslash in the value {value:?} stands before none of \\ , =");
                    return Err(FieldSelectorError(problem));
                };
                plain.push(escaped);
            }
            _ => plain.push(c),
        }
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use pods_api_wire::{encode_pod, parse_json};

    use super::*;
    use crate::pod::testing::record_of;
    use crate::pod::{Selector, SourcePod};

    #[test]
    fn every_field_is_compared() {
        let pod = br#"{"metadata": {"name": "web-1", "namespace": "shop"},
            "spec": {"nodeName": "n1", "restartPolicy": "Always", "serviceAccountName": "web", "hostNetwork": true},
            "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}]}}"#;
        let pod = encode_pod(&parse_json(pod).unwrap()).unwrap();
        let record = record_of(&SourcePod::new("a".into(), "shop".into(), "web-1".into(), &pod), 1);
        let matches = |text| {
            let fields = FieldSelector::parse(text).unwrap();
            [fields.matches(&pod), record.is_selected_by(&Selector::default().with_fields(fields))]
        };
        for selector in [
            "",
            "metadata.name=web-1,metadata.namespace==shop",
            "spec.nodeName=n1,spec.host=n1",
            "spec.restartPolicy=Always,spec.serviceAccountName=web,spec.schedulerName=",
            "spec.hostNetwork=true,status.phase!=Succeeded,status.phase!=Failed,",
            "status.podIP=10.0.0.7,status.podIPs=fd00::7,status.nominatedNodeName=",
            r"metadata.name!=a\,b\=c\\d",
        ] {
            assert_eq!(matches(selector), [true; 2], "{selector}");
        }
        for selector in ["metadata.name=web", "spec.nodeName!=n1", "status.podIP=fd00::7", "status.phase="] {
            assert_eq!(matches(selector), [false; 2], "{selector}");
        }
    }

    #[test]
    fn errors_name_the_part_that_is_wrong() {
        for (selector, reason) in [
            ("metadata.labels.app=web", "\"metadata.labels.app\", only by metadata.name,"),
            ("web", "expected FIELD=VALUE or FIELD!=VALUE, found \"web\""),
            ("metadata.name=a=b", r"write \= for an equals sign"),
            (r"metadata.name=a\b", "a backslash in the value"),
            (r"metadata.name=a\", "a backslash in the value"),
        ] {
            let error = FieldSelector::parse(selector).unwrap_err().to_string();
            assert!(error.contains(reason), "{selector}: {error}");
        }
        assert!(FieldSelector::parse(&"metadata.name=a,".repeat(65)).is_err());
        assert!(FieldSelector::parse(&",".repeat(MAX_BYTES + 1)).is_err());
    }
}
