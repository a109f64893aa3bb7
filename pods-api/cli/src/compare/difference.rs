//! Finds the fields in which two pods differ.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

/// The fields that name an element of a list: containers, volumes and conditions have one of them.
const NAMES: [&str; 2] = ["name", "type"];

/// A field that the kubelet and this server show with different values.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Difference {
    /// Where the field is, such as `status.containerStatuses[web].ready`. Empty if only one server lists the
    /// pod.
    pub field: String,
    /// The kubelet's value. `None` if the kubelet does not show the field.
    pub kubelet: Option<Value>,
    /// This server's value. `None` if it does not show the field.
    pub ours: Option<Value>,
}

impl Difference {
    /// Whether only one server lists the pod.
    pub(crate) fn is_whole_pod(&self) -> bool {
        self.field.is_empty()
    }

    /// Whether this server lists a static pod that the kubelet does not list.
    pub(crate) fn is_extra_static_pod(&self) -> bool {
        let is_static = |pod: &Value| pod["source"] == "file";
        self.is_whole_pod() && self.kubelet.is_none() && self.ours.as_ref().is_some_and(is_static)
    }

    /// The type of the condition that the field belongs to, if it belongs to one.
    pub fn condition(&self) -> Option<&str> {
        let (condition, _) = self.field.strip_prefix("status.conditions[")?.split_once(']')?;
        Some(condition)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |value: &Option<Value>| value.as_ref().map_or("nothing".to_owned(), Value::to_string);
        write!(formatter, "{}: kubelet {}, pods-api {}", self.field, text(&self.kubelet), text(&self.ours))
    }
}

/// Compares two JSON values of one pod, field by field.
///
/// `field` is where both values are in the pod. It is empty for whole pods. Elements of a list are compared
/// by name if each has its own name, and otherwise by position.
pub fn differences(field: &str, kubelet: Option<&Value>, ours: Option<&Value>) -> Vec<Difference> {
    let mut found = Vec::new();
    compare(field, kubelet, ours, &mut found);
    found
}

fn compare(field: &str, kubelet: Option<&Value>, ours: Option<&Value>, found: &mut Vec<Difference>) {
    match (kubelet, ours) {
        _ if kubelet == ours => {}
        (Some(Value::Object(kubelet)), Some(Value::Object(ours))) => {
            for key in kubelet.keys().chain(ours.keys().filter(|key| !kubelet.contains_key(*key))) {
                compare(&member(field, key), kubelet.get(key), ours.get(key), found);
            }
        }
        (Some(Value::Array(kubelet)), Some(Value::Array(ours))) => {
            compare_elements(field, kubelet, ours, found);
        }
        _ => {
            found.push(Difference {
                field: field.to_owned(),
                kubelet: kubelet.cloned(),
                ours: ours.cloned(),
            });
        }
    }
}

fn compare_elements(field: &str, kubelet: &[Value], ours: &[Value], found: &mut Vec<Difference>) {
    let Some((kubelet, ours)) = by_name(kubelet).zip(by_name(ours)) else {
        for index in 0..kubelet.len().max(ours.len()) {
            compare(&format!("{field}[{index}]"), kubelet.get(index), ours.get(index), found);
        }
        return;
    };
    for (name, element) in &kubelet {
        compare(&format!("{field}[{name}]"), Some(element), find(&ours, name), found);
    }
    for (name, element) in ours.iter().filter(|(name, _)| find(&kubelet, name).is_none()) {
        compare(&format!("{field}[{name}]"), None, Some(element), found);
    }
    let common_names = |elements: &[NamedItem<'_>], others: &[NamedItem<'_>]| -> Option<Value> {
        Some(
            elements.iter().filter(|(name, _)| find(others, name).is_some()).map(|(name, _)| *name).collect(),
        )
    };
    let kubelet_order = common_names(&kubelet, &ours);
    let our_order = common_names(&ours, &kubelet);
    if kubelet_order != our_order {
        found.push(Difference { field: format!("{field} (order)"), kubelet: kubelet_order, ours: our_order });
    }
}

