//! Compares two lists of pods. Pods with the same UID belong together.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::rules::find_rule_for_pods;
use super::{Difference, ExpectedDifference, differences};

/// A difference with the pod that has it, and the rule that explains it.
#[derive(Debug, Clone, Serialize)]
pub struct PodDifference {
    /// `NAMESPACE/NAME`.
    pub pod: String,
    /// The pod's UID.
    pub uid: String,
    /// What differs. If only one server lists the pod, the value is a summary of the pod.
    #[serde(flatten)]
    pub difference: Difference,
    /// `None` if the difference is not expected.
    #[serde(flatten)]
    pub rule: Option<&'static ExpectedDifference>,
}

impl PartialEq for PodDifference {
    fn eq(&self, other: &Self) -> bool {
        self.uid == other.uid && self.difference == other.difference
    }
}

/// Compares the pods that the kubelet lists with those that this server lists. Each pod is in JSON.
pub fn compare_lists(kubelet: &[Value], ours: &[Value]) -> Vec<PodDifference> {
    let [kubelet, ours] = [kubelet, ours].map(by_uid);
    let missing = ours.keys().filter(|uid| !kubelet.contains_key(*uid));
    let mut found = Vec::new();
    for uid in kubelet.keys().chain(missing) {
        let [kubelet, ours] = [&kubelet, &ours].map(|pods| pods.get(uid).copied());
        let Some(pod) = ours.or(kubelet) else { continue };
        let name = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
        let differences = match (kubelet, ours) {
            (Some(_), Some(_)) => differences("", kubelet, ours),
            _ => vec![Difference {
                field: String::new(),
                kubelet: kubelet.map(summary),
                ours: ours.map(summary),
            }],
        };
        found.extend(differences.into_iter().map(|difference| PodDifference {
            pod: format!("{}/{}", name("namespace"), name("name")),
            uid: (*uid).to_owned(),
            rule: find_rule_for_pods(
                &difference,
                kubelet.unwrap_or(&Value::Null),
                ours.unwrap_or(&Value::Null),
            ),
            difference,
        }));
    }
    found
}

/// The parts of a pod to show if only one server lists it. The whole pod would be too much to read.
fn summary(pod: &Value) -> Value {
    let metadata = &pod["metadata"];
    json!({
        "phase": pod["status"]["phase"],
        "deletionTimestamp": metadata["deletionTimestamp"],
        "source": metadata["annotations"]["kubernetes.io/config.source"],
    })
}

fn by_uid(pods: &[Value]) -> BTreeMap<&str, &Value> {
    pods.iter().map(|pod| (pod["metadata"]["uid"].as_str().unwrap_or_default(), pod)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str, phase: &str, seen: &str) -> Value {
        let annotations = json!({"kubernetes.io/config.seen": seen});
        let metadata = json!({"namespace": "shop", "name": uid, "uid": uid, "annotations": annotations});
        json!({"metadata": metadata, "status": {"phase": phase}})
    }

    #[test]
    fn pods_are_paired_by_uid_and_expected_differences_are_marked() {
        let kubelet = [pod("a", "Running", "1"), pod("b", "Pending", "1"), pod("only-there", "Running", "1")];
        let ours = [pod("only-here", "Failed", "1"), pod("b", "Running", "1"), pod("a", "Running", "2")];
        let found = compare_lists(&kubelet, &ours).into_iter();
        let found: Vec<_> = found
            .map(|found| {
                format!("{} {} {:?}", found.pod, found.difference.field, found.rule.map(|rule| rule.name))
            })
            .collect();
        let expected = [
            "shop/a metadata.annotations.`kubernetes.io/config.seen` Some(\"first-sight\")",
            "shop/b status.phase None",
            "shop/only-there  None",
            "shop/only-here  None",
        ];
        assert_eq!(found, expected);
    }
}
