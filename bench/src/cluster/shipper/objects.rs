//! The namespaces and pods of the cluster.

use std::ops::Range;

use pods_api_testnode::NODE_NAME;
use pods_api_wire::testing::plausible_json;
use serde_json::{Value, json};

/// The most namespaces that have pods on the node.
const MAX_LOCAL_NAMESPACES: usize = 100;

#[derive(Clone, Copy)]
pub(super) struct ClusterSize {
    pub(super) pods: usize,
    pub(super) namespaces: usize,
}

impl ClusterSize {
    /// A new cluster has the namespaces of Kubernetes itself.
    pub(super) const EMPTY: Self = Self { pods: 0, namespaces: 4 };

    /// Returns the objects that a smaller cluster lacks, as JSON. Each group needs the ones before it.
    pub(super) fn objects_after(self, present: Self) -> [Vec<String>; 3] {
        let accounts = present.local_namespaces().end..self.local_namespaces().end;
        [
            (present.namespaces..self.namespaces).map(|number| namespace(number).to_string()).collect(),
            accounts.map(|number| service_account(number).to_string()).collect(),
            self.pods(present.pods..self.pods),
        ]
    }

    /// Returns further pods in the namespaces that have some, as JSON.
    pub(super) fn more_pods(self, count: usize) -> Vec<String> {
        self.pods(self.pods..self.pods + count)
    }

    fn pods(self, seeds: Range<usize>) -> Vec<String> {
        let local = self.local_namespaces();
        seeds.map(|seed| pod(seed, local.start + seed % local.len()).to_string()).collect()
    }

    /// The numbers of the namespaces that have pods.
    fn local_namespaces(self) -> Range<usize> {
        let first = Self::EMPTY.namespaces;
        first..self.namespaces.min(first + MAX_LOCAL_NAMESPACES)
    }
}

fn name_of(namespace: usize) -> String {
    format!("tenant-{namespace:05}")
}

/// A namespace as `kubectl apply` creates it. The API server returns about 1 kB of JSON for it.
fn namespace(number: usize) -> Value {
    let labels = json!({
        "example.com/tenant": format!("customer-{number}"),
        "example.com/cost-center": (number % 97).to_string(),
        "pod-security.kubernetes.io/warn": "baseline",
    });
    let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name_of(number), "labels": labels}});
    namespace["metadata"]["annotations"] =
        json!({"kubectl.kubernetes.io/last-applied-configuration": namespace.to_string()});
    namespace
}

fn service_account(namespace: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "web", "namespace": name_of(namespace)}})
}

/// A running pod with two containers. Each belongs to another Deployment, and has other images.
fn pod(seed: usize, namespace: usize) -> Value {
    let mut pod = plausible_json(seed as u64, 1);
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["spec"]["nodeName"] = NODE_NAME.into();
    pod["metadata"]["namespace"] = name_of(namespace).into();
    let metadata = pod["metadata"].as_object_mut().expect("the pod has metadata");
    metadata.retain(|name, _| !matches!(&**name, "uid" | "resourceVersion" | "creationTimestamp"));
    pod
}