/// An element of a list with its name.
type NamedItem<'a> = (&'a str, &'a Value);

/// Returns the elements with their names. `None` if an element has no name, or two have the same.
fn by_name(elements: &[Value]) -> Option<Vec<NamedItem<'_>>> {
    NAMES.iter().find_map(|field| {
        let named = elements.iter().map(|element| Some((element.get(field)?.as_str()?, element)));
        let named: Vec<_> = named.collect::<Option<_>>()?;
        let names: BTreeSet<_> = named.iter().map(|(name, _)| name).collect();
        (names.len() == named.len()).then_some(named)
    })
}

fn find<'a>(elements: &[NamedItem<'a>], name: &str) -> Option<&'a Value> {
    elements.iter().find(|(other, _)| *other == name).map(|(_, element)| *element)
}

/// The path of an object's member. Keys with dots are quoted, as in field masks.
fn member(field: &str, key: &str) -> String {
    let quote = if key.contains('.') { "`" } else { "" };
    let dot = if field.is_empty() { "" } else { "." };
    format!("{field}{dot}{quote}{key}{quote}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each difference as `FIELD KUBELET OURS`.
    fn compared(kubelet: &Value, ours: &Value) -> Vec<String> {
        let text = |value: Option<Value>| value.map_or("-".to_owned(), |value| value.to_string());
        let found = differences("", Some(kubelet), Some(ours)).into_iter();
        found.map(|found| format!("{} {} {}", found.field, text(found.kubelet), text(found.ours))).collect()
    }

    #[test]
    fn every_differing_field_is_found_once() {
        let kubelet = json!({"status": {"phase": "Running", "hostIP": "a"}, "same": [1, {"a": 2}]});
        let ours = json!({"status": {"phase": "Pending", "podIP": "b"}, "same": [1, {"a": 2}]});
        let expected =
            [r#"status.phase "Running" "Pending""#, r#"status.hostIP "a" -"#, r#"status.podIP - "b""#];
        assert_eq!(compared(&kubelet, &ours), expected);
        assert_eq!(compared(&ours, &ours), [""; 0]);
    }

    #[test]
    fn elements_are_compared_by_name_and_their_order_apart() {
        let element = |name: &str, ready: bool| json!({"name": name, "ready": ready});
        let kubelet = json!({"c": [element("a", true), element("b", true), element("gone", true)]});
        let ours = json!({"c": [element("b", false), element("a", true), element("new", true)]});
        let expected = [
            "c[b].ready true false",
            r#"c[gone] {"name":"gone","ready":true} -"#,
            r#"c[new] - {"name":"new","ready":true}"#,
            r#"c (order) ["a","b"] ["b","a"]"#,
        ];
        assert_eq!(compared(&kubelet, &ours), expected);
        let conditions = |status: &str| json!({"conditions": [{"type": "Ready", "status": status}]});
        assert_eq!(
            compared(&conditions("True"), &conditions("False")),
            [r#"conditions[Ready].status "True" "False""#]
        );
    }

    #[test]
    fn elements_without_names_of_their_own_are_compared_by_position() {
        let ips =
            |ips: &[&str]| json!({"podIPs": ips.iter().map(|ip| json!({"ip": ip})).collect::<Vec<_>>()});
        assert_eq!(compared(&ips(&["a", "b"]), &ips(&["a"])), [r#"podIPs[1] {"ip":"b"} -"#]);
        let mounts = json!([{"name": "data", "path": "/a"}, {"name": "data", "path": "/b"}]);
        let other = json!([{"name": "data", "path": "/a"}, {"name": "data", "path": "/c"}]);
        assert_eq!(compared(&mounts, &other), [r#"[1].path "/b" "/c""#]);
    }

    #[test]
    fn keys_with_dots_are_quoted() {
        let labels = |value: &str| json!({"labels": {"app.kubernetes.io/name": value}});
        assert_eq!(compared(&labels("a"), &labels("b")), [r#"labels.`app.kubernetes.io/name` "a" "b""#]);
    }
}
