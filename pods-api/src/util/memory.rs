//! How much memory the pods need (docs/production.md), and how much the server has. No I/O.

use std::fmt;

pub(crate) const MIB: u64 = 1 << 20;

/// The peak of a server without pods.
const PROGRAM_BYTES: u64 = 40 * MIB;

/// The maps of the eBPF programs. They are not resident in the process, but its cgroup pays for them.
const EBPF_MAP_BYTES: u64 = 16 * MIB;

/// What a start, a relist or a handover adds to the peak, in percent of the encoded pods.
const PEAK_PERCENT: u64 = 250;

/// The memory that the server may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryLimit {
    pub(crate) bytes: u64,
    /// What an operator must raise, such as `resources.limits.memory`.
    pub(crate) setting: &'static str,
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.bytes / MIB)
    }
}

/// The most memory that a restart needs with this many bytes of encoded pods.
pub(crate) fn restart_bytes(pod_bytes: u64, has_ebpf: bool) -> u64 {
    let map_bytes = if has_ebpf { EBPF_MAP_BYTES } else { 0 };
    PROGRAM_BYTES + map_bytes + pod_bytes.saturating_mul(PEAK_PERCENT) / 100
}
