//! Generates realistic pods, as protobuf and as static pod manifests. The same plan always gives the same
//! pods.

mod template;

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::testing::{encode, plausible_json};
use prost::Message as _;
use serde_json::{Value, json};

use template::{SEQUENCE_ANNOTATION, SEQUENCE_DIGITS};
pub(crate) use template::{Template, sequence_of};

/// The encoded size of an environment variable that fills a pod.
const VARIABLE_BYTES: usize = 100;
/// With [`Filling::Annotations`], so many variables become conditions of about their size.
const CONDITIONS: usize = 15;

/// Which pods to generate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PodPlan {
    pub(crate) pods: usize,
    /// The size of each encoded pod. The smallest possible pod has about 4 kB.
    pub(crate) pod_bytes: usize,
}

/// Where a pod has most of its bytes.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Filling {
    /// In environment variables, which the profile `redacted` hides.
    Environment,
    /// In annotations and in the status, which it shows.
    Annotations,
}

impl Filling {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Environment => "the environment",
            Self::Annotations => "annotations and statuses",
        }
    }

    /// Moves the bytes of a generated pod there, apart from those for [`Self::status`].
    pub(crate) fn apply(self, pod: &mut Value) {
        if matches!(self, Self::Environment) {
            return;
        }
        let variables = pod["spec"]["containers"][0]["env"].take();
        for variable in variables.as_array().into_iter().flatten().skip(CONDITIONS) {
            if let (Some(name), Some(value)) = (variable["name"].as_str(), variable["value"].as_str()) {
                pod["metadata"]["annotations"][name] = value.into();
            }
        }
    }

    /// The patch for the status of each pod, because a pod cannot be created with one.
    pub(crate) fn status(self) -> Option<Value> {
        let condition = |number: usize| {
            let message = "x".repeat(VARIABLE_BYTES * 2 / 3);
            json!({"type": format!("example.com/check-{number}"), "status": "True", "message": message})
        };
        let conditions: Vec<_> = (0..CONDITIONS).map(condition).collect();
        matches!(self, Self::Annotations).then(|| json!({"status": {"conditions": conditions}}))
    }
}

/// Parses the number and the size of the pods of a node.
pub(crate) fn parse_node(text: &str) -> Result<(usize, usize), String> {
    let parsed = text.split_once('x').and_then(|(pods, size)| Some((pods.parse().ok()?, size.parse().ok()?)));
    parsed
        .filter(|(pods, _)| *pods > 0)
        .ok_or_else(|| format!("{text:?} is not PODSxBYTES, for example 250x15000"))
}

/// Returns encoded pods that the kubelet has rejected. They differ only in their names and UIDs, so that
/// thousands are generated quickly.
pub(crate) fn rejected_pods(plan: PodPlan) -> anyhow::Result<Vec<Bytes>> {
    let mut pod = plausible_json(0, 1);
    pod["status"] = json!({
        "phase": "Failed", "reason": "OutOfcpu", "message": "Pod was rejected", "startTime": "2026-01-02T03:04:05Z",
    });
    let mut pod = v1::Pod::decode(encode(&fill(pod, plan.pod_bytes)))?;

    let mut pods = Vec::new();
    for number in 0..plan.pods as u64 {
        // The order of the UIDs is not that of the list, as in a cluster.
        let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let metadata = pod.metadata.get_or_insert_default();
        metadata.name = Some(format!("rejected-{number:011}"));
        metadata.uid = Some(format!("{scattered:08x}-0000-4000-8000-{number:012x}"));
        pods.push(pod.encode_to_vec().into());
    }
    Ok(pods)
}

/// Returns encoded pods that run.
#[cfg(test)]
pub(crate) fn running_pods(plan: PodPlan) -> Vec<Bytes> {
    (0..plan.pods as u64).map(|seed| encode(&fill(plausible_json(seed, 1), plan.pod_bytes))).collect()
}

/// Returns manifests of static pods. They have a UID, so that an edit changes the pod and does not replace
/// it.
pub(crate) fn manifests(plan: PodPlan) -> Vec<Value> {
    (0..plan.pods as u64).map(|seed| fill(static_pod(seed), plan.pod_bytes)).collect()
}

/// A pod without a status and without references to objects of the API server, which a static pod cannot
/// have.
fn static_pod(seed: u64) -> Value {
    let mut pod = plausible_json(seed, 1);
    let remove = |object: &mut Value, names: &[&str]| {
        object.as_object_mut().expect("the pod has this object").retain(|name, _| !names.contains(&&**name));
    };
    remove(&mut pod, &["status"]);
    remove(
        &mut pod["metadata"],
        &["generateName", "resourceVersion", "creationTimestamp", "ownerReferences"],
    );
    remove(&mut pod["spec"], &["volumes", "serviceAccountName", "serviceAccount", "nodeName"]);
    for container in pod["spec"]["containers"].as_array_mut().into_iter().flatten() {
        remove(container, &["volumeMounts"]);
    }
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod
}

/// Adds the sequence number, and environment variables until the pod has the planned size. They are also the
/// largest part of large real pods.
fn fill(mut pod: Value, wanted_bytes: usize) -> Value {
    pod["metadata"]["annotations"][SEQUENCE_ANNOTATION] = "0".repeat(SEQUENCE_DIGITS).into();
    let missing = wanted_bytes.saturating_sub(encode(&pod).len());
    pod["spec"]["containers"][0]["env"]
        .as_array_mut()
        .expect("the container has variables")
        .extend(variables(missing / VARIABLE_BYTES));
    pod
}

/// Returns environment variables of [`VARIABLE_BYTES`] each.
pub(crate) fn variables(count: usize) -> impl Iterator<Item = Value> {
    (0..count)
        .map(|number| json!({"name": format!("VARIABLE_{number:03}"), "value": format!("{number:0>82}")}))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use pods_bench::load::uid_of;

    use super::*;

    #[test]
    fn pods_have_the_planned_size_and_unique_uids() {
        for pod_bytes in [6_000, 40_000] {
            let plan = PodPlan { pods: 50, pod_bytes };
            let static_pods: Vec<_> = manifests(plan).iter().map(encode).collect();
            for pods in [running_pods(plan), rejected_pods(plan).unwrap(), static_pods] {
                for pod in &pods {
                    // The length of the container can take two bytes more.
                    let expected = pod_bytes - VARIABLE_BYTES..=pod_bytes + 2;
                    assert!(expected.contains(&pod.len()), "{} for {pod_bytes}", pod.len());
                }
                let uids: BTreeSet<_> = pods.iter().map(|pod| uid_of(pod).unwrap()).collect();
                assert_eq!(uids.len(), plan.pods);
            }
        }
    }
}
