//! Recognizes that an agent has restarted, from the status of its pod. No I/O.
//!
//! A token names a pod, and the containers of a pod share their network namespace, so nothing shows which of
//! them has sent a request. The agent is taken to be the *default container*, as in kubectl: that of the
//! annotation, or else the first one.

use pods_api_core::pod::Record;
use pods_api_proto::k8s::io::api::core::v1::{ContainerStatus, Pod};
use pods_api_wire::{decode, without_scheme};
use serde::{Deserialize, Serialize};

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The run of an agent that has sent a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AgentRun {
    /// The ID of its container, if the status showed that as running. Releases up to 0.5.0 save all
    /// containers of the pod.
    #[serde(rename = "containers_ahead", skip_serializing_if = "Vec::is_empty")]
    containers: Vec<String>,
    /// The lowest restart count of a later run. A status forgets the IDs of all but the last two runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_restart_count: Option<i32>,
}

impl AgentRun {
    /// The run that sends requests now.
    pub(super) fn current(pod: &Record) -> Self {
        let Some(status) = default_container(pod) else { return Self::default() };
        let is_running = status.state.as_ref().is_some_and(|state| state.running.is_some());
        if is_running {
            return Self {
                containers: vec![without_scheme(status.container_id()).to_owned()],
                next_restart_count: Some(status.restart_count().saturating_add(1)),
            };
        }
        // The request can be from the next run, which the status does not show yet.
        Self { containers: Vec::new(), next_restart_count: Some(status.restart_count().saturating_add(2)) }
    }

    /// Whether the status of `pod` shows the exit of this run, or a later run.
    pub(super) fn has_ended(&self, pod: &Record) -> bool {
        let view = pod.view();
        let has_exited = !self.containers.is_empty() && self.containers.iter().all(|id| view.shows_exit(id));
        if has_exited {
            return true;
        }
        let Some(next) = self.next_restart_count else { return false };
        default_container(pod).is_some_and(|status| status.restart_count() >= next)
    }
}

fn default_container(record: &Record) -> Option<ContainerStatus> {
    let Pod { metadata, spec, status } = decode::pod(record.pod_bytes()).ok()?;
    let containers = spec?.containers;
    let named = metadata?.annotations.remove(DEFAULT_CONTAINER);
    let default = containers.iter().find(|container| container.name == named).or(containers.first())?;
    status?.container_statuses.into_iter().find(|status| status.name == default.name)
}
