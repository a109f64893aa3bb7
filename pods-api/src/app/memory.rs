//! The check `memory`: whether a restart would fit into the limit of the server's cgroup. Also the limit of
//! lists.
//!
//! The check follows from the size of the pods, and not from the memory in use. A server at rest needs less
//! than one that starts, and the cgroup's usage includes the page cache, which the kernel reclaims.

use std::sync::Arc;

use super::health::is_service_of_systemd;
use crate::service::{CheckState, ReadinessCheck};
use crate::source::kernel::MemoryCgroup;
use crate::util::memory::{ListLimit, MIB, MemoryLimit, restart_bytes};

const POD_SETTING: &str = "resources.limits.memory";
const UNIT_SETTING: &str = "MemoryMax= of the systemd unit";
const PARENT_SETTING: &str = "the memory limit of a parent of the server's cgroup";
const MACHINE_SETTING: &str = "the memory of this machine";

/// Reads the current limit of the server's cgroup. `None` if it has none.
pub(super) fn cgroup_limit(cgroup: &MemoryCgroup) -> Option<MemoryLimit> {
    let limit = cgroup.limit()?;
    let setting = match (limit.is_inherited, is_service_of_systemd()) {
        (true, _) => PARENT_SETTING,
        (false, true) => UNIT_SETTING,
        (false, false) => POD_SETTING,
    };
    Some(MemoryLimit { bytes: limit.bytes, setting })
}

/// Returns the limit for lists of pods. It follows the cgroup's limit, or the machine's memory if that is
/// less.
pub(super) fn list_limit(cgroup: Arc<MemoryCgroup>) -> ListLimit {
    ListLimit::following(move || {
        let system = rustix::system::sysinfo();
        let bytes = system.totalram.saturating_mul(system.mem_unit.into());
        let machine = MemoryLimit { bytes, setting: MACHINE_SETTING };
        cgroup_limit(&cgroup).filter(|limit| limit.bytes < machine.bytes).unwrap_or(machine)
    })
}

pub(super) fn check(limit: MemoryLimit, pod_bytes: u64, has_ebpf: bool) -> ReadinessCheck {
    let needed_bytes = restart_bytes(pod_bytes, has_ebpf);
    let needed_mib = needed_bytes.div_ceil(MIB);
    let need = format!("with {} MiB of pods, a restart needs up to {needed_mib} MiB", pod_bytes / MIB);
    let (state, detail) = if needed_bytes <= limit.bytes {
        (CheckState::Ok, format!("{need}; the limit is {limit}"))
    } else {
        let advice = format!("raise {} to at least {needed_mib} MiB, or delete finished pods", limit.setting);
        (CheckState::Degraded, format!("{need}, and can be OOM-killed at the limit of {limit}; {advice}"))
    };
    ReadinessCheck { name: "memory".to_owned(), state, detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_of(limit_mib: u64, pod_bytes: u64, has_ebpf: bool) -> ReadinessCheck {
        check(MemoryLimit { bytes: limit_mib * MIB, setting: POD_SETTING }, pod_bytes, has_ebpf)
    }

    #[test]
    fn request_of_the_chart_holds_a_thousand_large_pods() {
        let check = check_of(128, 1_000 * 30_000, true);
        assert_eq!(check.state, CheckState::Ok, "{}", check.detail);
    }

    #[test]
    fn restart_that_does_not_fit_names_the_limit_that_is_enough() {
        for (has_ebpf, enough_mib) in [(false, 478), (true, 494)] {
            let check = check_of(enough_mib - 1, 175 * MIB, has_ebpf);
            assert_eq!(check.state, CheckState::Degraded, "{}", check.detail);
            let advice = format!("raise resources.limits.memory to at least {enough_mib} MiB");
            assert!(check.detail.contains(&advice), "{}", check.detail);
            assert_eq!(check_of(enough_mib, 175 * MIB, has_ebpf).state, CheckState::Ok);
        }
    }
}
