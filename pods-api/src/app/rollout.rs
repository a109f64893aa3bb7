//! The check `rollout`: whether a new server on this node fails to replace the old one.

use std::time::SystemTime;

use pods_api_core::apiserver::clock::cluster_time;
use pods_api_core::pod::Snapshot;
use pods_api_core::pod::rollout::{SERVER_LABEL, stall};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_wire::pod_to_json;

/// Returns the check while the node has two servers.
pub(super) fn check(pods: &Snapshot) -> Option<ReadinessCheck> {
    let (label, value) = SERVER_LABEL;
    let servers: Vec<_> = pods
        .iter()
        .filter(|pod| pod.labels().get(label).is_some_and(|name| **name == *value))
        .filter(|pod| pod.view().host_network && pod.view().deletion_timestamp.is_none())
        .collect();
    let has_older_server = servers.len() > 1;
    if !has_older_server {
        return None;
    }

    let newest = servers.iter().max_by_key(|pod| pod.view().creation_timestamp())?;
    let pod = pod_to_json(newest.pod_bytes()).ok()?;
    let (state, detail) = match stall(&pod, has_older_server, [SystemTime::now(), cluster_time()]) {
        Some(reason) => (CheckState::Degraded, format!("stalled: {reason}")),
        None => (CheckState::Ok, format!("the pod {} replaces an older server", newest.name())),
    };
    Some(ReadinessCheck { name: "rollout".to_owned(), state, detail })
}
