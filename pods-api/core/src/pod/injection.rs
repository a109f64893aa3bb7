//! Recognizes what the chart's admission policies and `pods-api inject` have changed in a pod.

use std::net::IpAddr;

use pods_api_wire::decode;

/// The label that makes a pod an agent.
pub const VIEW_LABEL: &str = "pods-api/view";

/// A pod that has this volume is injected.
pub const DIRECTORY_VOLUME: &str = "pods-api-serviceaccount";

/// Tells the injected host alias from those of the pod's author. No host has such a name (RFC 6761, section
/// 6.4).
pub const ALIAS_MARKER: &str = "pods-api.invalid";

/// The changes in one pod.
pub struct Injection {
    pub host_alias: Option<IpAddr>,
}

impl Injection {
    /// Reads an encoded PodSpec. `None` if the pod is not injected.
    pub fn of(spec: &[u8]) -> Option<Self> {
        let spec = decode::spec(spec).ok()?;
        let volume = spec.volumes.iter().find(|volume| volume.name() == DIRECTORY_VOLUME)?;
        volume.volume_source.as_ref()?.host_path.as_ref()?;
        let alias =
            spec.host_aliases.iter().find(|alias| alias.hostnames.iter().any(|name| name == ALIAS_MARKER));
        Some(Self { host_alias: alias.and_then(|alias| alias.ip().parse().ok()) })
    }
}
