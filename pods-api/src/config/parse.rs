//! Parses the values of single flags. Each error names a valid example.

use std::net::{IpAddr, SocketAddr};

use pods_api_core::access::Rule;
use pods_api_core::cgroup::path::CgroupRoot;

pub(super) fn parse_mode(text: &str) -> Result<u32, String> {
    let reason = match u32::from_str_radix(text.trim_start_matches("0o"), 8) {
        Ok(mode) if mode > 0o777 => "has bits beyond 0777",
        Ok(mode) if mode & 0o600 != 0o600 => "its owner needs read and write permission",
        Ok(mode) => return Ok(mode),
        Err(_) => "not an octal mode",
    };
    Err(format!("{reason}; give one like 0600 or 0660"))
}

/// Parses an access rule. Rejects an empty one: it is probably a variable without its value, and must neither
/// admit nor reject all callers.
pub(super) fn parse_rule(text: &str) -> Result<Rule, String> {
    if text.trim().is_empty() {
        return Err(
            "an empty rule; give one like gid=990,profile=redacted, or leave out --allow and PODS_API_ALLOW for the \
             default rules".into()
        );
    }
    text.parse().map_err(|error: <Rule as std::str::FromStr>::Err| error.to_string())
}

/// Parses an address of this node. Accepts an IPv6 address without brackets, because that is what Kubernetes
/// puts into `status.hostIP`. The address must be a single one, because it is written into the certificate
/// and the kubeconfig.
pub(super) fn parse_node_address(text: &str) -> Result<SocketAddr, String> {
    let without_brackets = || {
        let (address, port) = text.rsplit_once(':')?;
        Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, port.parse().ok()?))
    };
    match text.parse().ok().or_else(without_brackets) {
        Some(address) if address.ip().is_unspecified() => {
            Err("clients need one address of this node; give one like 10.0.0.7:10270".into())
        }
        Some(address) => Ok(address),
        None => {
            Err("not an address and port; give one like 10.0.0.7:10270, or $(HOST_IP):10270 in the DaemonSet"
                .into())
        }
    }
}

pub(super) fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().map_err(|_| "not a port; give one like 10270")
}

pub(super) fn parse_cgroup_root(text: &str) -> Result<CgroupRoot, String> {
    if text.starts_with("/sys/") {
        return Err("begins with the cgroup mount; give the path below it, e.g. /kubelet".into());
    }
    if text.split('/').any(|part| part == "..") {
        return Err("contains \"..\"; give a path below the cgroup mount, e.g. /kubelet".into());
    }
    Ok(CgroupRoot::new(text))
}

/// Parses a number of bytes with an optional binary unit.
pub(super) fn parse_size(text: &str) -> Result<usize, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: usize = match &text[digits.len()..] {
        "" | "B" => 1,
        "KiB" | "Ki" => 1 << 10,
        "MiB" | "Mi" => 1 << 20,
        "GiB" | "Gi" => 1 << 30,
        other => return Err(format!("unknown unit {other:?}; give one like 256MiB")),
    };
    let amount: usize = digits.parse().map_err(|_| "not a size; give one like 256MiB".to_owned())?;
    amount.checked_mul(unit).ok_or_else(|| "too large".to_owned())
}

/// Parses a limit for memory. Rejects less than 1 MiB, because then the unit was probably forgotten.
pub(super) fn parse_memory_limit(text: &str) -> Result<usize, String> {
    let bytes = parse_size(text)?;
    if bytes < 1 << 20 { Err("less than 1MiB; give one like 256MiB".to_owned()) } else { Ok(bytes) }
}

/// Parses the size of a ring buffer. The kernel requires a power of two, and at least a page.
pub(super) fn parse_ring_size(text: &str) -> Result<u32, String> {
    match parse_size(text)? {
        bytes if bytes.is_power_of_two() && (4 << 10..=64 << 20).contains(&bytes) => Ok(bytes as u32),
        _ => Err("not a power of two from 4KiB to 64MiB; give one like 512KiB".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!(parse_size("512"), Ok(512));
        assert_eq!(parse_size("4KiB"), Ok(4096));
        assert_eq!(parse_size("2Gi"), Ok(2 << 30));
        assert!(parse_size("MiB").is_err() && parse_size("99999999999GiB").is_err());
    }

    #[test]
    fn node_address_can_be_that_of_the_downward_api() {
        let address = |text: &str| parse_node_address(text).map(|address| address.to_string());
        assert_eq!(address("10.0.0.7:10270").as_deref(), Ok("10.0.0.7:10270"));
        for text in ["fd00::7:10270", "[fd00::7]:10270"] {
            assert_eq!(address(text).as_deref(), Ok("[fd00::7]:10270"));
        }
        for text in ["", "10270", "10.0.0.7", "node-1:10270", "0.0.0.0:10270", ":::10270"] {
            assert!(address(text).unwrap_err().contains("give one like"), "{text}");
        }
    }
}
