//! The parts of a pod that must be the same at the API server and at every client.
//!
//! `pods-api/cli/src/compare/rules.rs` has the reasons why the others can differ.

use std::collections::{BTreeMap, BTreeSet};

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::{encode_pod, parse_json};
use prost::Message as _;
use serde_json::{Value, json};

const MIRROR: &str = "kubernetes.io/config.mirror";
/// The start of the annotations that the kubelet adds, and pods-api, too.
const OF_KUBELET: &str = "kubernetes.io/config.";
const CONTAINER_FIELDS: [&str; 5] = ["containerID", "ready", "started", "restartCount", "state"];

/// Pods by their UIDs.
pub(super) type PodStates = BTreeMap<String, PodState>;

/// One pod at one time.
#[derive(Debug, Clone)]
pub(super) struct PodState {
    /// That of the static pod, if this is its mirror.
    pub(super) uid: String,
    pub(super) name: String,
    pub(super) is_static: bool,
    /// The whole status, which is not compared. `None` if it cannot be read.
    pub(super) status: Option<v1::PodStatus>,
    fields: BTreeMap<String, Value>,
}

impl PartialEq for PodState {
    fn eq(&self, other: &Self) -> bool {
        (&self.uid, &self.name, self.is_static, &self.fields)
            == (&other.uid, &other.name, other.is_static, &other.fields)
    }
}

impl PodState {
    pub(super) fn read(pod: &Value) -> Self {
        let metadata = &pod["metadata"];
        let status = &pod["status"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let items = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
        let annotations = &metadata["annotations"];
        let is_static = annotations["kubernetes.io/config.source"] == "file";
        let mut fields = BTreeMap::new();
        let mut add = |name: &str, value: &Value| {
            if !value.is_null() {
                fields.insert(name.to_owned(), value.clone());
            }
        };
        add("labels", &metadata["labels"]);
        add("deletionTimestamp", &metadata["deletionTimestamp"]);
        for (name, value) in annotations.as_object().into_iter().flatten() {
            if !name.starts_with(OF_KUBELET) {
                add(&format!("annotation {name}"), value);
            }
        }
        // Admission changes the spec of a mirror.
        if !is_static {
            add("spec", &pod["spec"]);
        }
        add("phase", &status["phase"]);
        if status["phase"] == "Running" {
            add("podIPs", &status["podIPs"]);
        }
        for condition in items(&status["conditions"]) {
            add(&format!("condition {}", text(&condition["type"])), &condition["status"]);
        }
        // Each pod of the soak has one container.
        for field in CONTAINER_FIELDS {
            add(field, &status["containerStatuses"][0][field]);
        }
        let uid = text(annotations.get(MIRROR).unwrap_or(&metadata["uid"]));
        Self { uid, name: text(&metadata["name"]), is_static, status: typed_status(status), fields }
    }

    /// The pods of a list of the Kubernetes API.
    pub(super) fn read_list(list: &Value) -> PodStates {
        let pods = list["items"].as_array().into_iter().flatten().map(Self::read);
        pods.map(|pod| (pod.uid.clone(), pod)).collect()
    }

    pub(super) fn labels(&self) -> Option<&Value> {
        self.fields.get("labels")
    }

    pub(super) fn has_container(&self) -> bool {
        self.fields.contains_key("containerID")
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.fields.contains_key("deletionTimestamp")
    }

    /// Whether the pod is ready or has finished, and is not being deleted.
    pub(super) fn is_at_rest(&self) -> bool {
        let has = |name: &str, value: &str| self.fields.get(name).is_some_and(|field| field == value);
        !self.is_deleted()
            && (has("condition Ready", "True") || has("phase", "Succeeded") || has("phase", "Failed"))
    }
}

fn typed_status(status: &Value) -> Option<v1::PodStatus> {
    let pod = parse_json(json!({"status": status}).to_string().as_bytes()).ok()?;
    v1::Pod::decode(encode_pod(&pod).ok()?).ok()?.status
}

/// Describes the first pod in which a client differs from the API server.
pub(super) fn first_difference(expected: &PodStates, found: &PodStates) -> Option<String> {
    let uid = expected.keys().chain(found.keys()).find(|uid| expected.get(*uid) != found.get(*uid))?;
    let (expected, found) = match (expected.get(uid), found.get(uid)) {
        (Some(expected), Some(found)) => (expected, found),
        (Some(pod), None) => return Some(format!("lacks the pod {} ({uid})", pod.name)),
        (None, pod) => return Some(format!("has the pod {} ({uid}), unlike the API server", pod?.name)),
    };
    let names: BTreeSet<_> = expected.fields.keys().chain(found.fields.keys()).collect();
    let lines = names.into_iter().filter_map(|name| {
        let [expected, found] = [expected, found].map(|pod| pod.fields.get(name).unwrap_or(&Value::Null));
        (expected != found).then(|| {
            format!("\n  {name}: {:.2000} instead of {:.2000}", found.to_string(), expected.to_string())
        })
    });
    Some(format!("has a wrong pod {} ({uid}){}", found.name, lines.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(pods: &[(&str, bool)]) -> PodStates {
        let pod = |(name, is_ready): &(&str, bool)| {
            let status = json!({"containerStatuses": [{"ready": is_ready}]});
            json!({"metadata": {"name": name, "uid": name}, "status": status})
        };
        PodState::read_list(&json!({"items": pods.iter().map(pod).collect::<Vec<_>>()}))
    }

    #[test]
    fn missing_extra_and_wrong_pods_are_found() {
        let expected = list(&[("a", true)]);
        let difference = |found: &[(&str, bool)]| first_difference(&expected, &list(found));
        assert_eq!(difference(&[("a", true)]), None);
        assert_eq!(difference(&[]).unwrap(), "lacks the pod a (a)");
        assert_eq!(
            difference(&[("a", true), ("b", true)]).unwrap(),
            "has the pod b (b), unlike the API server"
        );
        assert_eq!(
            difference(&[("a", false)]).unwrap(),
            "has a wrong pod a (a)\n  ready: false instead of true"
        );
    }
}
