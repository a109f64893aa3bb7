//! Recognizes what the chart's admission policies and `pods-api inject` have changed in a pod.

use std::net::IpAddr;

use pods_api_core::pod::injection::{ALIAS_MARKER, DIRECTORY_VOLUME};
use pods_api_wire::decode;

/// The changes in one pod.
pub(crate) struct Injection {
    pub(crate) host_alias: Option<IpAddr>,
}

impl Injection {
    /// Reads an encoded PodSpec. `None` if the pod is not injected.
    pub(crate) fn of(spec: &[u8]) -> Option<Self> {
        let spec = decode::spec(spec).ok()?;
        let volume = spec.volumes.iter().find(|volume| volume.name() == DIRECTORY_VOLUME)?;
        volume.volume_source.as_ref()?.host_path.as_ref()?;
        let alias =
            spec.host_aliases.iter().find(|alias| alias.hostnames.iter().any(|name| name == ALIAS_MARKER));
        Some(Self { host_alias: alias.and_then(|alias| alias.ip().parse().ok()) })
    }
}
