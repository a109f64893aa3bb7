//! The pods that the store must have after the updates of the source.

use std::collections::BTreeMap;

use bytes::Bytes;
use pods_api_core::apiserver::testing::encoded;
use pods_api_wire::annotations::{CONFIG_SEEN, CONFIG_SOURCE};
use serde_json::json;

use super::{Cluster, Object};

/// Returns the pods of this node as the kubelet serves them, by UID.
pub(super) fn pods(cluster: &Cluster) -> BTreeMap<String, Bytes> {
    cluster.all("pods").filter(|pod| pod.is_on_node()).map(|pod| expected_pod(pod, cluster)).collect()
}

fn expected_pod(pod: &Object, cluster: &Cluster) -> (String, Bytes) {
    let mut expected = pod.clone();
    let metadata = expected.json["metadata"].as_object_mut().unwrap();
    metadata.remove("resourceVersion");
    metadata.remove("managedFields");
    let created = metadata["creationTimestamp"].clone();
    let annotations = metadata.entry("annotations").or_insert(json!({})).as_object_mut().unwrap();
    let uid = match annotations.remove("kubernetes.io/config.mirror") {
        Some(uid) => {
            annotations.insert(CONFIG_SOURCE.to_owned(), json!("file"));
            metadata["uid"] = uid.clone();
            metadata.remove("generation");
            metadata.remove("ownerReferences");
            uid.as_str().unwrap().to_owned()
        }
        None => {
            annotations.insert(CONFIG_SOURCE.to_owned(), json!("api"));
            annotations.insert(CONFIG_SEEN.to_owned(), created);
            pod.uid().to_owned()
        }
    };
    if cluster.speaks_json_only {
        expected.unknown.clear();
    }
    (uid, [encoded(&expected.json), expected.unknown].concat().into())
}
