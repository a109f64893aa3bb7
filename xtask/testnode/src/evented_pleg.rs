//! The kubelet's alpha feature gate `EventedPLEG`, with which it learns of exits from the runtime's events.

use std::fs;

use crate::{Component, NODE_NAME, NodeError, TestNode};

const GATES: &str = "featureGates: {";
/// The kubelet adds each event that it receives to this histogram.
const EVENTS: &str = "kubelet_evented_pleg_connection_latency_seconds_count";
const STREAM_ERRORS: &str = "kubelet_evented_pleg_connection_error_count";

impl TestNode {
    /// Restarts the kubelet with the gate. The node must have [`Version::Newest`](crate::Version::Newest).
    ///
    /// # Errors
    ///
    /// The configuration cannot be changed, or the kubelet does not start.
    pub fn enable_evented_pleg(&mut self) -> Result<(), NodeError> {
        let path = self.path("/var/lib/kubelet/config.yaml");
        let text = fs::read_to_string(&path).map_err(NodeError::at("reading", &path))?;
        let text = text.replace(GATES, &format!("{GATES}EventedPLEG: true, "));
        fs::write(&path, text).map_err(NodeError::at("writing", &path))?;
        self.restart_component(Component::Kubelet)
    }

    /// Returns how many events the kubelet has received from the runtime since its start. If it gets none, it
    /// still finds exits once a second, so only this number shows that the gate works.
    ///
    /// # Errors
    ///
    /// The kubelet's metrics cannot be read, or its stream of events has failed.
    pub fn events_of_kubelet(&self) -> Result<u64, NodeError> {
        let metrics = self.kubectl(&["get", &format!("--raw=/api/v1/nodes/{NODE_NAME}/proxy/metrics")])?;
        let value = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        match (value(EVENTS), value(STREAM_ERRORS)) {
            (Some(events), Some(0)) => Ok(events),
            _ => Err(NodeError::NoEventedPleg),
        }
    }
}
