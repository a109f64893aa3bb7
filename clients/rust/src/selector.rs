//! Applies the namespace and the label selector to the pods of the kubelet, which ignores both.

use std::cmp::Ordering;

use crate::{Error, Pod, PodExt as _, Status};

#[derive(Debug)]
pub(crate) struct Selector {
    /// Empty for all namespaces.
    namespace: String,
    requirements: Vec<(String, Operator)>,
}

#[derive(Debug)]
enum Operator {
    Exists(bool),
    In(Vec<String>),
    NotIn(Vec<String>),
    Compares(Ordering, i64),
}

impl Selector {
    pub(crate) fn parse(namespace: &str, labels: &str) -> Result<Self, Error> {
        let mut is_in_list = false;
        let parts = labels.split(|character| {
            is_in_list = character == '(' || (is_in_list && character != ')');
            character == ',' && !is_in_list
        });
        let requirements = parts.filter(|_| !labels.trim().is_empty()).map(|part| {
            parse_requirement(part.trim()).ok_or_else(|| {
                Error::Call(Status::invalid_argument(format!("invalid label selector at {part:?}")))
            })
        });
        Ok(Self { namespace: namespace.into(), requirements: requirements.collect::<Result<_, _>>()? })
    }

    pub(crate) fn matches(&self, pod: &Pod) -> bool {
        (self.namespace.is_empty() || self.namespace == pod.namespace())
            && self.requirements.iter().all(|(key, operator)| operator.matches(pod.labels().get(key)))
    }
}

impl Operator {
    fn matches(&self, value: Option<&String>) -> bool {
        match self {
            Self::Exists(exists) => value.is_some() == *exists,
            Self::In(values) => value.is_some_and(|value| values.contains(value)),
            Self::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
            Self::Compares(order, bound) => value
                .and_then(|value| value.parse::<i64>().ok())
                .is_some_and(|number| number.cmp(bound) == *order),
        }
    }
}

fn parse_requirement(text: &str) -> Option<(String, Operator)> {
    let is_in_word = |character: char| character.is_ascii_alphanumeric() || "-_./".contains(character);
    let word = |text: &str| text.trim().chars().all(is_in_word).then(|| text.trim().to_owned());
    let list = |text: &str| -> Option<_> {
        text.trim().strip_prefix('(')?.strip_suffix(')')?.split(',').map(word).collect()
    };
    let (key, rest) = text.split_at(text.find(|character| !is_in_word(character)).unwrap_or(text.len()));
    if key.is_empty() {
        return Some((word(rest.strip_prefix('!')?).filter(|key| !key.is_empty())?, Operator::Exists(false)));
    }
    let mut symbols = ["==", "=", "!=", "in", "notin", ">", "<", ""].into_iter();
    let operator =
        match symbols.find_map(|symbol| Some((symbol, rest.trim().strip_prefix(symbol)?.trim())))? {
            ("==" | "=", value) => Operator::In(vec![word(value)?]),
            ("!=", value) => Operator::NotIn(vec![word(value)?]),
            ("in", values) => Operator::In(list(values)?),
            ("notin", values) => Operator::NotIn(list(values)?),
            (">", bound) => Operator::Compares(Ordering::Greater, bound.parse().ok()?),
            ("<", bound) => Operator::Compares(Ordering::Less, bound.parse().ok()?),
            (_, "") => Operator::Exists(true),
            _ => return None,
        };
    Some((key.to_owned(), operator))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::PodBuilder;

    #[test]
    fn selectors_decide_as_in_kubernetes() {
        let pod = PodBuilder::new("shop", "web")
            .label("k8s.io/app", "web")
            .label("size", "5")
            .label("in", "")
            .build();
        let matches = |namespace, labels| Some(Selector::parse(namespace, labels).ok()?.matches(&pod));
        for (selectors, expected) in [
            (
                " ; size; ! other; k8s.io/app == web , size!=6; other!=x; in=; in in (a,); size in(4, 5),size>4",
                Some(true),
            ),
            (
                "other; !size; size=6; size!=5; size notin (4,5); other in (a); size<5; in>0; size,other",
                Some(false),
            ),
            ("size,; !; =5; size 5; !size=5; a=b c=d; size in 5; size in (5; size>big; ä=b", None),
        ] {
            selectors.split(';').for_each(|labels| assert_eq!(matches("", labels), expected, "{labels}"));
        }
        assert_eq!([matches("shop", ""), matches("sho", "")], [Some(true), Some(false)]);
    }
}
