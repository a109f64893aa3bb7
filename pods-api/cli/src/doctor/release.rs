//! Finds out whether `helm uninstall` removes a pod, from the annotations that Helm gives the objects of a
//! release.

use std::collections::HashMap;

use kube_client::Client;
use kube_client::core::Request;
use kube_client::core::params::GetParams;
use serde_json::Value;

/// A pod is at most two owners away from its object in a chart, as from a CronJob.
const MAX_OWNERS: usize = 2;

/// A release that is being removed.
pub(super) struct RemovedRelease<'a> {
    /// `NAMESPACE/NAME`.
    name: &'a str,
    /// The metadata of the owners by their UIDs, so that all pods of a DaemonSet cause one request.
    owners: HashMap<String, Value>,
}

impl<'a> RemovedRelease<'a> {
    pub(super) fn new(name: &'a str) -> Self {
        Self { name, owners: HashMap::new() }
    }

    /// Returns the part of a pod's metadata that [`Self::has`] reads. A cluster can have many thousands of
    /// moved pods.
    pub(super) fn origin_of(metadata: &Value) -> Value {
        let source = if metadata["ownerReferences"].is_null() { "annotations" } else { "ownerReferences" };
        ["namespace", source].into_iter().map(|key| (key, metadata[key].clone())).collect()
    }

    /// Whether the pod with this metadata goes with the release. A pod whose owner cannot be read does not.
    pub(super) async fn has(&mut self, client: &Client, pod: &Value) -> bool {
        let mut metadata = pod.clone();
        for _ in 0..MAX_OWNERS {
            let mut references = metadata["ownerReferences"].as_array().into_iter().flatten();
            let Some(owner) = references.find(|owner| owner["controller"] == true) else { break };
            let uid = owner["uid"].to_string();
            if !self.owners.contains_key(&uid) {
                self.owners.insert(
                    uid.clone(),
                    read_owner(client, &pod["namespace"], owner).await.unwrap_or_default(),
                );
            }
            metadata = self.owners[&uid].clone();
        }
        let annotation = |key: &str| metadata["annotations"][key].as_str().unwrap_or_default();
        let release = [annotation("meta.helm.sh/release-namespace"), annotation("meta.helm.sh/release-name")];
        release.join("/") == self.name && annotation("helm.sh/resource-policy") != "keep"
    }
}

async fn read_owner(client: &Client, namespace: &Value, owner: &Value) -> Option<Value> {
    let version = owner["apiVersion"].as_str()?;
    let kind = owner["kind"].as_str()?.to_lowercase();
    let request = Request::new(format!("/apis/{version}/namespaces/{}/{kind}s", namespace.as_str()?));
    let request = request.get_metadata(owner["name"].as_str()?, &GetParams::default()).ok()?;
    let mut object: Value = client.request(request).await.ok()?;
    Some(object["metadata"].take()).filter(|metadata| metadata["uid"] == owner["uid"])
}
