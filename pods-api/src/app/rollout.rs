//! The check `rollout`: whether a new server on this node fails to replace the old one.

use crate::pod::Snapshot;
use crate::pod::rollout::{SERVER_LABEL, stall};
use crate::service::{CheckState, ReadinessCheck};
use crate::wire::pod_to_json;

/// Returns the check while the node has two servers.
pub(super) fn check(pods: &Snapshot) -> Option<ReadinessCheck> {
    let labelled = pods
        .iter()
        .filter(|pod| pod.labels().get(SERVER_LABEL.0).is_some_and(|name| **name == *SERVER_LABEL.1));
    let servers: Vec<_> =
        labelled.filter(|pod| pod.view().host_network && pod.view().deletion_timestamp.is_none()).collect();
    let newest =
        servers.iter().max_by_key(|pod| pod.view().creation_timestamp()).filter(|_| servers.len() > 1)?;
    let (state, detail) = match stall(
        &pod_to_json(newest.pod_bytes()).ok()?,
        true,
        [std::time::SystemTime::now(), crate::apiserver::clock::cluster_time()],
    ) {
        Some(reason) => (CheckState::Degraded, format!("stalled: {reason}")),
        None => (CheckState::Ok, format!("the pod {} replaces an older server", newest.name())),
    };
    Some(ReadinessCheck { name: "rollout".to_owned(), state, detail })
}
