//! Label selectors in the syntax of Kubernetes, and the selection of pods for a call.
//!
//! `key`, `!key`, `key=value`, `key==value`, `key!=value`, `key in (a,b)`, `key notin (a,b)`, `key>1`,
//! `key<1`, joined by commas that mean "and" (kubernetes.io "Labels and Selectors").

mod parser;

use std::fmt;
use std::sync::Arc;

use super::field_selector::FieldSelector;
use super::id::Namespace;

/// The selection of pods for a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Selector {
    namespace: Option<Namespace>,
    /// The namespaces that the caller may see. `None` for all.
    within: Option<Arc<[Namespace]>>,
    requirements: Vec<Requirement>,
    fields: FieldSelector,
}

/// What is wrong with a selector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid label selector at byte {offset}: {reason}")]
pub struct SelectorError {
    /// The position in the text.
    pub offset: usize,
    /// What is wrong at that position.
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Requirement {
    key: Box<str>,
    operator: Operator,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Operator {
    Exists,
    DoesNotExist,
    /// The values are sorted.
    In(Vec<Box<str>>),
    /// The values are sorted.
    NotIn(Vec<Box<str>>),
    GreaterThan(i64),
    LessThan(i64),
}

impl Selector {
    /// Parses a label selector. An empty one selects all pods.
    ///
    /// # Errors
    /// The first syntax error.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let requirements = parser::parse(text)?;
        Ok(Self { requirements, ..Self::default() })
    }

    /// Restricts the selection to one namespace.
    #[must_use]
    pub fn in_namespace(mut self, namespace: Option<Namespace>) -> Self {
        self.namespace = namespace;
        self
    }

    /// Restricts the selection to the namespaces that the caller may see. They must be sorted.
    #[must_use]
    pub fn within(mut self, namespaces: Arc<[Namespace]>) -> Self {
        self.within = Some(namespaces);
        self
    }

    /// Restricts the selection by fields. Only lists and the Kubernetes API offer this: the watches of the
    /// Pods API notice when labels change, but not when other fields do that the client does not receive.
    #[must_use]
    pub fn with_fields(mut self, fields: FieldSelector) -> Self {
        self.fields = fields;
        self
    }

    /// The fields that restrict the selection.
    pub fn fields(&self) -> &FieldSelector {
        &self.fields
    }

    /// The namespace to which the selection is restricted.
    pub fn namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// The namespaces that the caller may see. `None` for all.
    pub fn visible_namespaces(&self) -> Option<&[Namespace]> {
        self.within.as_deref()
    }

    /// Whether every pod is selected.
    pub fn is_everything(&self) -> bool {
        self.namespace.is_none()
            && self.within.is_none()
            && self.requirements.is_empty()
            && self.fields.is_everything()
    }

    /// The label keys that the selection depends on.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.requirements.iter().map(|requirement| &*requirement.key)
    }

    /// Whether a pod is selected by its namespace and labels. `label` returns the value of one of its labels.
    pub fn matches<'a>(&self, namespace: &Namespace, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
            && self.within.as_ref().is_none_or(|shown| shown.binary_search(namespace).is_ok())
            && self
                .requirements
                .iter()
                .all(|requirement| requirement.operator.matches(label(&requirement.key)))
    }
}

/// Writes the label requirements in the syntax of [`Selector::parse`].
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Requirement { key, operator }) in self.requirements.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            match operator {
                Operator::Exists => write!(f, "{comma}{key}")?,
                Operator::DoesNotExist => write!(f, "{comma}!{key}")?,
                Operator::In(values) if values.len() == 1 => write!(f, "{comma}{key}={}", values[0])?,
                Operator::NotIn(values) if values.len() == 1 => write!(f, "{comma}{key}!={}", values[0])?,
                Operator::In(values) => write!(f, "{comma}{key} in ({})", values.join(","))?,
                Operator::NotIn(values) => write!(f, "{comma}{key} notin ({})", values.join(","))?,
                Operator::GreaterThan(bound) => write!(f, "{comma}{key}>{bound}")?,
                Operator::LessThan(bound) => write!(f, "{comma}{key}<{bound}")?,
            }
        }
        Ok(())
    }
}

