//! The names with which the chart's admission policies and `pods-api inject` mark a pod.

/// The label that makes a pod an agent.
pub const VIEW_LABEL: &str = "pods-api/view";

/// A pod that has this volume is injected.
pub const DIRECTORY_VOLUME: &str = "pods-api-serviceaccount";

/// Tells the injected host alias from those of the pod's author. No host has such a name (RFC 6761, section
/// 6.4).
pub const ALIAS_MARKER: &str = "pods-api.invalid";