impl Operator {
    fn matches(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|value| value.parse::<i64>().ok());
        let contain =
            |values: &[Box<str>], value: &str| values.binary_search_by(|known| (**known).cmp(value)).is_ok();
        match self {
            Self::Exists => value.is_some(),
            Self::DoesNotExist => value.is_none(),
            Self::In(values) => value.is_some_and(|value| contain(values, value)),
            // A pod without the label is not in the set.
            Self::NotIn(values) => value.is_none_or(|value| !contain(values, value)),
            Self::GreaterThan(bound) => number().is_some_and(|number| number > *bound),
            Self::LessThan(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(selector: &str, labels: &[(&str, &str)]) -> bool {
        let selector = Selector::parse(selector).unwrap();
        selector.matches(&Namespace::from("default"), |key| {
            labels.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
        })
    }

    #[test]
    fn every_operator_decides_as_in_kubernetes() {
        let labels = [("app", "web"), ("k8s.io/tier", "front"), ("size", "5"), ("empty", "")];
        for selector in [
            "",
            " ",
            "app",
            "app=web",
            "app == web , k8s.io/tier!=back",
            "app in (web,db)",
            "app notin (db)",
            "missing notin (db)",
            "missing!=x",
            "!missing",
            "! missing",
            "size>4,size<6",
            "empty=",
            "empty in (a,)",
        ] {
            assert!(matches(selector, &labels), "{selector}");
        }
        for selector in
            ["app!=web", "!app", "missing", "app in (db)", "app notin (db,web)", "size>5", "app>1"]
        {
            assert!(!matches(selector, &labels), "{selector}");
        }
    }

    #[test]
    fn written_selector_can_be_parsed() {
        for text in ["", "a", "!a", "a=b,c!=d", "a in (b,c),d notin (e),f>1,g<-2,h="] {
            let selector = Selector::parse(text).unwrap();
            assert_eq!(Selector::parse(&selector.to_string()), Ok(selector), "{text}");
        }
    }

    #[test]
    fn keys_may_be_named_like_operators() {
        assert!(matches("in in (x),notin", &[("in", "x"), ("notin", "")]));
    }

    #[test]
    fn namespace_has_to_match_completely() {
        let selector = Selector::default().in_namespace(Some("kube-system".into()));
        assert!(selector.matches(&"kube-system".into(), |_| None));
        assert!(!selector.matches(&"kube".into(), |_| None));
        assert!(!selector.is_everything() && Selector::default().is_everything());
    }

    #[test]
    fn errors_have_their_position() {
        for (text, offset, reason) in [
            ("app=web,", 8, "expected a requirement"),
            ("app web", 4, "expected one of"),
            ("a=b c=d", 4, "expected `,`"),
            ("=x", 0, "not a label key"),
            ("app in web", 7, "expected `(`"),
            ("app in (a b)", 10, "expected `,` or `)`"),
            ("app in (a", 9, "expected `,` or `)`"),
            ("app=-x", 4, "not a label value"),
            ("size>big", 5, "not an integer"),
            ("Ä=x", 0, "not a label key"),
            ("a/b/c=x", 0, "not a label key"),
            ("app(x)", 3, "expected one of"),
            ("!a=b", 2, "expected `,`"),
        ] {
            let error = Selector::parse(text).unwrap_err();
            assert!(error.reason.contains(reason), "{text}: {error}");
            assert_eq!(error.offset, offset, "{text}: {error}");
        }
        assert!(Selector::parse(&"a,".repeat(5000)).is_err());
        assert!(Selector::parse(&"a,".repeat(100)).unwrap_err().reason.contains("requirements"));
        let list = format!("a in ({}b)", "b,".repeat(100));
        assert!(Selector::parse(&list).is_ok());
        assert!(Selector::parse(&[&*list; 3].join(",")).unwrap_err().reason.contains("values"));
    }
}
